//! The metrics of a broker's share partitions.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::AckType;

/// The counters and gauges of a broker's share partitions. Counters are totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareStats {
    /// Share partitions that are open now.
    pub partitions: usize,
    /// Records that are acquired now.
    pub locked_records: u64,
    /// Records that were acquired for the first time.
    pub first_deliveries: u64,
    /// Records that were acquired again.
    pub redeliveries: u64,
    /// Acknowledged records by type, in the order of [`ShareStats::ACK_TYPES`].
    pub acknowledged: [u64; 5],
    /// Records whose lock expired.
    pub expired_locks: u64,
    /// Records that were written to a dead-letter topic.
    pub dead_letters: u64,
    /// Records that were archived although their dead letter could not be written.
    pub dropped_dead_letters: u64,
    /// Requests to the share coordinator that failed and were repeated.
    pub coordinator_retries: u64,
}

impl ShareStats {
    /// The names of the variants of [`AckType`].
    pub const ACK_TYPES: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) first_deliveries: Counter,
    pub(crate) redeliveries: Counter,
    acknowledged: [Counter; 5],
    pub(crate) expired_locks: Counter,
    pub(crate) dead_letters: Counter,
    pub(crate) dropped_dead_letters: Counter,
    pub(crate) coordinator_retries: Counter,
}

impl Counters {
    pub(crate) fn acknowledged(&self, kind: AckType) -> &Counter {
        &self.acknowledged[kind as usize]
    }

    pub(crate) fn stats(&self, partitions: usize, locked_records: u64) -> ShareStats {
        ShareStats {
            partitions,
            locked_records,
            first_deliveries: self.first_deliveries.get(),
            redeliveries: self.redeliveries.get(),
            acknowledged: self.acknowledged.each_ref().map(Counter::get),
            expired_locks: self.expired_locks.get(),
            dead_letters: self.dead_letters.get(),
            dropped_dead_letters: self.dropped_dead_letters.get(),
            coordinator_retries: self.coordinator_retries.get(),
        }
    }
}
