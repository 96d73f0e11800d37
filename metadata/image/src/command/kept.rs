//! Commands for kept points, and for the restore of topics from them.

use std::collections::BTreeSet;

use aquifer_types::{BrokerEpoch, LeaderEpoch, LogIndex, NodeId, TopicId};
use serde::{Deserialize, Serialize};

use crate::{CommitObject, KeepReason, KeepSettings};

/// See [`Command::KeepPoints`](crate::Command::KeepPoints). Every step may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepPoints {
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// The step.
    pub step: KeepStep,
}

/// A part of [`KeepPoints`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeepStep {
    /// Records a broker's options. Defaults that remove more records than the previous ones count as a change of all topics.
    Declare {
        /// The broker.
        node: NodeId,
        /// Its registration.
        broker_epoch: BrokerEpoch,
        /// Its options.
        settings: KeepSettings,
        /// For how long such a change can be undone.
        undo_ms: i64,
    },
    /// Keeps the published point and the next one for a change that removes records, as far as it is
    /// [admitted](crate::Image::admit_change).
    BeforeChange {
        /// The first id of each topic, with the kind of its change. `None` stands for all topics.
        changes: Vec<(Option<TopicId>, KeepReason)>,
        /// For how long the change can be undone.
        undo_ms: i64,
        /// The next point is kept only if it begins within this time.
        wait_ms: i64,
    },
    /// Withdraws claims for the next point, because their change proceeds without it, and that point may lack the removed records.
    StopWaiting {
        /// The topics, as in [`BeforeChange`](Self::BeforeChange).
        topics: BTreeSet<Option<TopicId>>,
    },
    /// Removes the claims that have [ended](crate::Image::ended_claims).
    Expire,
    /// Ends claims for an operator. The points that restores use remain.
    Drop {
        /// The newest point to drop.
        through: LogIndex,
        /// Ends only the claims for the topic with this first id.
        topic: Option<TopicId>,
    },
    /// Ends the oldest points, because the store is full. The points that restores use remain.
    GiveUp {
        /// The newest point to give up.
        through: LogIndex,
    },
}

/// See [`Command::RestoreTopics`](crate::Command::RestoreTopics). Every step may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTopics {
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// The step.
    pub step: RestoreStep,
}

/// A part of [`RestoreTopics`]. The later steps name the restore by the entry that began it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Reserves the names of the new topics, creates their streams, and keeps the point until the restore has ended.
    Begin {
        /// The published point, or a kept point that covers the topics.
        point: LogIndex,
        /// The new topics.
        topics: Vec<NewCopy>,
        /// Whether missing objects become gaps.
        accepts_missing: bool,
    },
    /// Adds an object to the streams of the new topics. A partition is complete once its meta stream has a range.
    Copied {
        /// The restore.
        restore: LogIndex,
        /// The object and its ranges. Any broker may commit them.
        commit: CommitObject,
        /// The highest leader epoch in the partitions that the object completes.
        leader_epoch: LeaderEpoch,
    },
    /// Records why the copy makes no progress. It will be retried.
    Stalled {
        /// The restore.
        restore: LogIndex,
        /// The last error.
        reason: String,
    },
    /// Makes all new topics visible together.
    Finish {
        /// The restore.
        restore: LogIndex,
        /// The leaders of all partitions, topic after topic.
        leaders: Vec<NodeId>,
    },
    /// Ends the restore, and releases its objects and names.
    Abort {
        /// The restore.
        restore: LogIndex,
        /// Why it has failed. `None` if an operator has cancelled it.
        reason: Option<String>,
    },
}

/// One topic of [`RestoreStep::Begin`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCopy {
    /// The first id of the original.
    pub source: TopicId,
    /// The name of the original in the point.
    pub source_name: String,
    /// The id of the new topic, drawn at random by the proposer.
    pub id: TopicId,
    /// The name of the new topic, which must be free.
    pub name: String,
    /// As in [`CreateTopic`](crate::CreateTopic).
    pub replication_factor: i16,
    /// As in [`CreateTopic`](crate::CreateTopic).
    pub configs: Vec<(String, String)>,
    /// For each partition, the start of its data stream and of its meta stream.
    pub starts: Vec<(u64, u64)>,
    /// The size of the records to copy.
    pub bytes: u64,
}
