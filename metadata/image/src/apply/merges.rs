//! Merges of adjacent ranges into one range in another object.
//!
//! Each upload adds a range to every stream that was written, so without merges the image would grow for as
//! long as records are retained. Log compaction is a merge that omits records.

use std::collections::BTreeSet;

use super::objects::{self, CommitStatus};
use super::{check_count, check_epoch, erasure};
use crate::command::{KeptRecords, MarkCompacted, MergeRanges, MergedRange, Outcome, objects_read};
use crate::entities::{Commit, CommittedRange, Share, Shares, Stream};
use crate::features::Level;
use crate::image::Image;
use crate::limits::{MAX_RANGES_PER_OBJECT, MAX_TRIMS_PER_COMMAND};
use crate::rejection::Rejection;
use crate::retention::time_among;
use crate::table::EntryMut;

pub(super) fn merge(image: &mut Image, command: &MergeRanges) -> Result<Outcome, Rejection> {
    let MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ref ranges, index_bytes } = *command;
    check_epoch(image, node, broker_epoch)?;
    let fingerprint = objects::fingerprint(size_bytes, ranges.iter().flat_map(words));
    let standing = objects::standing(image, object, (node, broker_epoch), fingerprint)?;
    let CommitStatus::New(new) = standing else { return Ok(Outcome::Done) };
    check(command)?;
    let (level, mut live, mut released) = (image.level(), Share::default(), Shares::default());
    let (mut sources, mut compacted) = (Vec::new(), Vec::new());
    let merge_one = |mut entry: EntryMut<'_>, merged: &MergedRange| {
        let MergedRange { stream, first, end, kept, .. } = *merged;
        sources.clear();
        sources.extend(entry.ranges(first).take_while(|range| range.first < end));
        if !are_unchanged(&sources, merged, level) {
            return;
        }
        let mut sum =
            CommittedRange { stream, first, end, object, records: 0, bytes: 0, max_timestamp_ms: -1 };
        for range in &sources {
            sum.records += range.records;
            sum.bytes += range.bytes;
            // Records without timestamps age from their original commit, not from the merge.
            sum.max_timestamp_ms = sum.max_timestamp_ms.max(time_among(&image.objects, range));
            released.add(range);
        }
        if let Some(kept) = kept {
            compacted.extend((kept.records < sum.records).then_some(stream));
            compact(entry.stream(), &mut sum, kept);
        }
        entry.stream().ranges -= sources.len() as u64 - 1;
        entry.replace(first..end, &[sum]);
        live.count(sum.bytes);
    };
    image.streams.update(ranges, |merged| merged.stream, merge_one);
    objects::release_all(image, released, now_ms);
    erasure::note_unused(
        image,
        object,
        ranges.iter().map(|range| (range.stream, range.first..range.end)),
        now_ms,
    );
    for stream in compacted {
        erasure::note_compacted(image, stream, now_ms);
    }
    let commit =
        Commit { at_ms: now_ms, size_bytes, fingerprint, index_bytes, is_upload: false, is_final: false };
    objects::enter(image, object, new.deadline_ms, commit, live);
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

/// Whether the ranges at the offsets of a merged range are still those that the proposer read.
fn are_unchanged(sources: &[CommittedRange], merged: &MergedRange, level: Level) -> bool {
    let begins = sources.first().is_some_and(|range| range.first == merged.first);
    let ends = sources.last().is_some_and(|range| range.end == merged.end);
    // Sealed ranges may lie between listed ones.
    let adjacent = sources.windows(2).all(|pair| pair[0].end == pair[1].first);
    let as_read = match merged.read {
        0 => level < Level::TRANSACTIONS,
        read => read == objects_read(sources.iter().map(|range| range.object)),
    };
    begins && ends && adjacent && as_read
}

/// Reduces a merged range, and the totals of its stream, to what compaction has kept.
fn compact(stream: &mut Stream, range: &mut CommittedRange, kept: KeptRecords) {
    stream.records = stream.records - range.records + kept.records;
    stream.bytes = stream.bytes - range.bytes + kept.bytes;
    (range.records, range.bytes) = (kept.records, kept.bytes);
    // Without a timestamp, the range would otherwise age from this command.
    if kept.max_timestamp_ms >= 0 {
        range.max_timestamp_ms = kept.max_timestamp_ms;
    }
}

pub(super) fn mark_compacted(image: &mut Image, command: &MarkCompacted) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("streams to mark as compacted", command.streams.len(), 0, MAX_TRIMS_PER_COMMAND)?;
    for &(id, compacted) in &command.streams {
        if let Some(mut entry) = image.streams.get_mut(id) {
            let stream = entry.stream();
            stream.compacted = stream.compacted.max(compacted.min(stream.end));
        }
    }
    Ok(Outcome::Done)
}
