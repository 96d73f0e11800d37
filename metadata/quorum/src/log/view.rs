//! Read access to the log for the feed and for retention.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aquifer_types::LogIndex;
use parking_lot::Mutex;

use super::backend::LogBackend;
use super::entry;
use super::sizes::EntrySizes;
use super::sync::Progress;
use crate::config::{FEED_CHUNK, FEED_CHUNK_BYTES};
use crate::feed::Batch;
use crate::raft::LogId;
use crate::witness::Position;

/// Reads the log without delaying Raft. Unlike a `RaftLog`, a view does not keep the sync task running.
#[derive(Clone)]
pub(crate) struct LogView {
    backend: Arc<dyn LogBackend>,
    sizes: Arc<Mutex<EntrySizes>>,
    progress: Arc<Progress>,
}

impl LogView {
    pub(super) fn new(
        backend: Arc<dyn LogBackend>,
        sizes: Arc<Mutex<EntrySizes>>,
        progress: Arc<Progress>,
    ) -> Self {
        Self { backend, sizes, progress }
    }

    pub(crate) fn position(&self) -> Position {
        self.progress.written.lock().0
    }

    /// The last entry present, or the last one purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.progress.written.lock().1
    }

    pub(crate) fn with_sizes<T>(&self, read: impl FnOnce(&EntrySizes) -> T) -> T {
        read(&self.sizes.lock())
    }

    /// The size of the committed entries after entry `after`.
    pub(crate) fn committed_bytes_after(&self, after: LogIndex) -> u64 {
        let committed = self.progress.committed.load(Ordering::Relaxed);
        self.with_sizes(|sizes| sizes.end_of(committed).saturating_sub(sizes.end_of(after.get())))
    }

    /// Whether the log has entries, and none after entry `after` was purged.
    pub(crate) fn continues_after(&self, after: LogIndex) -> bool {
        self.sizes.lock().first().is_some_and(|first| first <= after.get() + 1)
    }

    /// The next commands after entry `after`, or `None` if they were purged. All entries through `applied` must be committed.
    pub(crate) async fn commands(&self, after: LogIndex, applied: LogIndex) -> io::Result<Option<Batch>> {
        if after >= applied || !self.continues_after(after) {
            return Ok(None);
        }
        let first = after.get() + 1;
        let fitting =
            self.with_sizes(|sizes| sizes.last_within(sizes.end_of(after.get()) + FEED_CHUNK_BYTES as u64));
        let last = fitting.unwrap_or(first).clamp(first, applied.get().min(after.get() + FEED_CHUNK as u64));
        let view = self.clone();
        match aquifer_runtime::blocking(move || view.read(first, last)).await.map_err(io::Error::other)? {
            Ok(batch) => Ok(Some(batch)),
            // A purge ran concurrently.
            Err(_) if !self.continues_after(after) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Blocks.
    fn read(&self, first: u64, last: u64) -> io::Result<Batch> {
        let stored = self.backend.entries(first..last + 1)?;
        if stored.len() as u64 != last + 1 - first {
            return Err(io::Error::other(format!("entries are missing between {first} and {last}")));
        }
        let mut entries = Vec::with_capacity(stored.len());
        for (index, bytes) in stored {
            let command = entry::encoded_command(index, bytes).map_err(io::Error::other)?;
            entries.extend(command.map(|command| (LogIndex(index), command)));
        }
        Ok(Batch { entries, through: LogIndex(last) })
    }
}
