//! Restores of topics from a restore point, in the running cluster.
//!
//! ```text
//!   Begin ──> Copied … ──> Finish      the new topics appear together
//!     └──────────┴───────> Abort       their objects are released
//! ```
//!
//! Until the end, a new topic has only its streams, like a deleted topic, so nothing serves, merges or expires it. The ends of these
//! streams are the progress, so any broker can continue the copy.

use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex, TopicId};
use serde::{Deserialize, Serialize};

use crate::{Image, Partition, Point, Topic};

/// The maximum number of topics in one restore.
pub const MAX_RESTORED_TOPICS: usize = 100;

/// A restore that is running or has ended recently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRestore {
    /// The point that it copies.
    pub point: Point,
    /// When it began.
    pub began_ms: i64,
    /// Whether missing objects become gaps.
    pub accepts_missing: bool,
    /// Its topics.
    pub copies: Vec<TopicCopy>,
    /// Whether it is running, or how it has ended.
    pub state: RestoreState,
    /// The highest leader epoch in the complete partitions.
    pub(crate) leader_epoch: LeaderEpoch,
}

/// One topic of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCopy {
    /// The first id of the original.
    pub source: TopicId,
    /// The name of the original in the point.
    pub source_name: Arc<str>,
    /// The new topic.
    pub topic: Arc<Topic>,
    /// Its partitions, which have no leaders. Empty once the restore has ended.
    pub partitions: Vec<Partition>,
    /// The size of the records to copy.
    pub bytes: u64,
}

/// The state of a [`TopicRestore`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreState {
    /// A broker is copying.
    Copying,
    /// The last attempt to copy an object has failed for this reason, and will be repeated.
    Stalled(String),
    /// The new topics were created.
    Done,
    /// An operator has cancelled it.
    Cancelled,
    /// It cannot be completed, for this reason.
    Failed(String),
}

impl TopicRestore {
    /// Whether it has not ended.
    pub fn is_running(&self) -> bool {
        matches!(self.state, RestoreState::Copying | RestoreState::Stalled(_))
    }

    /// The size of the records of all its topics.
    pub fn bytes(&self) -> u64 {
        self.copies.iter().map(|copy| copy.bytes).sum()
    }
}

impl Image {
    /// The running restores and the last ones that have ended, oldest first, each with the entry that began it.
    pub fn topic_restores(&self) -> impl DoubleEndedIterator<Item = (LogIndex, &TopicRestore)> {
        self.recovery.restores.iter().map(|(id, restore)| (*id, &**restore))
    }

    /// The restores that have not ended, oldest first.
    pub fn running_restores(&self) -> impl DoubleEndedIterator<Item = (LogIndex, &TopicRestore)> {
        self.topic_restores().filter(|(_, restore)| restore.is_running())
    }

    /// A restore, unless it has ended.
    pub fn running_restore(&self, id: LogIndex) -> Option<&TopicRestore> {
        self.recovery.restores.get(&id).map(AsRef::as_ref).filter(|restore| restore.is_running())
    }

    /// Whether a running restore reads a point.
    pub fn is_restoring_from(&self, point: LogIndex) -> bool {
        self.running_restores().any(|(_, restore)| restore.point.id == point)
    }

    /// The bytes that a running restore has copied of a topic.
    pub fn copied_bytes(&self, copy: &TopicCopy) -> u64 {
        copy.partitions.iter().filter_map(|partition| self.stream(partition.data)).map(|it| it.bytes).sum()
    }

    /// Whether a partition of a running restore has all its records and its checkpoint.
    pub fn is_copied(&self, partition: &Partition) -> bool {
        self.stream(partition.meta).is_some_and(|meta| meta.ranges > 0)
    }

    /// The topics of all running restores.
    pub(crate) fn unfinished_copies(&self) -> impl Iterator<Item = &TopicCopy> {
        self.running_restores().flat_map(|(_, restore)| &restore.copies)
    }
}
