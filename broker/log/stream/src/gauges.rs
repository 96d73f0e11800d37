//! The measurements of the write path, and the backpressure that results from them.

use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::upload::Pace;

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
    /// The part for which the WAL has waited for its copies or for a roll, as opposed to free space or the store.
    pub(crate) in_commit: Duration,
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
    /// The memory of the spooled objects that are being uploaded.
    pub(crate) catching_up_bytes: AtomicU64,
    pub(crate) log_cache_bytes: AtomicU64,
    /// The memory of the batches that were uploaded within `log_cache_age`.
    pub(crate) recent_bytes: AtomicU64,
    /// The fields of the current [`Pace`].
    upload_bytes: AtomicU64,
    uploads_in_flight: AtomicUsize,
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

    pub(crate) fn pace(&self) -> Pace {
        Pace {
            bytes: self.upload_bytes.load(Ordering::Relaxed),
            in_flight: self.uploads_in_flight.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn set_pace(&self, pace: Pace) {
        self.upload_bytes.store(pace.bytes, Ordering::Relaxed);
        self.uploads_in_flight.store(pace.in_flight, Ordering::Relaxed);
    }

    /// Whether the backlog exceeds two uploads, and leaves fewer than two of the concurrent uploads unused.
    pub(crate) fn is_uploading_late(&self) -> bool {
        let Pace { bytes, in_flight } = self.pace();
        self.unoffloaded_bytes.load(Ordering::Relaxed) > bytes * in_flight.saturating_sub(2).max(2) as u64
    }
}
