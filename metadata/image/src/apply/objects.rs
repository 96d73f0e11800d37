//! Objects, and the ranges of streams that live in them.

use std::sync::Arc;

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StoreId, StreamId};

use super::manifests::note_releasable;
use super::{check_count, check_epoch, erasure, kept};
use crate::command::{
    AdoptStore, CommitObject, ExpirePrepared, Outcome, PrepareObjects, RemoveObjects, StreamRange,
    TrimStreams,
};
use crate::entities::{Commit, CommittedRange, ObjectState, Share, Shares, Stream, StreamKind};
use crate::features::Level;
use crate::image::Image;
use crate::limits::{
    MAX_OBJECT_BYTES, MAX_OBJECTS_PER_COMMAND, MAX_OFFSET, MAX_RANGES_PER_OBJECT, MAX_TRIMS_PER_COMMAND,
};
use crate::rejection::Rejection;
use crate::table::EntryMut;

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
        CommitStatus::New(new) => carry_out(image, command, new),
    }
    Ok(Outcome::ObjectCommitted { gone: gone(image, command) })
}

/// Whether a valid commit is new or a repetition.
pub(super) enum CommitStatus {
    /// The commit was already applied.
    Repeated,
    /// The commit has not been applied yet.
    New(NewCommit),
}

/// What the check of a new commit has determined.
#[derive(Clone, Copy)]
pub(super) struct NewCommit {
    pub(super) deadline_ms: i64,
    fingerprint: u64,
}

/// Runs the checks of a commit that do not depend on its proposer. `leader` must lead the streams.
pub(super) fn check_commit(
    image: &Image,
    command: &CommitObject,
    leader: NodeId,
) -> Result<CommitStatus, Rejection> {
    let by = (command.node, command.broker_epoch);
    let standing = standing(image, command.object, by, fingerprint_of(command))?;
    if let CommitStatus::New(_) = standing {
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
                Ok(CommitStatus::New(NewCommit { deadline_ms, fingerprint }))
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
pub(super) fn carry_out(image: &mut Image, command: &CommitObject, new: NewCommit) {
    let CommitObject { object, size_bytes, now_ms, index_bytes, is_final, ref ranges, .. } = *command;
    let (level, mut live, mut trims) = (image.level(), Share::default(), Trims::default());
    let mut checkpointed = Vec::new();
    let add = |mut entry: EntryMut<'_>, range: &StreamRange| {
        if range.replaces_older {
            trims.raise_start(&mut entry, range.first);
        }
        add_range(&mut entry, object, range, &mut live);
        if level >= Level::SPOOL {
            let stream = entry.stream();
            // A checkpoint that refers to earlier entries of its stream does not replace them.
            if range.replaces_older || (level >= Level::SCALE && stream.kind == StreamKind::Meta) {
                checkpointed.push(stream.data_stream());
            } else {
                stream.replay_from.get_or_insert(range.first);
            }
        }
    };
    image.streams.update(ranges, |range| range.stream, add);
    // A checkpoint covers all records up to those of its own commit.
    image.streams.update(&checkpointed, |id| *id, |mut entry, _| entry.stream().replay_from = None);
    trims.finish(image, now_ms);
    erasure::note_unused(
        image,
        object,
        ranges.iter().map(|range| (range.stream, range.first..range.end)),
        now_ms,
    );
    let is_upload = level >= Level::THROUGHPUT;
    let commit =
        Commit { at_ms: now_ms, size_bytes, fingerprint: new.fingerprint, index_bytes, is_upload, is_final };
    enter(image, object, new.deadline_ms, commit, live);
}

/// Marks a prepared object as committed, with the given live ranges.
pub(super) fn enter(image: &mut Image, object: ObjectId, deadline_ms: i64, commit: Commit, live: Share) {
    image.prepared.remove(&(deadline_ms, object));
    let (live_ranges, live_bytes, sealed) = (live.ranges, live.bytes, Share::default());
    image.objects.insert(object, ObjectState::Committed { commit, live_ranges, live_bytes, sealed });
    review(image, object, commit.at_ms);
}

fn gone(image: &Image, command: &CommitObject) -> Vec<StreamId> {
    let mut cursor = image.streams.cursor();
    command.ranges.iter().map(|range| range.stream).filter(|id| cursor.get(*id).is_none()).collect()
}

/// Checks that each range is valid, and continues its stream if the stream exists (invariant O).
fn check_ranges(image: &Image, command: &CommitObject, leader: NodeId) -> Result<(), Rejection> {
    check_shape(command)?;
    let mut cursor = image.streams.cursor();
    for &StreamRange { stream, first, .. } in &command.ranges {
        let Some((found, led_by)) = cursor.get(stream) else { continue };
        check_leads(leader, found, led_by)?;
        if found.end != first {
            let (object, committed_end) = (command.object, found.end);
            return Err(Rejection::NotContinuous { object, stream, first, committed_end });
        }
    }
    Ok(())
}

/// Runs the checks of a commit that do not depend on the image.
pub(super) fn check_shape(command: &CommitObject) -> Result<(), Rejection> {
    let (object, ranges) = (command.object, &command.ranges);
    check_count("ranges in an object", ranges.len(), 0, MAX_RANGES_PER_OBJECT)?;
    if command.size_bytes > MAX_OBJECT_BYTES {
        let (given, most) = (command.size_bytes, MAX_OBJECT_BYTES);
        let what = "bytes in an object".to_owned();
        return Err(Rejection::OutOfLimits { what, given, least: 0, most });
    }
    let mut streams: Vec<StreamId> = ranges.iter().map(|range| range.stream).collect();
    // The stable sort takes linear time for a few ascending runs.
    streams.sort();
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
    }
    Ok(())
}

fn check_leads(node: NodeId, stream: &Stream, leader: Option<NodeId>) -> Result<(), Rejection> {
    if leader == Some(node) {
        return Ok(());
    }
    let Stream { id, topic, partition, .. } = *stream;
    Err(Rejection::NotStreamLeader { node, stream: id, topic, partition, leader })
}

/// Advances the stream's end past a validated range. The range is live unless it is already fully trimmed.
pub(super) fn add_range(entry: &mut EntryMut<'_>, object: ObjectId, range: &StreamRange, live: &mut Share) {
    let StreamRange { stream: id, first, end, records, bytes, max_timestamp_ms, .. } = *range;
    let stream = entry.stream();
    stream.end = end;
    if end > stream.start {
        stream.bytes += bytes;
        stream.records += records;
        stream.ranges += 1;
        live.count(bytes);
        entry.push(CommittedRange { stream: id, first, end, object, records, bytes, max_timestamp_ms });
    }
}

/// Subtracts ranges that were trimmed, merged or deleted from their objects.
pub(super) fn release_all(image: &mut Image, released: Shares, now_ms: i64) {
    erasure::note_stale(image, released.ranges.iter().copied(), image.applied);
    kept::note_released(image, &released.ranges);
    for (object, share) in released.by_object() {
        release(image, object, share, now_ms);
    }
}

/// Subtracts live ranges from an object, which may become unreferenced.
pub(super) fn release(image: &mut Image, object: ObjectId, share: Share, now_ms: i64) {
    let Some(ObjectState::Committed { live_ranges, live_bytes, .. }) = image.objects.get_mut(&object) else {
        unreachable!("a live range keeps its object committed");
    };
    *live_ranges -= share.ranges;
    *live_bytes -= share.bytes;
    let is_referenced = *live_ranges > 0;
    if is_referenced && image.level() >= Level::KEPT_POINTS && image.parked(object).is_none() {
        image.recovery.points.note_reduced(object, image.applied);
    }
    review(image, object, now_ms);
}

pub(super) fn trim(image: &mut Image, command: &TrimStreams) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("streams to trim", command.trims.len(), 0, MAX_TRIMS_PER_COMMAND)?;
    let (mut gone, mut cursor) = (Vec::new(), image.streams.cursor());
    for &(id, start) in &command.trims {
        if start > MAX_OFFSET {
            return Err(Rejection::InvalidTrim { stream: id, start });
        }
        match cursor.get(id) {
            None => gone.push(id),
            Some((stream, leader)) => check_leads(command.node, stream, leader)?,
        }
    }
    let mut trims = Trims::default();
    image.streams.update(
        &command.trims,
        |trim| trim.0,
        |mut entry, trim| trims.raise_start(&mut entry, trim.1),
    );
    trims.finish(image, command.now_ms);
    Ok(Outcome::StreamsTrimmed { gone })
}

/// Collects the effects that the trims of one command have outside their streams.
#[derive(Default)]
struct Trims {
    released: Shares,
    /// The streams whose start has passed offsets outside their released ranges. These offsets may be sealed.
    maybe_releasable: Vec<StreamId>,
    /// The new starts.
    raised: Vec<(StreamId, u64)>,
}

impl Trims {
    /// Raises a stream's start and removes the listed ranges that lie wholly below it.
    fn raise_start(&mut self, entry: &mut EntryMut<'_>, start: u64) {
        let mut listed_until = entry.stream().start;
        if start <= listed_until {
            return;
        }
        let (mut removed, mut records) = (Share::default(), 0);
        entry.remove_until(start, |range| {
            self.released.add(range);
            removed.count(range.bytes);
            records += range.records;
            if range.first <= listed_until {
                listed_until = range.end;
            }
        });
        let stream = entry.stream();
        stream.start = start;
        self.raised.push((stream.id, start));
        stream.bytes -= removed.bytes;
        stream.records -= records;
        stream.ranges -= removed.ranges;
        if listed_until < start {
            self.maybe_releasable.push(stream.id);
        }
    }

    fn finish(self, image: &mut Image, now_ms: i64) {
        release_all(image, self.released, now_ms);
        for (stream, start) in self.raised {
            erasure::note_trimmed(image, stream, start, now_ms);
        }
        for stream in self.maybe_releasable {
            note_releasable(image, stream);
        }
    }
}

/// Marks a committed object that has no live range, and updates the index of sparse objects.
fn review(image: &mut Image, id: ObjectId, now_ms: i64) {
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
    image.index_marked(id);
    // A restore point never needs an object that is only in the spool.
    if image.parked.remove(&id).is_none() && commit.is_some() {
        image.recovery.points.protect(id, image.applied);
        image.hold_for_cluster(id, image.applied);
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

/// Marks an object if it is only prepared.
pub(super) fn abandon(image: &mut Image, id: ObjectId, now_ms: i64) {
    if let Some(&ObjectState::Prepared { deadline_ms, .. }) = image.object(id) {
        image.prepared.remove(&(deadline_ms, id));
        mark(image, id, None, now_ms);
    }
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
        if image.objects.contains_key(&object) {
            kept::note_deleted(image, object);
            image.unindex_marked(object);
            image.objects.remove(&object);
            image.recovery.points.protected.remove(&object);
            erasure::note_deleted(image, object);
            count += 1;
        }
    }
    Ok(Outcome::ObjectsRemoved { count })
}

pub(super) fn fingerprint_of(command: &CommitObject) -> u64 {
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
    words.fold(hash_word(0xcbf2_9ce4_8422_2325, size_bytes), hash_word)
}

/// Hashes the big-endian bytes of a word. A zero byte only multiplies the hash by the prime, so the leading zeros take one step.
fn hash_word(hash: u64, word: u64) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    const POWERS: [u64; 9] = {
        let (mut powers, mut exponent) = ([1; 9], 1);
        while exponent < powers.len() {
            powers[exponent] = PRIME.wrapping_pow(exponent as u32);
            exponent += 1;
        }
        powers
    };
    let zeros = word.leading_zeros() as usize / 8;
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    word.to_be_bytes()[zeros..].iter().fold(hash.wrapping_mul(POWERS[zeros]), step)
}
