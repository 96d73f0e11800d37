//! Erasure deadlines: the removed records of certain topics must leave all storage within a given time.
//!
//! An *erasure* follows the records that a topic has lost in one period:
//!
//! ```text
//!   Collecting ──> Cutting ─────────────────> Deleting ──────────────────> Scrubbing ──────────────> complete
//!   further        live ranges lose the       objects with stale copies    every broker replaces its
//!   removals join  records below the start    are rewritten and deleted    WAL files and mirror files
//! ```
//!
//! A range is *stale* in an object that no longer serves it. Ordinary merges leave stale ranges too, whose records may be removed much
//! later, so the image records all stale ranges of a topic with a deadline.

use std::ops::Range;
use std::sync::Arc;

use aquifer_types::{LogIndex, NodeId, ObjectId, StreamId, TopicId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Image, ObjectState, Stream, StreamKind};

/// The topic config that sets a deadline.
pub const ERASE_DELAY_CONFIG: &str = "erase.max.delay.ms";
/// The pseudo-topic whose erasures cover all topics that were purged without a deadline.
pub const PURGED_TOPICS: TopicId = TopicId::ZERO;
/// Removals are collected for at most this fraction of the delay, which bounds the rewriting.
const COLLECTIONS_PER_DELAY: i64 = 4;
/// An unreferenced object stays readable for this fraction of the delay.
const GRACES_PER_DELAY: i64 = 8;

/// What the image records about erasure. It is empty unless a topic has had a deadline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Erasures {
    pub(crate) topics: OrdMap<TopicId, Arc<TopicErasure>>,
    /// The objects with stale ranges of a topic, each with the entry that first released one. The entry is 0 if a range was never
    /// live, or was released before the topic had a deadline.
    pub(crate) stale: OrdMap<(ObjectId, TopicId), LogIndex>,
    /// The data streams of purged topics whose erasure is pending.
    pub(crate) purged: OrdMap<StreamId, TopicId>,
    /// The entry that each broker had applied when it began its last complete scrub.
    pub(crate) scrubbed: OrdMap<NodeId, LogIndex>,
    /// The last report for each compacted stream, so that a new leader need not read the stream again.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) tombstones: OrdMap<StreamId, Tombstones>,
}

/// The tombstones that a compaction has left. Each of them holds the key of a deleted record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstones {
    /// The offset at which the compaction ended.
    pub end: u64,
    /// When the first of them may be removed.
    pub expiry_ms: Option<i64>,
    /// Whether one of them stays regardless of its expiry, because it is the last record.
    pub keeps_last: bool,
}

/// The erasures of one topic, which may have been purged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicErasure {
    /// The topic's latest name.
    pub name: Arc<str>,
    /// The time from a removal to its deadline.
    pub delay_ms: i64,
    /// Whether further removals get a deadline.
    pub is_active: bool,
    /// Whether a purge without a deadline has followed the erasures. It is recorded from [`Level::FULL_ERASURE`](crate::Level::FULL_ERASURE) on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub misses_purge: bool,
    /// The incomplete erasures, oldest first.
    pub pending: Vec<Erasure>,
    /// The newest complete erasure.
    pub erased: Option<Erased>,
}

/// The erasure of the records that a topic has lost in one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The time of the first removal.
    pub first_ms: i64,
    /// The time of the last removal.
    pub last_ms: i64,
    /// When the erasure must be complete.
    pub deadline_ms: i64,
    /// Its progress.
    pub stage: ErasureStage,
    /// The streams that may still have live or sealed ranges with records below these offsets.
    pub uncut: OrdMap<StreamId, u64>,
    /// The objects that were written before the topic had a deadline, and have not been searched for stale ranges.
    pub unsearched: Range<ObjectId>,
}

/// The progress of an [`Erasure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureStage {
    /// Further removals join this erasure.
    Collecting,
    /// It waits for [`Erasure::uncut`] and [`Erasure::unsearched`].
    Cutting,
    /// It waits for the deletion of objects.
    Deleting {
        /// Ranges that are released after this entry contain none of its records.
        since: LogIndex,
        /// Objects from this id on contain none of its records. The commit of an object that does raises it.
        below: ObjectId,
    },
    /// It waits until all brokers have scrubbed their disks.
    Scrubbing {
        /// A scrub that began before this entry does not count.
        since: LogIndex,
    },
}

/// A complete erasure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    /// The time of its last removal.
    pub removed_ms: i64,
    /// Its deadline.
    pub deadline_ms: i64,
    /// When it was completed.
    pub at_ms: i64,
}

impl Erasure {
    /// The time that it has in total. A later change of the topic's delay does not extend it.
    pub fn delay_ms(&self) -> i64 {
        (self.deadline_ms - self.first_ms).max(1)
    }

    /// When it stops collecting. The periods are aligned, so that topics with the same delay share rewrites and scrubs.
    fn collects_until_ms(&self) -> i64 {
        let period_ms = (self.delay_ms() / COLLECTIONS_PER_DELAY).max(1);
        (self.first_ms.div_euclid(period_ms) + 1).saturating_mul(period_ms)
    }
}

impl TopicErasure {
    /// For how long an unreferenced object with its removed records may stay readable.
    pub fn grace_ms(&self) -> i64 {
        self.delay_ms / GRACES_PER_DELAY
    }

    pub(crate) fn tracks_copies(&self) -> bool {
        self.is_active || !self.pending.is_empty()
    }
}

impl ErasureStage {
    /// Whether it waits for an object in which a range became stale at the entry `released`.
    fn awaits(self, object: ObjectId, released: LogIndex) -> bool {
        matches!(self, Self::Deleting { since, below } if object < below && released <= since)
    }
}

impl Image {
    /// The topics that have or had an erasure deadline.
    pub fn erasure_topics(&self) -> impl Iterator<Item = (TopicId, &TopicErasure)> {
        self.erasures.topics.iter().map(|(id, topic)| (*id, &**topic))
    }

    /// The erasures of a topic.
    pub fn topic_erasure(&self, topic: TopicId) -> Option<&TopicErasure> {
        self.erasures.topics.get(&topic).map(AsRef::as_ref)
    }

    /// The incomplete erasures of all topics.
    pub fn pending_erasures(&self) -> impl Iterator<Item = (TopicId, &Erasure)> {
        self.erasure_topics().flat_map(|(id, topic)| topic.pending.iter().map(move |erasure| (id, erasure)))
    }

    /// The time by which all incomplete erasures of a topic must be complete, if it has any.
    pub fn erasure_deadline_ms(&self, topic: TopicId) -> Option<i64> {
        self.topic_erasure(topic)?.pending.iter().map(|erasure| erasure.deadline_ms).max()
    }

    /// The topic of a data stream, if its stale ranges are recorded. The topic may have been purged.
    pub fn erasure_topic_of(&self, stream: StreamId) -> Option<TopicId> {
        let topic = match self.stream(stream) {
            Some(stream) => (stream.kind == StreamKind::Data).then_some(stream.topic)?,
            None => self.erasures.purged.get(&stream).copied().unwrap_or(PURGED_TOPICS),
        };
        self.topic_erasure(topic)?.tracks_copies().then_some(topic)
    }

    /// The tombstones in the compacted part of a stream. `None` if its last compaction has not reported them.
    pub fn tombstones(&self, stream: &Stream) -> Option<Tombstones> {
        if stream.compacted <= stream.start {
            return Some(Tombstones::default());
        }
        self.erasures.tombstones.get(&stream.id).copied().filter(|it| it.end == stream.compacted)
    }

    /// The objects that have stale ranges of a topic, by id.
    pub fn stale_objects(&self) -> impl Iterator<Item = (ObjectId, TopicId)> {
        self.erasures.stale.keys().copied().filter(|(object, _)| self.objects.contains_key(object))
    }

    /// The objects whose deletion an erasure of a topic waits for, by id, each with the position of that erasure in
    /// [`TopicErasure::pending`].
    fn awaited(&self) -> impl Iterator<Item = (ObjectId, TopicId, usize)> {
        let is_deleting =
            self.pending_erasures().any(|(_, it)| matches!(it.stage, ErasureStage::Deleting { .. }));
        let stale = self.erasures.stale.iter().take_while(move |_| is_deleting);
        let stale = stale.filter(|((object, _), _)| self.objects.contains_key(object));
        stale.flat_map(|(&(object, topic), &released)| {
            let pending = self.topic_erasure(topic).into_iter().flat_map(|topic| &topic.pending).enumerate();
            pending
                .filter(move |(_, it)| it.stage.awaits(object, released))
                .map(move |(at, _)| (object, topic, at))
        })
    }

    /// The objects that must be rewritten for an erasure, by id. An object may be listed several times.
    pub fn objects_to_rewrite(&self) -> impl Iterator<Item = ObjectId> {
        let objects = self.awaited().map(|(object, ..)| object);
        objects.filter(|object| matches!(self.object(*object), Some(ObjectState::Committed { .. })))
    }

    /// The unreferenced objects that an erasure needs deleted now, whatever `store.delete.delay.ms` is. An object may be listed several
    /// times.
    pub fn objects_to_erase(&self, now_ms: i64) -> impl Iterator<Item = ObjectId> {
        let is_due = move |&(object, topic, at): &(ObjectId, TopicId, usize)| {
            let grace_ms = self.erasures.topics[&topic].pending[at].delay_ms() / GRACES_PER_DELAY;
            matches!(self.object(object), Some(ObjectState::Marked { at_ms, .. }) if at_ms.saturating_add(grace_ms) <= now_ms)
        };
        let is_abandoned = |object: &ObjectId| {
            matches!(self.object(*object), Some(ObjectState::Marked { commit: None, .. }))
        };
        let stale = self.awaited().filter(is_due).map(|(object, ..)| object);
        stale.chain(self.uncommitted_before_erasure().filter(is_abandoned))
    }

    /// The prepared and the abandoned objects that an erasure waits for. Their content is unknown.
    pub fn uncommitted_before_erasure(&self) -> impl Iterator<Item = ObjectId> {
        let limits = self.pending_erasures().filter_map(|(_, erasure)| match erasure.stage {
            ErasureStage::Deleting { below, .. } => Some(below),
            _ => None,
        });
        limits.max().into_iter().flat_map(|below| self.uncommitted().filter(move |object| *object < below))
    }

    fn uncommitted(&self) -> impl Iterator<Item = ObjectId> {
        let is_abandoned = |object: &ObjectId| {
            matches!(self.object(*object), Some(ObjectState::Marked { commit: None, .. }))
        };
        let abandoned = self.marked.iter().map(|(_, object)| *object).filter(is_abandoned);
        self.prepared.iter().map(|(_, object)| *object).chain(abandoned)
    }

    /// The registered brokers that have not scrubbed their disks since an entry.
    pub fn unscrubbed_brokers(&self, since: LogIndex) -> impl Iterator<Item = NodeId> {
        let is_behind = move |node: &NodeId| self.erasures.scrubbed.get(node).is_none_or(|at| *at < since);
        self.brokers.keys().copied().filter(is_behind)
    }

    /// The erasures that have finished their stage, as their topics and positions in [`TopicErasure::pending`].
    pub fn erasures_to_advance(&self, now_ms: i64) -> Vec<(TopicId, usize)> {
        let waiting: std::collections::BTreeSet<_> =
            self.awaited().map(|(_, topic, at)| (topic, at)).collect();
        let oldest_uncommitted = self.uncommitted_before_erasure().min();
        let mut finished = Vec::new();
        for (id, topic) in self.erasure_topics() {
            for (at, erasure) in topic.pending.iter().enumerate() {
                let is_finished = match erasure.stage {
                    ErasureStage::Collecting => erasure.collects_until_ms() <= now_ms,
                    ErasureStage::Cutting => erasure.uncut.is_empty() && erasure.unsearched.is_empty(),
                    ErasureStage::Deleting { below, .. } => {
                        !waiting.contains(&(id, at))
                            && oldest_uncommitted.is_none_or(|object| object >= below)
                    }
                    // An erasure is reported as complete only if all earlier ones are.
                    ErasureStage::Scrubbing { since } => {
                        at == 0 && self.unscrubbed_brokers(since).next().is_none()
                    }
                };
                finished.extend(is_finished.then_some((id, at)));
            }
        }
        finished
    }
}
