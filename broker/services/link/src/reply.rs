//! The results of the operator's commands.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::topics::Linked;

pub(crate) const NOT_KEPT: &str =
    "was promoted without --keep-source-current, and cannot return to the source";

/// The result of an [`Operation`](crate::Operation).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The topics that the operation concerns.
    pub topics: Vec<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// The effects of making topics writable without the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverReport>,
}

pub(crate) fn reply(topics: &[Linked<'_>], warnings: Vec<String>) -> Reply {
    Reply {
        topics: topics.iter().map(|(topic, _)| topic.name.to_string()).collect(),
        warnings,
        failover: None,
    }
}

/// What a failover loses and repairs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverReport {
    /// The copy has all records that the source had at this time.
    pub complete_ms: i64,
    /// The exceptions: topics whose first copy is unfinished, or that have stopped partitions.
    pub incomplete_topics: BTreeSet<String>,
    /// All partitions that become writable.
    pub partitions: Vec<PartitionLoss>,
    /// The positions that are beyond the copy.
    pub groups: Vec<PositionAhead>,
    /// The transactions that may be torn.
    pub transactions: Vec<DoubtfulTransaction>,
}

/// One partition in a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLoss {
    /// Its topic.
    pub topic: String,
    /// Its index.
    pub partition: i32,
    /// The start of the log.
    pub start_offset: i64,
    /// The end of the copy.
    pub copied_end: i64,
    /// The last known end on the source. `None` if the leader has not reached the source since it opened the partition.
    pub source_end: Option<i64>,
    /// The offset at which the log continues.
    pub next_offset: i64,
}

/// A group that has consumed records which the copy lacks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PositionAhead {
    /// The group's id.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The position before the failover.
    pub position: i64,
    /// The position afterwards.
    pub next_position: i64,
}

/// The last transactions of a producer. The source may have committed one of them in partitions whose copies lack it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoubtfulTransaction {
    /// The producer's id.
    pub producer_id: i64,
    /// The first offset of its open transaction in each partition. The failover aborts these records.
    pub aborted: BTreeMap<String, i64>,
    /// The other partitions in which it has ended a transaction since the copy was last complete.
    pub ended: BTreeSet<String>,
}
