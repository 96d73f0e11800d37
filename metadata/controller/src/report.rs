//! What a broker reports to the active controller about its load and its health.

use aquifer_types::{NodeId, TopicId};
use serde::{Deserialize, Serialize};

/// A broker's measurements since its previous report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// The length of the measured interval, by the broker's monotonic clock.
    pub interval_ms: u64,
    /// The partitions that were used in the interval, by topic and index.
    pub partitions: Vec<(TopicId, Vec<(i32, Usage)>)>,
    /// The health of the broker's disk and process.
    pub vitals: Vitals,
    /// The effect of each copy of the broker's WAL on its commits. It has a channel of its own, which earlier releases lack.
    #[serde(skip)]
    pub delays: Vec<CopyDelay>,
}

/// How long one copy of a broker's WAL has held up commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyDelay {
    /// The broker that has the copy: a mirror, or the owner itself.
    pub host: NodeId,
    /// The number of frames that the copy took part in.
    pub frames: u64,
    /// The time for which commits waited for this copy alone.
    pub delayed_ms: u64,
}

/// The work that a leader has done for one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Bytes that were appended.
    pub written_bytes: u64,
    /// Bytes that were sent to consumers.
    pub read_bytes: u64,
    /// The part of `read_bytes` that did not come from the log cache.
    pub store_bytes: u64,
    /// Appended batches, and fetches that returned records.
    pub requests: u64,
}

/// What a broker has measured of its own health. None of it depends on other brokers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The mean duration of a durable write to the broker's own WAL disk, if there was one.
    pub disk_latency_us: Option<u64>,
    /// The total time for which the process was paused.
    pub stalled_ms: u64,
}
