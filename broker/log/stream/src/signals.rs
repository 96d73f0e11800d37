//! Signals between appends and the background tasks of streams.

use crate::mirror_replacement::Replacement;
use crate::upload_rate::UploadRate;
use aquifer_types::LogIndex;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Notify, RwLock, oneshot, watch};

/// Asks the uploader for an upload of everything that has been appended.
#[derive(Debug)]
pub(crate) struct CutRequest {
    /// Answered when all streams are cut, and dropped if one of them cannot be cut.
    pub(crate) cut: oneshot::Sender<()>,
    /// Gets an entry that follows the commit of that upload, and precedes the commits of later uploads.
    pub(crate) committed: oneshot::Sender<LogIndex>,
    /// The broker's place among all brokers, from 0 to 99. It keeps them from uploading at the same moment.
    pub(crate) phase_percent: u32,
}

/// Signals from and to the uploader, and to the task that rolls segments.
#[derive(Debug)]
pub(crate) struct Signals {
    /// Set by a shutdown. Appends are rejected afterwards.
    pub(crate) closed: AtomicBool,
    /// Locked for writing while a restore point is cut.
    pub(crate) coordinator_gate: RwLock<()>,
    /// Wakes the uploader.
    pub(crate) wake: Notify,
    /// Wakes the requests that wait for space in the WAL.
    pub(crate) space: Notify,
    /// Signals that checkpoints are to be written again soon.
    pub(crate) renewal: Notify,
    /// Signals that the stream of a deleted topic waits for its last upload.
    pub(crate) retired: Notify,
    /// The cut that a restore point waits for.
    pub(crate) cut_request: Mutex<Option<CutRequest>>,
    /// How fast the store takes uploads.
    pub(crate) upload_rate: Mutex<UploadRate>,
    /// The number of requested flushes.
    pub(crate) flush_asked: AtomicU64,
    /// Number of flushes that are done. An error once the uploader has ended.
    pub(crate) flush_done: watch::Sender<Result<u64, String>>,
    /// The latest request to replace a mirror.
    pub(crate) replacement: watch::Sender<Option<Replacement>>,
}

impl Signals {
    pub(crate) fn new() -> Self {
        Self {
            closed: AtomicBool::new(false),
            coordinator_gate: RwLock::default(),
            wake: Notify::new(),
            space: Notify::new(),
            renewal: Notify::new(),
            retired: Notify::new(),
            cut_request: Mutex::default(),
            upload_rate: Mutex::default(),
            flush_asked: AtomicU64::new(0),
            flush_done: watch::Sender::new(Ok(0)),
            replacement: watch::Sender::new(None),
        }
    }

    /// Requests an upload of all batches appended so far. Returns the number of the flush.
    pub(crate) fn request_flush(&self) -> u64 {
        let asked = self.flush_asked.fetch_add(1, Ordering::AcqRel) + 1;
        self.wake.notify_one();
        asked
    }
}
