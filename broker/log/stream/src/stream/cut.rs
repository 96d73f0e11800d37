//! The part of a stream that goes into an upload.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use aquifer_types::StreamId;

use super::{Log, StreamInner};
use crate::Batch;

/// A stream's part of an upload: batches, and a checkpoint of the partition's state at their end.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) stream: Arc<StreamInner>,
    pub(crate) batches: Vec<Batch>,
    pub(crate) bytes: u64,
    /// Everything before this offset belongs to earlier uploads.
    pub(crate) begin: u64,
    /// Everything before this offset belongs to this upload or an earlier one.
    pub(crate) end: u64,
    pub(crate) checkpoint: Option<(StreamId, Batch)>,
}

impl StreamInner {
    /// Cuts the stream for an upload. `None` if there are no new batches, unless the checkpoint is to be `renew`ed, and if no partition
    /// is attached that gives a checkpoint.
    pub(crate) fn cut(self: &Arc<Self>, renew: bool) -> Option<Cut> {
        {
            let log = self.log.lock();
            if log.cache.cut_end() == log.cache.end() && !renew {
                return None;
            }
        }
        let owner = self.owner()?;
        // Without the lock of this stream: the partition takes its own, and holds that one while it appends.
        let (cut, checkpoint) = owner.checkpoint();
        let meta = *self.meta.get()?;
        let mut log = self.log.lock();
        let nothing_new = cut == log.cache.cut_end() && !renew;
        if self.removed.load(Ordering::Acquire) || cut < log.cache.cut_end() || nothing_new {
            return None;
        }
        let checkpoint = checkpoint.map(|payload| {
            let first = log.meta_next;
            log.meta_next += 1;
            let payload = payload.into();
            (meta, Batch { first, end: first + 1, records: 1, max_timestamp_ms: -1, payload })
        });
        Some(self.take(&mut log, cut, checkpoint))
    }

    /// Cuts at the last durable batch, without a checkpoint: the next leader replays what follows the last checkpoint. `None` without an
    /// attached partition, as another broker may lead it by now.
    pub(crate) fn cut_durable(self: &Arc<Self>) -> Option<Cut> {
        let end = self.committed_end();
        let mut log = self.log.lock();
        let is_new = !self.removed.load(Ordering::Acquire) && end > log.cache.cut_end();
        (is_new && self.meta().is_some() && self.owner().is_some()).then(|| self.take(&mut log, end, None))
    }

    fn take(self: &Arc<Self>, log: &mut Log, end: u64, checkpoint: Option<(StreamId, Batch)>) -> Cut {
        let begin = log.cache.cut_end();
        let batches = log.cache.cut(end);
        let bytes = batches.iter().map(|batch| batch.payload.len() as u64).sum();
        self.shared.gauges.uncut_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Cut { stream: Arc::clone(self), batches, bytes, begin, end, checkpoint }
    }

    /// Cancels the stream's last cut.
    pub(crate) fn cancel_cut(&self, cut: &Cut) {
        let mut log = self.log.lock();
        if self.removed.load(Ordering::Acquire) {
            return;
        }
        log.cache.cancel_cut(cut.begin);
        if let Some((_, checkpoint)) = &cut.checkpoint {
            log.meta_next = checkpoint.first;
        }
        self.shared.gauges.uncut_bytes.fetch_add(cut.bytes, Ordering::Relaxed);
    }
}
