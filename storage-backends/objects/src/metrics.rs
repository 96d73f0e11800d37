use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use aquifer_runtime::{Histogram, Times};
use parking_lot::Mutex;

use crate::contact::Contact;
use crate::error::ErrorKind;

/// A store operation, as named in metrics and errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A whole object created at once.
    PutNew,
    /// One part of a streaming upload.
    UploadPart,
    /// Start, end or abort of a streaming upload.
    Upload,
    /// A range, or a whole object, read.
    Get,
    /// Size and time of an object.
    Head,
    /// An object removed.
    Delete,
    /// One page of a listing.
    List,
    /// Left-overs of interrupted uploads found and removed.
    Sweep,
}

impl Operation {
    /// All operations, in the order of the metrics.
    pub const ALL: [Operation; 8] = [
        Operation::PutNew,
        Operation::UploadPart,
        Operation::Upload,
        Operation::Get,
        Operation::Head,
        Operation::Delete,
        Operation::List,
        Operation::Sweep,
    ];

    /// The operation as a metric label.
    pub fn label(self) -> &'static str {
        match self {
            Operation::PutNew => "put",
            Operation::UploadPart => "upload_part",
            Operation::Upload => "upload",
            Operation::Get => "get",
            Operation::Head => "head",
            Operation::Delete => "delete",
            Operation::List => "list",
            Operation::Sweep => "sweep",
        }
    }
}

#[derive(Debug, Default)]
struct OperationMetrics {
    attempts: AtomicU64,
    failures: [AtomicU64; ErrorKind::ALL.len()],
    bytes: AtomicU64,
    times: Times,
}

/// Counters of one store. Every attempt counts, so that retries show.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    operations: [OperationMetrics; Operation::ALL.len()],
    retries: AtomicU64,
    waits_ms: AtomicU64,
    reduced_writes: AtomicU64,
    corrupt_replica_reads: AtomicU64,
    swept: AtomicU64,
    pub(crate) contact: Mutex<Contact>,
}

impl Metrics {
    /// One attempt ended after `took`; `result` is the bytes it carried or why it failed.
    pub(crate) fn attempt(&self, operation: Operation, took: Duration, result: Result<u64, ErrorKind>) {
        let metrics = &self.operations[operation as usize];
        metrics.attempts.fetch_add(1, Relaxed);
        match result {
            Ok(bytes) => self.transferred(operation, bytes),
            Err(kind) => _ = metrics.failures[kind as usize].fetch_add(1, Relaxed),
        }
        metrics.times.add(took);
    }

    /// Counts further bytes of an attempt whose response is consumed gradually.
    pub(crate) fn transferred(&self, operation: Operation, bytes: u64) {
        self.operations[operation as usize].bytes.fetch_add(bytes, Relaxed);
        self.contact.lock().succeeded(operation, bytes);
    }

    pub(crate) fn retry(&self, wait: Duration) {
        self.retries.fetch_add(1, Relaxed);
        self.waits_ms.fetch_add(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// An object was written with fewer copies than configured.
    pub(crate) fn reduced_write(&self) {
        self.reduced_writes.fetch_add(1, Relaxed);
    }

    pub(crate) fn corrupt_replica_read(&self) {
        self.corrupt_replica_reads.fetch_add(1, Relaxed);
    }

    pub(crate) fn swept(&self, orphans: u64) {
        self.swept.fetch_add(orphans, Relaxed);
    }

    pub(crate) fn snapshot(&self) -> StoreSnapshot {
        StoreSnapshot {
            operations: Operation::ALL.map(|operation| {
                let metrics = &self.operations[operation as usize];
                OperationSnapshot {
                    operation,
                    attempts: metrics.attempts.load(Relaxed),
                    failures: ErrorKind::ALL
                        .map(|kind| (kind, metrics.failures[kind as usize].load(Relaxed))),
                    bytes: metrics.bytes.load(Relaxed),
                    latency: metrics.times.histogram(),
                }
            }),
            retries: self.retries.load(Relaxed),
            retry_wait_seconds: self.waits_ms.load(Relaxed) as f64 / 1e3,
            reduced_writes: self.reduced_writes.load(Relaxed),
            corrupt_replica_reads: self.corrupt_replica_reads.load(Relaxed),
            swept_orphans: self.swept.load(Relaxed),
            upload_bytes_in_flight: 0,
            download_bytes_in_flight: 0,
            credentials_end_ms: None,
        }
    }
}

/// The counters of a store at one moment, all since it was opened.
#[derive(Clone, Debug)]
pub struct StoreSnapshot {
    /// One entry per operation.
    pub operations: [OperationSnapshot; Operation::ALL.len()],
    /// Attempts after the first one.
    pub retries: u64,
    /// Total time spent waiting before retries, in seconds.
    pub retry_wait_seconds: f64,
    /// Objects written with fewer copies than configured, because DataNodes failed.
    pub reduced_writes: u64,
    /// Reads of an HDFS file that found a corrupt replica.
    pub corrupt_replica_reads: u64,
    /// Left-overs of interrupted uploads that were removed.
    pub swept_orphans: u64,
    /// Bytes of uploads in flight, including background uploads.
    pub upload_bytes_in_flight: u64,
    /// Bytes of the reads in flight.
    pub download_bytes_in_flight: u64,
    /// When the Kerberos ticket of `store.hdfs.ticket.cache` expires, in ms since 1970; from then on every
    /// call fails.
    pub credentials_end_ms: Option<i64>,
}

/// Counters of one operation.
#[derive(Clone, Debug)]
pub struct OperationSnapshot {
    /// The operation.
    pub operation: Operation,
    /// Attempts, failed ones included.
    pub attempts: u64,
    /// Failed attempts by kind.
    pub failures: [(ErrorKind, u64); ErrorKind::ALL.len()],
    /// Payload bytes of successful attempts.
    pub bytes: u64,
    /// Time per attempt.
    pub latency: Histogram,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enum_discriminants_match_their_table_positions() {
        assert!(Operation::ALL.iter().enumerate().all(|(i, &operation)| operation as usize == i));
        assert!(ErrorKind::ALL.iter().enumerate().all(|(i, &kind)| kind as usize == i));
    }

    #[test]
    fn attempts_are_counted_by_outcome_and_timed() {
        let metrics = Metrics::default();
        metrics.attempt(Operation::Get, Duration::from_micros(500), Ok(10));
        metrics.attempt(Operation::Get, Duration::from_millis(3), Ok(5));
        metrics.attempt(Operation::Get, Duration::from_secs(100), Err(ErrorKind::Timeout));
        let snapshot = metrics.snapshot();
        let get = &snapshot.operations[Operation::Get as usize];
        assert_eq!((get.attempts, get.bytes), (3, 15));
        assert_eq!(get.failures[ErrorKind::Timeout as usize].1, 1);
        assert_eq!(get.latency.count(), 3);
        assert!(get.latency.total_seconds > 100.0, "{}", get.latency.total_seconds);
    }
}
