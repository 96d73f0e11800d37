//! Objects, and the ranges of streams that live in them.

use std::sync::Arc;

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StoreId, StreamId};

use super::manifests::note_releasable;
use super::{check_count, check_epoch};
use crate::command::{
    AdoptStore, CommitObject, ExpirePrepared, Outcome, PrepareObjects, RemoveObjects, StreamRange,
    TrimStreams,
};
use crate::entities::{Commit, ObjectState, RangeMeta, Share, Stream, StreamKind};
use crate::features::Level;
use crate::image::Image;
use crate::limits::{
    MAX_OBJECT_BYTES, MAX_OBJECTS_PER_COMMAND, MAX_OFFSET, MAX_RANGES_PER_OBJECT, MAX_TRIMS_PER_COMMAND,
};
use crate::rejection::Rejection;

pub(super) fn adopt_store(image: &mut Image, command: &AdoptStore) -> Result<Outcome, Rejection> {
    let AdoptStore { node, broker_epoch, store: seen } = *command;
    check_epoch(image, node, broker_epoch)?;
    // The current store predates store ids, so a broker that reports an id has read it from the other store.
    if image.store.is_none() && image.has_had_second_store() {
        return Ok(Outcome::StoreAdopted { store: StoreId::default() });
    }
    let settled = image.store.filter(|_| image.is_store_settled(node));
    let store = settled.unwrap_or(seen);
    image.store = Some(store);
    let broker = image.brokers.get_mut(&node).expect("its epoch was checked");
    Arc::make_mut(broker).store = Some(seen).filter(|seen| *seen == store);
    Ok(Outcome::StoreAdopted { store })
}

pub(super) fn prepare(image: &mut Image, command: &PrepareObjects) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("objects to prepare", command.count as usize, 1, MAX_OBJECTS_PER_COMMAND)?;
    let first = image.next_object;
    let Some(next) = first.checked_add(u64::from(command.count)) else {
        return Err(Rejection::Exhausted { what: "object ids".to_owned() });
    };
    let deadline_ms = command.now_ms.saturating_add(command.time_limit_ms);
    for id in (first..next).map(ObjectId) {
        let (node, broker_epoch) = (command.node, command.broker_epoch);
        image.objects.insert(id, ObjectState::Prepared { node, broker_epoch, deadline_ms });
        image.prepared.insert((deadline_ms, id));
    }
    image.set_next_object_serial(image.next_object_serial() + u64::from(command.count));
    Ok(Outcome::ObjectsPrepared { first: ObjectId(first), count: command.count })
}

pub(super) fn commit(image: &mut Image, command: &CommitObject) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    match check_commit(image, command, command.node)? {
        CommitStatus::Repeated => {}
        CommitStatus::New { deadline_ms } => carry_out(image, command, deadline_ms),
    }
    Ok(Outcome::ObjectCommitted { gone: gone(image, command) })
}

/// Whether a valid commit is new or a repetition.
pub(super) enum CommitStatus {
    /// The commit was already applied.
    Repeated,
    /// The commit has not been applied yet.
    New { deadline_ms: i64 },
}

/// Runs the checks of a commit that do not depend on its proposer. `leader` must lead the streams.
pub(super) fn check_commit(
    image: &Image,
    command: &CommitObject,
    leader: NodeId,
) -> Result<CommitStatus, Rejection> {
    let by = (command.node, command.broker_epoch);
    let standing = standing(image, command.object, by, fingerprint_of(command))?;
    if let CommitStatus::New { .. } = standing {
        check_ranges(image, command, leader)?;
    }
    Ok(standing)
}

/// Determines whether a commit is new or a retry. The process `by` must have prepared the object.
pub(super) fn standing(
    image: &Image,
    object: ObjectId,
    by: (NodeId, BrokerEpoch),
    fingerprint: u64,
) -> Result<CommitStatus, Rejection> {
    match image.object(object) {
        None => Err(Rejection::UnknownObject { object }),
        Some(&ObjectState::Prepared { node: owner, broker_epoch: owner_epoch, deadline_ms }) => {
            if (owner, owner_epoch) == by {
                Ok(CommitStatus::New { deadline_ms })
            } else {
                Err(Rejection::ForeignObject { object, owner, owner_epoch })
            }
        }
        Some(ObjectState::Marked { commit: None, .. }) => Err(Rejection::ObjectExpired { object }),
        Some(
            ObjectState::Committed { commit: present, .. }
            | ObjectState::Marked { commit: Some(present), .. },
        ) => {
            if present.fingerprint == fingerprint {
                Ok(CommitStatus::Repeated)
            } else {
                Err(Rejection::CommitConflict { object })
            }
        }
    }
}

/// Makes the ranges of a checked commit part of their streams.
pub(super) fn carry_out(image: &mut Image, command: &CommitObject, deadline_ms: i64) {
    let CommitObject { object, size_bytes, now_ms, index_bytes, .. } = *command;
    let is_upload = image.level() >= Level::THROUGHPUT;
    enter(
        image,
        object,
        deadline_ms,
        Commit { at_ms: now_ms, size_bytes, fingerprint: fingerprint_of(command), index_bytes, is_upload },
    );
    for range in &command.ranges {
        add_range(image, object, range, now_ms);
    }
    if image.level() >= Level::SPOOL {
        note_replay(image, &command.ranges);
    }
    review(image, object, now_ms);
}

/// Tracks the records that follow their partition's newest checkpoint. A checkpoint covers all records up to
/// those of its own commit.
fn note_replay(image: &mut Image, ranges: &[StreamRange]) {
    // A checkpoint that refers to earlier entries of its stream does not replace them.
    let is_meta = |id| image.stream(id).is_some_and(|stream| stream.kind == StreamKind::Meta);
    let (checkpoints, records): (Vec<&StreamRange>, _) = ranges
        .iter()
        .partition(|range| range.replaces_older || (image.level() >= Level::SCALE && is_meta(range.stream)));
    for range in records {
        if let Some(stream) = image.streams.get_mut(&range.stream) {
            stream.replay_from.get_or_insert(range.first);
        }
    }
    for range in checkpoints {
        let partition = image.stream(range.stream).and_then(|meta| image.partition_of(meta));
        if let Some(stream) =
            partition.map(|partition| partition.data).and_then(|data| image.streams.get_mut(&data))
        {
            stream.replay_from = None;
        }
    }
}

/// Marks a prepared object as committed. The caller adds its ranges.
pub(super) fn enter(image: &mut Image, object: ObjectId, deadline_ms: i64, commit: Commit) {
    image.prepared.remove(&(deadline_ms, object));
    let sealed = Share::default();
    image.objects.insert(object, ObjectState::Committed { commit, live_ranges: 0, live_bytes: 0, sealed });
}

fn gone(image: &Image, command: &CommitObject) -> Vec<StreamId> {
    command.ranges.iter().map(|range| range.stream).filter(|id| image.stream(*id).is_none()).collect()
}

/// Checks that each range is valid, and continues its stream if the stream exists (invariant O).
fn check_ranges(image: &Image, command: &CommitObject, leader: NodeId) -> Result<(), Rejection> {
    let (object, ranges) = (command.object, &command.ranges);
    check_count("ranges in an object", ranges.len(), 0, MAX_RANGES_PER_OBJECT)?;
    if command.size_bytes > MAX_OBJECT_BYTES {
        let (given, most) = (command.size_bytes, MAX_OBJECT_BYTES);
        let what = "bytes in an object".to_owned();
        return Err(Rejection::OutOfLimits { what, given, least: 0, most });
    }
    let mut streams: Vec<StreamId> = ranges.iter().map(|range| range.stream).collect();
    streams.sort_unstable();
    if let Some(twice) = streams.windows(2).find(|pair| pair[0] == pair[1]) {
        let reason = "the object has two ranges of it".to_owned();
        return Err(Rejection::InvalidRange { object, stream: twice[0], reason });
    }
    for range in ranges {
        let StreamRange { stream, first, end, records, bytes, .. } = *range;
        let invalid = |reason| Rejection::InvalidRange { object, stream, reason };
        if first >= end || end > MAX_OFFSET {
            return Err(invalid(format!("{first} to {end} is not a valid offset range")));
        }
        if records > end - first {
            return Err(invalid(format!("{records} records do not fit into offsets {first} to {end}")));
        }
        if bytes > command.size_bytes {
            let size = command.size_bytes;
            return Err(invalid(format!("{bytes} bytes do not fit into an object of {size} bytes")));
        }
        let Some(found) = image.stream(stream) else { continue };
        check_leads(image, leader, found)?;
        if found.end != first {
            let committed_end = found.end;
            return Err(Rejection::NotContinuous { object, stream, first, committed_end });
        }
    }
    Ok(())
}

fn check_leads(image: &Image, node: NodeId, stream: &Stream) -> Result<(), Rejection> {
    let leader = image.stream_leader(stream.id);
    if leader == Some(node) {
        return Ok(());
    }
    let Stream { id, topic, partition, .. } = *stream;
    Err(Rejection::NotStreamLeader { node, stream: id, topic, partition, leader })
}

/// Advances the stream's end past a validated range. The range is live unless it is already fully trimmed.
fn add_range(image: &mut Image, object: ObjectId, range: &StreamRange, now_ms: i64) {
    let StreamRange { stream: id, first, end, records, bytes, max_timestamp_ms, replaces_older } = *range;
    let Some(stream) = image.streams.get_mut(&id) else { return };
    stream.end = end;
    if end > stream.start {
        stream.bytes += bytes;
        stream.records += records;
        stream.ranges += 1;
        put_range(image, (id, first), RangeMeta { end, object, records, bytes, max_timestamp_ms });
    }
    if replaces_older {
        raise_start(image, id, first, now_ms);
    }
}

/// Records a live range of the object that is being committed.
pub(super) fn put_range(image: &mut Image, key: (StreamId, u64), range: RangeMeta) {
    image.ranges.insert(key, range);
    let Some(ObjectState::Committed { live_ranges, live_bytes, .. }) = image.objects.get_mut(&range.object)
    else {
        unreachable!("ranges are added to the object that is being committed");
    };
    *live_ranges += 1;
    *live_bytes += range.bytes;
}

/// Removes a range that was trimmed or merged. Its object may become unreferenced.
pub(super) fn take_range(image: &mut Image, key: (StreamId, u64), range: RangeMeta, now_ms: i64) {
    image.ranges.remove(&key);
    release(image, range.object, range.bytes, now_ms);
}

/// Subtracts a live range of `bytes` bytes from an object.
pub(super) fn release(image: &mut Image, object: ObjectId, bytes: u64, now_ms: i64) {
    let Some(ObjectState::Committed { live_ranges, live_bytes, .. }) = image.objects.get_mut(&object) else {
        unreachable!("a live range keeps its object committed");
    };
    *live_ranges -= 1;
    *live_bytes -= bytes;
    review(image, object, now_ms);
}

pub(super) fn trim(image: &mut Image, command: &TrimStreams) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("streams to trim", command.trims.len(), 0, MAX_TRIMS_PER_COMMAND)?;
    let mut gone = Vec::new();
    for &(id, start) in &command.trims {
        if start > MAX_OFFSET {
            return Err(Rejection::InvalidTrim { stream: id, start });
        }
        match image.stream(id) {
            None => gone.push(id),
            Some(stream) => check_leads(image, command.node, stream)?,
        }
    }
    for &(id, start) in &command.trims {
        raise_start(image, id, start, command.now_ms);
    }
    Ok(Outcome::StreamsTrimmed { gone })
}

/// Raises a stream's start and releases the ranges that lie wholly below it.
fn raise_start(image: &mut Image, id: StreamId, start: u64, now_ms: i64) {
    let Some(stream) = image.streams.get_mut(&id) else { return };
    if start <= stream.start {
        return;
    }
    stream.start = start;
    release_while(image, id, now_ms, |range| range.end <= start);
    note_releasable(image, id);
}

/// Releases the listed ranges of a stream that is about to be removed. Its sealed ranges are left for a broker to release.
pub(super) fn release_all(image: &mut Image, id: StreamId, now_ms: i64) {
    release_while(image, id, now_ms, |_| true);
    if image.manifests(id, 0).next().is_some() {
        image.releasable.insert(id);
    }
}

/// Releases a stream's ranges, oldest first, while `unwanted` returns true.
fn release_while(image: &mut Image, id: StreamId, now_ms: i64, unwanted: impl Fn(&RangeMeta) -> bool) {
    while let Some((&key, &range)) = image.ranges.get_next(&(id, 0)) {
        if key.0 != id || !unwanted(&range) {
            return;
        }
        let stream = image.streams.get_mut(&id).expect("a range belongs to a stream that exists");
        stream.bytes -= range.bytes;
        stream.records -= range.records;
        stream.ranges -= 1;
        take_range(image, key, range, now_ms);
    }
}

/// Marks a committed object that has no live range, and updates the index of sparse objects.
pub(super) fn review(image: &mut Image, id: ObjectId, now_ms: i64) {
    let Some(&state) = image.objects.get(&id) else { return };
    match (state.is_sparse(), image.sparse.contains(&id)) {
        (true, false) => drop(image.sparse.insert(id)),
        (false, true) => drop(image.sparse.remove(&id)),
        _ => {}
    }
    if let ObjectState::Committed { commit, live_ranges: 0, .. } = state {
        mark(image, id, Some(commit), now_ms);
    }
}

fn mark(image: &mut Image, id: ObjectId, commit: Option<Commit>, at_ms: i64) {
    image.objects.insert(id, ObjectState::Marked { at_ms, commit });
    image.marked.insert((at_ms, id));
    // A restore point never needs an object that is only in the spool.
    if image.parked.remove(&id).is_none() && commit.is_some() {
        image.recovery.points.protect(id, image.applied);
    }
}

pub(super) fn expire_prepared(image: &mut Image, command: &ExpirePrepared) -> Result<Outcome, Rejection> {
    Ok(Outcome::PreparedExpired { count: expire_until(image, command.now_ms, command.now_ms) })
}

/// Marks the prepared objects whose time limit ends at or before `until_ms`, and returns their number.
pub(super) fn expire_until(image: &mut Image, until_ms: i64, now_ms: i64) -> u64 {
    let mut count = 0;
    while let Some(&(deadline_ms, id)) = image.prepared.get_min().filter(|(at_ms, _)| *at_ms <= until_ms) {
        image.prepared.remove(&(deadline_ms, id));
        mark(image, id, None, now_ms);
        count += 1;
    }
    count
}

pub(super) fn remove(image: &mut Image, command: &RemoveObjects) -> Result<Outcome, Rejection> {
    check_count("objects to remove", command.objects.len(), 0, MAX_OBJECTS_PER_COMMAND)?;
    for &object in &command.objects {
        if !matches!(image.object(object), None | Some(ObjectState::Marked { .. })) {
            return Err(Rejection::ObjectNotMarked { object });
        }
    }
    let mut count = 0;
    for &object in &command.objects {
        if let Some(ObjectState::Marked { at_ms, .. }) = image.objects.remove(&object) {
            image.marked.remove(&(at_ms, object));
            image.recovery.points.protected.remove(&object);
            count += 1;
        }
    }
    Ok(Outcome::ObjectsRemoved { count })
}

fn fingerprint_of(command: &CommitObject) -> u64 {
    let words = command.ranges.iter().flat_map(|range| {
        let StreamRange { stream, first, end, records, bytes, max_timestamp_ms, replaces_older } = *range;
        let timestamp = max_timestamp_ms.cast_unsigned();
        [stream.0, first, end, records, bytes, timestamp, u64::from(replaces_older)]
    });
    fingerprint(command.size_bytes, words)
}

/// FNV-1a over the content of a commit, to distinguish a retry from a conflicting commit. It must be stable
/// across releases and platforms, which std's hashers do not guarantee.
pub(crate) fn fingerprint(size_bytes: u64, words: impl Iterator<Item = u64>) -> u64 {
    let bytes = std::iter::once(size_bytes).chain(words).flat_map(u64::to_be_bytes);
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
