//! The measurements of the write path, and the backpressure that results from them.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::StreamsConfig;

/// The longest throttle time, reached just before appends are refused.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The back-pressure on producers, which depends on how full the WAL is, and on the [merge backlog](aquifer_tier::Tier::merge_pressure).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backpressure {
    /// Producers are not throttled.
    Free,
    /// From 70 % on: wait this long before the next append of the same connection.
    Throttle(Duration),
    /// From 90 % on: appends are refused with a retriable error.
    Refuse,
}

impl Backpressure {
    /// How long a producer should pause before its next append.
    pub fn pause(self) -> Duration {
        match self {
            Self::Free => Duration::ZERO,
            Self::Throttle(pause) => pause,
            Self::Refuse => LONGEST_PAUSE,
        }
    }
}

/// A period in which a commit is due and none happens.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stall {
    pub(crate) duration: Duration,
    pub(crate) cause: String,
}

/// Counters and gauges; see [`crate::StreamStats`].
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) unoffloaded_bytes: AtomicU64,
    pub(crate) uncut_bytes: AtomicU64,
    /// The next upload is due this much earlier than usual, by size and by age.
    pub(crate) head_start_percent: AtomicU32,
    /// Bytes of all [reservations](crate::Reservation).
    pub(crate) reserved_bytes: AtomicU64,
    pub(crate) tail_cache_bytes: AtomicU64,
    /// How full the WAL was at the uploader's last check.
    pub(crate) wal_percent: AtomicU64,
    pub(crate) objects_committed: AtomicU64,
    pub(crate) object_bytes_committed: AtomicU64,
    pub(crate) upload_failures: AtomicU64,
    pub(crate) caught_up_bytes: AtomicU64,
    /// The result of the last sample of the commit progress.
    pub(crate) stall: Mutex<Stall>,
}

impl Gauges {
    /// The size at which the next upload is due, given the usual size.
    pub(crate) fn shortened(&self, bytes: u64) -> u64 {
        bytes - bytes / 100 * u64::from(self.head_start_percent.load(Ordering::Relaxed))
    }

    /// Whether the backlog exceeds the size of two uploads.
    pub(crate) fn is_uploading_late(&self, config: &StreamsConfig) -> bool {
        self.unoffloaded_bytes.load(Ordering::Relaxed) > 2 * config.upload_bytes
    }
}
