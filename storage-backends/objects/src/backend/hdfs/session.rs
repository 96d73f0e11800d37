//! A streaming upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aquifer_runtime::boxed;
use bytes::Bytes;
use hdfs_native::HdfsError;
use parking_lot::Mutex;

use super::replication::MINIMUM_FROM;
use super::writer::StagedFile;
use super::{Files, Staged, in_transfer};
use crate::backend::Session;
use crate::error::{AttemptError, ErrorKind};
use crate::store::Priority;

pub(super) struct HdfsSession {
    files: Arc<Files>,
    staged: Staged,
    key: String,
    /// Only foreground uploads count for `Files::failed_streams`.
    priority: Priority,
    /// The NameNode ended the upload, so it does not count as a failed transfer.
    rejected: AtomicBool,
    /// Taken while a part is written, and not put back after a failure or cancellation, because a writer that
    /// lost its pipeline is unusable.
    writer: Mutex<Option<StagedFile>>,
    closed: AtomicBool,
}

impl HdfsSession {
    pub(super) fn new(
        files: Arc<Files>,
        key: &str,
        priority: Priority,
        writer: StagedFile,
        staged: Staged,
    ) -> Self {
        Self {
            files,
            staged,
            key: key.to_owned(),
            priority,
            rejected: AtomicBool::new(false),
            writer: Mutex::new(Some(writer)),
            closed: AtomicBool::new(false),
        }
    }

    fn failed(&self, error: &HdfsError) -> AttemptError {
        let failure = in_transfer(error);
        self.rejected.store(!failure.in_transfer, Ordering::Relaxed);
        failure
    }

    fn take(&self) -> Option<StagedFile> {
        self.writer.lock().take()
    }
}

impl Drop for HdfsSession {
    /// A stream that is dropped before its file is closed counts as failed, whether by an error or by
    /// cancellation.
    fn drop(&mut self) {
        if self.priority == Priority::Foreground && !*self.closed.get_mut() && !*self.rejected.get_mut() {
            // Stop counting at the minimum replication.
            let more = |failed: u32| (failed < MINIMUM_FROM).then_some(failed + 1);
            let _ = self.files.failed_streams.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more);
        }
    }
}

impl std::fmt::Debug for HdfsSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HdfsSession").field("staged", &self.staged).finish_non_exhaustive()
    }
}

#[boxed]
impl Session for HdfsSession {
    fn parallel(&self) -> usize {
        1
    }

    async fn part(&self, _index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        let mut writer = self
            .take()
            .ok_or_else(|| AttemptError::none(ErrorKind::Invalid, "this upload has already failed"))?;
        writer.write(&self.files, pieces).await.map_err(|error| self.failed(&error))?;
        *self.writer.lock() = Some(writer);
        Ok(())
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        if let Some(mut writer) = self.take() {
            writer.close(&self.files).await.map_err(|error| self.failed(&error))?;
            self.closed.store(true, Ordering::Release);
            // Move one step back towards full replication, where two failures are tolerated again.
            let less = |failed: u32| failed.checked_sub(1).filter(|_| self.priority == Priority::Foreground);
            let _ = self.files.failed_streams.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
        }
        // A retry can repeat only the publication. If the close failed or was cancelled, the file is not
        // published: it may be truncated, and the streamed data cannot be sent again.
        if !self.closed.load(Ordering::Acquire) {
            return Err(AttemptError::none(
                ErrorKind::Invalid,
                "could not close the file; restart the upload",
            ));
        }
        self.files.publish(&self.staged, &self.key, super::Existing::Keep).await
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        drop(self.take());
        self.files.remove(&self.staged.path).await
    }
}
