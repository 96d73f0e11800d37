//! The commands that control automatic balancing.

use aquifer_types::{NodeId, Symptom, TopicId};
use serde::{Deserialize, Serialize};

/// See [`Command::PauseBalancing`](crate::Command::PauseBalancing). Moves that were already requested continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseBalancing {
    /// `true` pauses balancing, and `false` resumes it.
    pub paused: bool,
}

/// See [`Command::MarkDegraded`](crate::Command::MarkDegraded). A mark survives restarts of the broker. It is also removed by
/// [`ResumeBroker`](crate::ResumeBroker) and [`UnregisterBroker`](crate::UnregisterBroker).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkDegraded {
    /// A registered broker.
    pub node: NodeId,
    /// The reason for the mark. `None` removes the mark.
    pub symptom: Option<Symptom>,
}

/// See [`Command::UnpinPartitions`](crate::Command::UnpinPartitions). Answered by
/// [`Outcome::PartitionsUnpinned`](crate::Outcome::PartitionsUnpinned).
///
/// A reassignment in progress ends, and so does its move: the partition stays with its current leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpinPartitions {
    /// The topic.
    pub topic: TopicId,
    /// The indexes of the partitions. An empty list means all partitions of the topic.
    pub partitions: Vec<i32>,
}
