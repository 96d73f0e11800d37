//! The part of a stream that goes into an upload.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_types::StreamId;

use super::coverage::Coverage;
use super::hand_over::Renewals;
use super::{CheckpointReply, CheckpointRequest, Log, NewCheckpoint, StreamInner};
use crate::Batch;

/// A checkpoint is required when a replay would have to read more ranges than this. Merges normally keep their number far lower.
const MAX_REPLAYED_RANGES: usize = 512;
/// The replayed ranges are counted once in this many cuts.
const COUNT_RANGES_EVERY: u32 = 64;

/// A stream's part of an upload: batches, and possibly a checkpoint of the partition's state at their end.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) stream: Arc<StreamInner>,
    pub(crate) batches: Vec<Batch>,
    pub(crate) bytes: u64,
    /// Everything before this offset belongs to earlier uploads.
    pub(crate) begin: u64,
    /// Everything before this offset belongs to this upload or an earlier one.
    pub(crate) end: u64,
    pub(crate) checkpoint: Option<CutCheckpoint>,
    /// Set if the owner has deferred the checkpoint: see [`CheckpointReply::Defer`].
    pub(crate) idle_limit: Option<Duration>,
    /// The coverage before this cut.
    before: Coverage,
}

/// The entries that a cut adds to the meta stream.
#[derive(Debug)]
pub(crate) struct CutCheckpoint {
    pub(crate) meta: StreamId,
    /// The attachments, followed by the checkpoint.
    pub(crate) entries: Vec<Batch>,
    /// The oldest entry of an earlier upload that the checkpoint refers to.
    pub(crate) keeps_from: Option<u64>,
}

impl CutCheckpoint {
    fn new(meta: StreamId, first_entry: u64, checkpoint: NewCheckpoint) -> Self {
        let NewCheckpoint { attachments, state, oldest_entry } = checkpoint;
        let entries = (first_entry..).zip(attachments.into_iter().chain([state])).map(|(first, payload)| {
            Batch { first, end: first + 1, records: 1, max_timestamp_ms: -1, payload: payload.into() }
        });
        Self {
            meta,
            entries: entries.collect(),
            keeps_from: oldest_entry.filter(|entry| *entry < first_entry),
        }
    }

    /// The entry number after the checkpoint.
    pub(crate) fn end_entry(&self) -> u64 {
        self.entries[self.entries.len() - 1].end
    }
}

impl StreamInner {
    /// Cuts the stream for an upload. Returns `None` if no partition is attached, or if there are no new
    /// batches and `renew` is not set.
    pub(crate) fn cut(self: &Arc<Self>, renew: bool) -> Option<Cut> {
        // Read before the log, because the next entry is known only after the stream is bound.
        let attached = self.owner().zip(self.meta());
        let (coverage, next_entry) = {
            let mut log = self.log.lock();
            if self.is_retired() {
                let end = log.cache.end();
                let is_new = !self.removed.load(Ordering::Acquire) && end > log.cache.cut_end();
                return is_new.then(|| self.take(&mut log, end, None));
            }
            if log.cache.cut_end() == log.cache.end() && !renew {
                return None;
            }
            (log.coverage, log.meta_next)
        };
        let (owner, meta) = attached?;
        let mut required = renew || self.needs_checkpoint(&coverage);
        let (deferrals, written_streams) = (coverage.deferrals, self.shared.dirty.lock().len());
        loop {
            // Do not hold the stream's lock here. The partition takes its own lock, which it also holds while
            // it appends to the stream.
            let (end, reply) =
                owner.checkpoint(CheckpointRequest { required, next_entry, deferrals, written_streams });
            let mut log = self.log.lock();
            let nothing_new = end == log.cache.cut_end() && !renew;
            if self.removed.load(Ordering::Acquire) || end < log.cache.cut_end() || nothing_new {
                return None;
            }
            if end == log.cache.cut_end() && log.renewals != Renewals::Allowed {
                log.renewals = Renewals::Suspended { has_skipped: true };
                return None;
            }
            match reply {
                CheckpointReply::Write(checkpoint) => {
                    let checkpoint = CutCheckpoint::new(meta, next_entry, checkpoint);
                    return Some(self.take(&mut log, end, Some(checkpoint)));
                }
                // A trim has begun during the call, and relies on this cut's checkpoint.
                CheckpointReply::Defer { .. } if !required && log.coverage.is_wanted() => required = true,
                CheckpointReply::Defer { idle_limit } => {
                    return Some(Cut { idle_limit: Some(idle_limit), ..self.take(&mut log, end, None) });
                }
            }
        }
    }

    /// Whether the next cut must have a checkpoint, however few batches it has.
    fn needs_checkpoint(&self, coverage: &Coverage) -> bool {
        let access = &self.shared.tier.access;
        let is_replay_trimmed = self.start() > coverage.cut;
        let is_shutting_down = self.shared.signals.closed.load(Ordering::Acquire);
        // A spooled object cannot leave the spool while it has batches that no checkpoint covers.
        let is_spooling = access.outage.is_on() && access.can_park();
        let is_replay_long = || {
            let is_count_due = (coverage.deferrals + 1).is_multiple_of(COUNT_RANGES_EVERY);
            is_count_due && {
                let image = self.shared.context.metadata.image();
                image.ranges(self.data, coverage.cut).nth(MAX_REPLAYED_RANGES).is_some()
            }
        };
        coverage.is_wanted() || is_replay_trimmed || is_shutting_down || is_spooling || is_replay_long()
    }

    /// Cuts at the last durable batch, without a checkpoint: the next leader replays what follows the last checkpoint. `None` without an
    /// attached partition, as another broker may lead it by now.
    pub(crate) fn cut_durable(self: &Arc<Self>) -> Option<Cut> {
        let end = self.committed_end();
        let mut log = self.log.lock();
        let is_new = !self.removed.load(Ordering::Acquire) && end > log.cache.cut_end();
        let is_ours = self.is_retired() || (self.meta().is_some() && self.owner().is_some());
        (is_new && is_ours).then(|| self.take(&mut log, end, None))
    }

    /// Whether the stream has batches that no cut can take yet, because no partition is attached.
    pub(crate) fn is_waiting_for_owner(&self) -> bool {
        let has_owner = self.meta().is_some() && self.owner().is_some();
        let log = self.log.lock();
        !has_owner && !self.is_retired() && log.cache.cut_end() < log.cache.end()
    }

    fn take(self: &Arc<Self>, log: &mut Log, end: u64, checkpoint: Option<CutCheckpoint>) -> Cut {
        let begin = log.cache.cut_end();
        let before = log.coverage;
        debug_assert!(before.committed <= before.cut, "a checkpoint is cut before it is committed");
        debug_assert!(before.cut <= begin, "a checkpoint covers only batches of its own cut or earlier ones");
        log.coverage = match &checkpoint {
            Some(checkpoint) => {
                debug_assert_eq!(checkpoint.entries[0].first, log.meta_next, "the meta stream has no gaps");
                log.meta_next = checkpoint.end_entry();
                Coverage { cut: end, deferrals: 0, ..before }
            }
            None => Coverage { deferred_end: end, deferrals: before.deferrals.saturating_add(1), ..before },
        };
        let batches = log.cache.cut(end);
        let bytes = batches.iter().map(|batch| batch.payload.len() as u64).sum();
        self.shared.gauges.uncut_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Cut { stream: Arc::clone(self), batches, bytes, begin, end, checkpoint, idle_limit: None, before }
    }

    /// Notes the commit of a checkpoint at offset `end`. Returns the result of [`super::StreamOwner::checkpoint_committed`].
    pub(crate) fn checkpoint_committed(&self, end: u64, end_entry: u64) -> Vec<u64> {
        let previous = std::mem::replace(&mut self.log.lock().coverage.committed, end);
        debug_assert!(previous <= end, "checkpoints are committed in the order of their cuts");
        self.owner().map(|owner| owner.checkpoint_committed(end_entry)).unwrap_or_default()
    }

    /// Cancels the stream's last cut.
    pub(crate) fn cancel_cut(&self, cut: &Cut) {
        let mut log = self.log.lock();
        if self.removed.load(Ordering::Acquire) {
            return;
        }
        debug_assert_eq!(log.cache.cut_end(), cut.end, "cuts are cancelled from the newest to the oldest");
        log.cache.cancel_cut(cut.begin);
        if let Some(checkpoint) = &cut.checkpoint {
            log.meta_next = checkpoint.entries[0].first;
        }
        let Coverage { committed, wanted, .. } = log.coverage;
        log.coverage = Coverage { committed, wanted, ..cut.before };
        self.shared.gauges.uncut_bytes.fetch_add(cut.bytes, Ordering::Relaxed);
    }
}
