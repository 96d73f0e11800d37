//! The steps of erasures, and the effects of other commands on them.

use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;

use aquifer_types::{LogIndex, ObjectId, StreamId, TopicId};
use imbl::OrdMap;

use super::{check_epoch, objects, restores};
use crate::{
    Erase, EraseStep, Erased, Erasure, ErasureStage, Image, Level, Outcome, PURGED_TOPICS, Partition,
    Rejection, Stream, TopicErasure,
};

/// How long the last erasure of a topic without a deadline, such as a purged one, stays in the image.
const RECORD_MS: i64 = 30 * 24 * 3_600_000;

pub(super) fn step(image: &mut Image, command: &Erase) -> Result<Outcome, Rejection> {
    let Erase { node, broker_epoch, now_ms, ref step } = *command;
    check_epoch(image, node, broker_epoch)?;
    match step {
        EraseStep::SetDelays(delays) => {
            delays.iter().for_each(|&(topic, delay_ms)| set_delay(image, topic, delay_ms, now_ms));
        }
        EraseStep::Advance => advance(image, now_ms),
        EraseStep::Cut(cuts) => cuts.iter().for_each(|&(stream, offset)| cut(image, stream, offset)),
        EraseStep::Searched { topics, first, end, stale } => {
            for &(object, topic) in stale {
                if image.objects.contains_key(&object) && image.erasures.topics.contains_key(&topic) {
                    image.erasures.stale.insert((object, topic), LogIndex::default());
                }
            }
            for &topic in topics {
                let pending = topic_mut(image, topic).into_iter().flat_map(|topic| &mut topic.pending);
                for erasure in pending.filter(|erasure| (*first..*end).contains(&erasure.unsearched.start)) {
                    erasure.unsearched.start = *end;
                }
            }
        }
        EraseStep::Abandon(abandoned) => {
            abandoned.iter().for_each(|object| objects::abandon(image, *object, now_ms));
        }
        EraseStep::Scrubbed(at) => {
            let known = image.erasures.scrubbed.entry(node).or_default();
            *known = (*known).max(*at);
        }
        EraseStep::Compacted(reports) => {
            for &(stream, tombstones) in reports {
                if image.stream(stream).is_some_and(|it| it.compacted == tombstones.end) {
                    image.erasures.tombstones.insert(stream, tombstones);
                }
            }
        }
        EraseStep::ErasePurged { delay_ms } => erase_purged(image, *delay_ms, now_ms),
    }
    Ok(Outcome::Done)
}

fn topic_mut(image: &mut Image, topic: TopicId) -> Option<&mut TopicErasure> {
    image.erasures.topics.get_mut(&topic).map(Arc::make_mut)
}

pub(super) fn set_delay(image: &mut Image, id: TopicId, delay_ms: Option<i64>, now_ms: i64) {
    let Some(delay_ms) = delay_ms else {
        if let Some(topic) = topic_mut(image, id) {
            topic.is_active = false;
        }
        return forget_finished(image, now_ms);
    };
    let (name, partitions): (_, Vec<_>) = match (image.topic(id), image.deleted_topic(id)) {
        (Some(topic), _) => (Arc::clone(&topic.name), image.partitions_of(id).map(|(_, it)| *it).collect()),
        (None, Some(deleted)) => (Arc::clone(&deleted.topic.name), deleted.partitions.clone()),
        (None, None) => return,
    };
    restores::note_erasure(image, id, now_ms);
    let streams: Vec<_> = partitions.iter().filter_map(|it| image.stream(it.data).copied()).collect();
    let next_object = image.next_object();
    let topic = with_delay(image, id, name, delay_ms);
    for erasure in &mut topic.pending {
        erasure.deadline_ms = erasure.deadline_ms.min(now_ms.saturating_add(delay_ms));
    }
    // Nothing is known about the records that the topic has lost so far.
    if !std::mem::replace(&mut topic.is_active, true) && streams.iter().any(|it| it.start.max(it.end) > 0) {
        let erasure = collecting(topic, now_ms);
        erasure.unsearched = ObjectId(0)..next_object;
        erasure.uncut.extend(streams.iter().filter(|it| it.start > 0).map(|it| (it.id, it.start)));
    }
}

/// Creates or updates the entry of a topic.
fn with_delay(image: &mut Image, id: TopicId, name: Arc<str>, delay_ms: i64) -> &mut TopicErasure {
    let topic = Arc::make_mut(image.erasures.topics.entry(id).or_default());
    (topic.name, topic.delay_ms) = (name, delay_ms);
    topic
}

/// The image has forgotten the purged topics, but each range of a stream that no longer exists belongs to one of them.
fn erase_purged(image: &mut Image, delay_ms: i64, now_ms: i64) {
    if image.topic_erasure(PURGED_TOPICS).is_some_and(TopicErasure::tracks_copies) {
        return;
    }
    let sources = image.unfinished_copies().map(|copy| copy.source);
    for purged in sources.filter(|id| image.topic_with_any_id(*id).is_none()).collect::<Vec<_>>() {
        restores::note_erasure(image, purged, now_ms);
    }
    let is_superseded = |(id, topic): &(TopicId, Arc<TopicErasure>)| {
        *id != PURGED_TOPICS && topic.misses_purge && !topic.tracks_copies()
    };
    image.erasures.topics =
        image.erasures.topics.clone().into_iter().filter(|it| !is_superseded(it)).collect();
    let is_forgotten = |id: &StreamId| image.stream(*id).is_none() && !image.erasures.purged.contains_key(id);
    let sealed = image.releasable().filter(is_forgotten).map(|stream| (stream, u64::MAX)).collect();
    let objects = ObjectId(0)..image.next_object();
    let topic = with_delay(image, PURGED_TOPICS, "(purged topics)".into(), delay_ms);
    topic.misses_purge = false;
    let erasure = collecting(topic, now_ms);
    (erasure.stage, erasure.uncut, erasure.unsearched) = (ErasureStage::Cutting, sealed, objects);
}

/// Starts the work for a topic that can have no further removals.
pub(super) fn stop_collecting(image: &mut Image, id: TopicId) {
    let last = topic_mut(image, id).and_then(|topic| topic.pending.last_mut());
    if let Some(erasure) = last.filter(|erasure| erasure.stage == ErasureStage::Collecting) {
        erasure.stage = ErasureStage::Cutting;
    }
}

/// The erasure that a removal joins.
fn collecting(topic: &mut TopicErasure, now_ms: i64) -> &mut Erasure {
    if topic.pending.last().is_none_or(|last| last.stage != ErasureStage::Collecting) {
        topic.pending.push(Erasure {
            first_ms: now_ms,
            last_ms: now_ms,
            deadline_ms: now_ms.saturating_add(topic.delay_ms),
            stage: ErasureStage::Collecting,
            uncut: OrdMap::new(),
            unsearched: ObjectId(0)..ObjectId(0),
        });
    }
    let erasure = topic.pending.last_mut().expect("one was added");
    erasure.last_ms = erasure.last_ms.max(now_ms);
    erasure
}

fn cut(image: &mut Image, stream: StreamId, offset: u64) {
    let topic = image.erasure_topic_of(stream).and_then(|topic| topic_mut(image, topic));
    for erasure in topic.into_iter().flat_map(|topic| &mut topic.pending) {
        if erasure.uncut.get(&stream).is_some_and(|start| *start <= offset) {
            erasure.uncut.remove(&stream);
        }
    }
}

fn advance(image: &mut Image, now_ms: i64) {
    let (since, below) = (image.applied, image.next_object());
    // Later positions go first, because a step may remove its erasure.
    for (id, at) in image.erasures_to_advance(now_ms).into_iter().rev() {
        let topic = topic_mut(image, id).expect("it has an erasure");
        topic.pending[at].stage = match topic.pending[at].stage {
            ErasureStage::Collecting => ErasureStage::Cutting,
            ErasureStage::Cutting => ErasureStage::Deleting { since, below },
            ErasureStage::Deleting { .. } => ErasureStage::Scrubbing { since },
            ErasureStage::Scrubbing { .. } => {
                let Erasure { last_ms, deadline_ms, .. } = topic.pending.remove(at);
                topic.erased = Some(Erased { removed_ms: last_ms, deadline_ms, at_ms: now_ms });
                continue;
            }
        };
    }
    let crowded: Vec<_> =
        image.erasure_topics().filter(|(_, it)| it.pending.len() > 2).map(|(id, _)| id).collect();
    for id in crowded {
        join_waiting(&mut topic_mut(image, id).expect("it was listed").pending);
    }
    forget_finished(image, now_ms);
}

/// Joins the erasures that queue behind another one in the same stage, so that an outage does not make the list grow. The first of them
/// keeps its progress.
fn join_waiting(pending: &mut Vec<Erasure>) {
    let is_queue =
        |three: &[Erasure]| three.iter().all(|it| discriminant(&it.stage) == discriminant(&three[0].stage));
    while let Some(first) = pending.windows(3).position(is_queue) {
        let newer = pending.remove(first + 2);
        let older = &mut pending[first + 1];
        (older.last_ms, older.stage) = (newer.last_ms, newer.stage);
        older.deadline_ms = older.deadline_ms.min(newer.deadline_ms);
        older.uncut.extend(newer.uncut);
        if !newer.unsearched.is_empty() {
            older.unsearched = ObjectId(0)..newer.unsearched.end;
        }
    }
}

/// Removes the state of topics that have neither a deadline nor pending erasures.
fn forget_finished(image: &mut Image, now_ms: i64) {
    let erasures = &mut image.erasures;
    if erasures.topics.values().all(|topic| topic.tracks_copies()) {
        return;
    }
    let topics = erasures.topics.clone();
    let is_tracked = |topic: &TopicId| topics.get(topic).is_some_and(|topic| topic.tracks_copies());
    erasures.stale = erasures.stale.clone().into_iter().filter(|((_, topic), _)| is_tracked(topic)).collect();
    erasures.purged = erasures.purged.clone().into_iter().filter(|(_, topic)| is_tracked(topic)).collect();
    let is_recent = |erased: Erased| now_ms < erased.at_ms.saturating_add(RECORD_MS);
    let is_kept = |topic: &TopicErasure| topic.tracks_copies() || topic.erased.is_some_and(is_recent);
    erasures.topics = topics.clone().into_iter().filter(|(_, topic)| is_kept(topic)).collect();
}

/// The topic of a stream, if its removals get a deadline.
fn active_topic(image: &mut Image, stream: StreamId) -> Option<&mut TopicErasure> {
    if image.erasures.topics.is_empty() {
        return None;
    }
    topic_mut(image, image.erasure_topic_of(stream)?).filter(|topic| topic.is_active)
}

/// Notes that the start of a stream has advanced.
pub(super) fn note_trimmed(image: &mut Image, stream: StreamId, start: u64, now_ms: i64) {
    if let Some(topic) = active_topic(image, stream) {
        collecting(topic, now_ms).uncut.insert(stream, start);
    }
}

/// Notes that a rewrite has omitted records of a stream. An erasure that is still cutting covers them, because its own rewrites are
/// among these.
pub(super) fn note_compacted(image: &mut Image, stream: StreamId, now_ms: i64) {
    let Some(topic) = active_topic(image, stream) else { return };
    if !topic.pending.iter().any(|erasure| erasure.stage == ErasureStage::Cutting) {
        collecting(topic, now_ms);
    }
}

/// Moves the erasures of a topic, with their deadlines and their progress, to its new id.
pub(super) fn note_renamed(image: &mut Image, former: TopicId, present: TopicId) {
    let erasures = &mut image.erasures;
    let Some(topic) = erasures.topics.remove(&former) else { return };
    erasures.topics.insert(present, topic);
    let stale = erasures.stale.iter().filter(|((_, topic), _)| *topic == former);
    for (object, released) in stale.map(|((object, _), at)| (*object, *at)).collect::<Vec<_>>() {
        erasures.stale.remove(&(object, former));
        erasures.stale.insert((object, present), released);
    }
}

/// Notes that the streams of a topic's partitions are about to be removed.
pub(super) fn note_purged(image: &mut Image, partitions: &[Partition], now_ms: i64) {
    let Some(&Stream { id: stream, topic: id, .. }) = partitions.first().and_then(|it| image.stream(it.data))
    else {
        return;
    };
    for partition in partitions {
        image.erasures.tombstones.remove(&partition.data);
    }
    if active_topic(image, stream).is_none() && image.level() >= Level::FULL_ERASURE {
        for id in [id, PURGED_TOPICS] {
            if let Some(topic) = topic_mut(image, id) {
                topic.misses_purge = true;
            }
        }
    }
    if image.erasure_topic_of(stream).is_none() {
        return;
    }
    for partition in partitions {
        note_trimmed(image, partition.data, u64::MAX, now_ms);
        image.erasures.purged.insert(partition.data, id);
    }
    topic_mut(image, id).expect("its copies are tracked").is_active = false;
}

/// Notes ranges that the entry `released` has made stale in their objects.
pub(super) fn note_stale(
    image: &mut Image,
    ranges: impl IntoIterator<Item = (StreamId, ObjectId)>,
    released: LogIndex,
) {
    if image.erasures.topics.is_empty() {
        return;
    }
    for (stream, object) in ranges {
        if let Some(topic) = image.erasure_topic_of(stream)
            && image.erasures.stale.get(&(object, topic)).is_none_or(|known| released < *known)
        {
            image.erasures.stale.insert((object, topic), released);
        }
    }
}

/// Notes the ranges of a new object that its commit has not made live.
pub(super) fn note_unused(
    image: &mut Image,
    object: ObjectId,
    ranges: impl Iterator<Item = (StreamId, Range<u64>)>,
    now_ms: i64,
) {
    if image.erasures.topics.is_empty() {
        return;
    }
    for (stream, offsets) in ranges {
        let Some(topic) = image.erasure_topic_of(stream) else { continue };
        if image.range_at(stream, offsets.end.saturating_sub(1)).is_some_and(|it| it.object == object) {
            continue;
        }
        note_stale(image, [(stream, object)], LogIndex::default());
        if image.stream(stream).is_none_or(|it| offsets.start < it.start.max(it.compacted)) {
            await_too(topic_mut(image, topic).expect("its copies are tracked"), object, now_ms);
        }
    }
}

/// Makes the erasures wait for a late object. A merge or a repeated upload can store records long after it has read them.
fn await_too(topic: &mut TopicErasure, object: ObjectId, now_ms: i64) {
    let end = ObjectId(object.get() + 1);
    for erasure in &mut topic.pending {
        erasure.stage = match erasure.stage {
            ErasureStage::Deleting { since, below } => {
                ErasureStage::Deleting { since, below: below.max(end) }
            }
            ErasureStage::Scrubbing { since } => ErasureStage::Deleting { since, below: end },
            earlier => earlier,
        };
    }
    if topic.pending.is_empty() {
        collecting(topic, now_ms);
    }
}

/// Notes that an object has been deleted.
pub(super) fn note_deleted(image: &mut Image, object: ObjectId) {
    let stale = &mut image.erasures.stale;
    let first = (object, TopicId(uuid::Uuid::nil()));
    while let Some((&key, _)) = stale.get_next(&first).filter(|((next, _), _)| *next == object) {
        stale.remove(&key);
    }
}
