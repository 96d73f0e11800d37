//! The brokers' measurements of a group's consumers. Nodes exchange these types as JSON.

use serde::{Deserialize, Serialize};

/// The measurements of a group's coordinator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupActivity {
    /// The list of rebalances is complete from this time on, in milliseconds since 1970.
    pub since_ms: i64,
    /// The recent rebalances, the oldest first.
    pub rebalances: Vec<Rebalance>,
    /// The progress by topic and partition, for the partitions that were measured at least twice.
    pub progress: Vec<(String, i32, Progress)>,
}

/// The time from a change in a group until all members have their assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// When it began, in milliseconds since 1970.
    pub began_ms: i64,
    /// When it ended; `None` while it is in progress.
    pub ended_ms: Option<i64>,
    /// The change that began it.
    pub reason: String,
    /// The last further change that occurred before it ended.
    pub last_reason: Option<String>,
}

/// The recent progress of a group on one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// The length of the measurement of the rates.
    pub window_ms: i64,
    /// Records that were appended per second.
    pub produced: f64,
    /// Records that the group finished per second.
    pub consumed: f64,
    /// For how long the partition has had unread records without a change of the group's offset.
    pub stalled_ms: i64,
}

/// Asks a broker about the conditions for a group's consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadQuery {
    /// The topic, partition and offset of each record that the partition's leader is to look up.
    pub positions: Vec<(String, i32, i64)>,
    /// The group's topics.
    pub topics: Vec<String>,
    /// The client ids of the group's members.
    pub client_ids: Vec<String>,
}

/// A broker's response to a [`ReadQuery`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadConditions {
    /// The results by topic and partition, for the partitions that the broker leads.
    pub unread: Vec<(String, i32, Unread)>,
    /// The clients that quotas have made pause in the last minute.
    pub throttled: Vec<Throttled>,
    /// Whether `throttled` may lack clients because the broker has throttled too many.
    pub omits_throttled: bool,
    /// Bytes per second that the broker sends from the topics, to any client; `None` before the first measurement.
    pub bytes_out: Option<f64>,
    /// The part of `bytes_out` that is older than the log cache.
    pub store_bytes_out: f64,
}

/// The oldest unread record of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unread {
    /// The record exists.
    Record {
        /// Its timestamp, if it has one.
        timestamp_ms: Option<i64>,
        /// Whether it is older than the log cache.
        from_store: bool,
        /// Whether an open transaction hides it from `read_committed` consumers.
        is_unstable: bool,
        /// The offsets between the group's position and the start of the log.
        deleted: i64,
    },
    /// Only transaction markers or deleted records are left.
    Nothing,
    /// The leader could not read the record, for this reason.
    Failed(String),
}

/// A client that had to pause because of one quota.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Throttled {
    /// The client id of its requests.
    pub client_id: String,
    /// The name of its user.
    pub user: String,
    /// Kafka's name for the quota.
    pub quota: String,
    /// The value of the quota.
    pub limit: f64,
    /// The share of the recent time that it had to pause, from 0 to 1.
    pub paused_share: f64,
}
