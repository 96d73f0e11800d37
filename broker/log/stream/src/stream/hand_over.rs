//! The state of a stream around a handover to another broker.

use super::{Stream, StreamInner};
use crate::Batch;

/// Whether uploads may add checkpoints to a stream that has no new batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewals {
    Allowed,
    /// The stream is being handed over.
    Suspended {
        /// Whether an upload has skipped a checkpoint that was requested.
        has_skipped: bool,
    },
}

impl StreamInner {
    /// About `max_bytes` of the cached batches that are in committed objects and end after `offset`.
    pub(crate) fn uploaded_in_cache(&self, offset: u64, max_bytes: usize) -> Vec<Batch> {
        self.log.lock().cache.offloaded_from(offset, max_bytes)
    }
}

impl Stream {
    /// Whether all batches are in committed objects, and a committed checkpoint covers them. A handover then needs no upload.
    pub fn is_ready_for_handover(&self) -> bool {
        let log = self.0.log.lock();
        let is_covered = log.coverage.committed >= log.cache.end();
        drop(log);
        is_covered && !self.0.shared.renewing.lock().contains_key(&self.0.data)
    }

    /// Stops uploads of checkpoints without batches, until [`resume_renewals`](Self::resume_renewals). Returns whether a checkpoint is
    /// still being uploaded. If so, the caller must [flush](crate::Streams::flush) before it hands the partition over.
    ///
    /// The quorum checks only the end of the data stream at a handover. A checkpoint that is committed after the partition has returned
    /// to this broker would conflict with the checkpoints that were written in between, or with those of the reopened stream.
    pub fn suspend_renewals(&self) -> bool {
        let mut log = self.0.log.lock();
        if log.renewals == Renewals::Allowed {
            log.renewals = Renewals::Suspended { has_skipped: false };
        }
        let cut_end = log.meta_next;
        drop(log);
        self.0.shared.context.metadata.image().stream(self.meta_id()).is_some_and(|meta| meta.end < cut_end)
    }

    /// Ends [`suspend_renewals`](Self::suspend_renewals), because this broker remains the leader.
    pub fn resume_renewals(&self) {
        let before = std::mem::replace(&mut self.0.log.lock().renewals, Renewals::Allowed);
        if before == (Renewals::Suspended { has_skipped: true }) {
            self.renew_checkpoint();
        }
    }
}
