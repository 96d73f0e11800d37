//! Merges of adjacent ranges into one range in another object.
//!
//! Each upload adds a range to every stream that was written, so without merges the image would grow for as
//! long as records are retained. Log compaction is a merge that omits records.

use std::collections::BTreeSet;

use super::objects::{self, CommitStatus};
use super::{check_count, check_epoch};
use crate::command::{KeptRecords, MarkCompacted, MergeRanges, MergedRange, Outcome, objects_read};
use crate::entities::{Commit, RangeMeta};
use crate::features::Level;
use crate::image::Image;
use crate::limits::{MAX_RANGES_PER_OBJECT, MAX_TRIMS_PER_COMMAND};
use crate::rejection::Rejection;
use crate::retention::time_ms;

pub(super) fn merge(image: &mut Image, command: &MergeRanges) -> Result<Outcome, Rejection> {
    let MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ref ranges, index_bytes } = *command;
    check_epoch(image, node, broker_epoch)?;
    let fingerprint = objects::fingerprint(size_bytes, ranges.iter().flat_map(words));
    let standing = objects::standing(image, object, (node, broker_epoch), fingerprint)?;
    let CommitStatus::New { deadline_ms } = standing else { return Ok(Outcome::Done) };
    check(command)?;
    objects::enter(
        image,
        object,
        deadline_ms,
        Commit { at_ms: now_ms, size_bytes, fingerprint, index_bytes, is_upload: false },
    );
    for range in ranges {
        replace(image, command, *range);
    }
    objects::review(image, object, now_ms);
    Ok(Outcome::Done)
}

/// The fingerprint input of a merged range. Without the newer fields, it equals the input in older releases.
fn words(range: &MergedRange) -> impl Iterator<Item = u64> + use<> {
    let MergedRange { stream, first, end, read, kept } = *range;
    let kept = kept.map(|kept| [kept.records, kept.bytes, kept.max_timestamp_ms.cast_unsigned()]);
    [stream.0, first, end].into_iter().chain((read != 0).then_some(read)).chain(kept.into_iter().flatten())
}

fn check(command: &MergeRanges) -> Result<(), Rejection> {
    check_count("ranges in an object", command.ranges.len(), 0, MAX_RANGES_PER_OBJECT)?;
    let mut streams = BTreeSet::new();
    for &MergedRange { stream, first, end, kept, .. } in &command.ranges {
        let invalid = |reason| Rejection::InvalidRange { object: command.object, stream, reason };
        if !streams.insert(stream) {
            return Err(invalid("the object has two ranges for this stream".to_owned()));
        }
        let Some(KeptRecords { records, bytes, .. }) = kept else { continue };
        if records > end.saturating_sub(first) || bytes > command.size_bytes {
            let size = command.size_bytes;
            let reason = format!(
                "{records} records of {bytes} bytes do not fit into offsets {first} to {end} and an object of {size} bytes"
            );
            return Err(invalid(reason));
        }
    }
    Ok(())
}

/// Replaces the source ranges with the merged range, unless they have changed meanwhile.
fn replace(image: &mut Image, command: &MergeRanges, merged: MergedRange) {
    let MergedRange { stream: id, first, end, read, kept } = merged;
    let old = image.ranges.range((id, first)..(id, end.max(first)));
    let old: Vec<_> = old.map(|(key, range)| (*key, *range)).collect();
    let begins = old.first().is_some_and(|(key, _)| key.1 == first);
    let ends = old.last().is_some_and(|(_, range)| range.end == end);
    // Sealed ranges may lie between listed ones.
    let adjacent = old.windows(2).all(|pair| pair[0].1.end == pair[1].0.1);
    let as_read = match read {
        0 => image.level() < Level::TRANSACTIONS,
        read => read == objects_read(old.iter().map(|(_, range)| range.object)),
    };
    if !(begins && ends && adjacent && as_read) {
        return;
    }
    let mut sum = RangeMeta { end, object: command.object, records: 0, bytes: 0, max_timestamp_ms: -1 };
    for &(key, range) in &old {
        // Records without timestamps age from their original commit, not from the merge.
        let time_ms = time_ms(image, &range.at(&key));
        sum.records += range.records;
        sum.bytes += range.bytes;
        sum.max_timestamp_ms = sum.max_timestamp_ms.max(time_ms);
        objects::take_range(image, key, range, command.now_ms);
    }
    let stream = image.streams.get_mut(&id).expect("a range belongs to a stream that exists");
    stream.ranges -= old.len() as u64 - 1;
    if let Some(KeptRecords { records, bytes, max_timestamp_ms }) = kept {
        stream.records = stream.records - sum.records + records;
        stream.bytes = stream.bytes - sum.bytes + bytes;
        (sum.records, sum.bytes) = (records, bytes);
        // Without a timestamp, the range would otherwise age from this command.
        if max_timestamp_ms >= 0 {
            sum.max_timestamp_ms = max_timestamp_ms;
        }
    }
    objects::put_range(image, (id, first), sum);
}

pub(super) fn mark_compacted(image: &mut Image, command: &MarkCompacted) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("streams to mark as compacted", command.streams.len(), 0, MAX_TRIMS_PER_COMMAND)?;
    for &(id, compacted) in &command.streams {
        if let Some(stream) = image.streams.get_mut(&id) {
            stream.compacted = stream.compacted.max(compacted.min(stream.end));
        }
    }
    Ok(Outcome::Done)
}
