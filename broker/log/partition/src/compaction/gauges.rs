use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// A partition that could not be compacted, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uncompacted {
    /// Name of its topic.
    pub topic: Arc<str>,
    /// Its index.
    pub index: i32,
    /// The error.
    pub reason: String,
}

/// The compaction statistics of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompactionStats {
    /// Partitions compacted since the start.
    pub partitions: u64,
    /// Records removed since the start.
    pub records_removed: u64,
    /// Bytes read from the store.
    pub read_bytes: u64,
    /// Bytes written to the store.
    pub written_bytes: u64,
    /// Compactions that failed since the start.
    pub failures: u64,
    /// The largest dirty ratio of any partition at its last check.
    pub max_dirty_ratio: f64,
    /// When partitions were last checked, in milliseconds since the Unix epoch. 0 before the first check.
    pub last_round_ms: i64,
    /// Partitions whose last compaction failed.
    pub failing: Vec<Uncompacted>,
}

/// The counters behind [`CompactionStats`].
#[derive(Debug, Default)]
pub(super) struct Gauges {
    partitions: AtomicU64,
    records_removed: AtomicU64,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    failures: AtomicU64,
    /// The bit pattern of an `f64`.
    max_dirty_ratio: AtomicU64,
    last_round_ms: AtomicI64,
}

impl Gauges {
    pub(super) fn read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn written(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn compacted(&self, records_removed: u64) {
        self.partitions.fetch_add(1, Ordering::Relaxed);
        self.records_removed.fetch_add(records_removed, Ordering::Relaxed);
    }

    pub(super) fn failed(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn saw(&self, max_dirty_ratio: f64) {
        self.max_dirty_ratio.store(max_dirty_ratio.to_bits(), Ordering::Relaxed);
    }

    pub(super) fn round_ended(&self, now_ms: i64) {
        self.last_round_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(super) fn stats(&self, failing: Vec<Uncompacted>) -> CompactionStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CompactionStats {
            partitions: read(&self.partitions),
            records_removed: read(&self.records_removed),
            read_bytes: read(&self.read_bytes),
            written_bytes: read(&self.written_bytes),
            failures: read(&self.failures),
            max_dirty_ratio: f64::from_bits(read(&self.max_dirty_ratio)),
            last_round_ms: self.last_round_ms.load(Ordering::Relaxed),
            failing,
        }
    }
}
