//! Decides which uploads contain a checkpoint, and supplies it to the stream.

use std::time::Duration;

use aquifer_image::Level;
use aquifer_stream::{CheckpointReply, CheckpointRequest, NewCheckpoint, StreamOwner};
use bytes::Bytes;

use crate::aborted::Attachments;
use crate::partition::{Partition, kafka_offset, stream_offset};

/// A checkpoint is deferred until the batches since the previous one are this many times larger. A merge may copy the checkpoint once.
const RECORD_BYTES_PER_CHECKPOINT_BYTE: u64 = 20;
/// A checkpoint of at most this size is never deferred. It is about as large as the block header and index entry of any uploaded range, and
/// cheaper than excerpts and a replay.
const SMALL_BYTES: u64 = 128;
/// An idle partition writes its deferred checkpoint after one second per byte, within these limits.
const MIN_IDLE: Duration = Duration::from_secs(600);
const MAX_IDLE: Duration = Duration::from_secs(86_400);

/// The sizes that the decision depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget {
    /// The bytes of the batches after the last checkpoint.
    pub(crate) uncovered_bytes: u64,
    /// The size of the state when it was last encoded.
    state_bytes: u64,
    /// The size of the chunks that this encoding wrote again. New chunks do not count, because any checkpoint would write them once.
    rewritten_bytes: u64,
}

impl Budget {
    /// The reply that defers the checkpoint. `None` if the checkpoint is worth its size.
    fn deferral(&self) -> Option<CheckpointReply> {
        let bytes = self.state_bytes + self.rewritten_bytes;
        let is_due = bytes <= SMALL_BYTES || bytes * RECORD_BYTES_PER_CHECKPOINT_BYTE <= self.uncovered_bytes;
        (!is_due).then(|| CheckpointReply::Defer {
            idle_limit: Duration::from_secs(bytes).clamp(MIN_IDLE, MAX_IDLE),
        })
    }
}

impl StreamOwner for Partition {
    fn checkpoint(&self, request: CheckpointRequest) -> (u64, CheckpointReply) {
        let has_level = self.lead_of().image().level() >= Level::SCALE;
        // Earlier releases read neither compact checkpoints nor attachments, and expect a checkpoint in every upload.
        let may_defer = has_level && !request.required;
        let mut state = self.state();
        let (end, budget) = (stream_offset(state.end()), state.budget);
        if let Some(deferral) = budget.deferral().filter(|_| may_defer) {
            return (end, deferral);
        }
        let is_compact = has_level || state.aborted().has_attachments();
        let Attachments { payloads, rewritten_bytes, oldest_entry } =
            if is_compact { state.aborted_mut().attach(request.next_entry) } else { Attachments::default() };
        let checkpoint = state.checkpoint();
        drop(state);

        let encoded = if is_compact { checkpoint.encode_compact() } else { checkpoint.encode() };
        // The state may have grown since it was last encoded.
        let measured = Budget { state_bytes: encoded.len() as u64, rewritten_bytes, ..budget };
        let deferral = measured.deferral().filter(|_| may_defer);
        let covered_bytes = if deferral.is_some() { 0 } else { budget.uncovered_bytes };
        let mut state = self.state();
        state.budget = Budget { uncovered_bytes: state.budget.uncovered_bytes - covered_bytes, ..measured };
        let checkpoint = NewCheckpoint { attachments: payloads, state: encoded, oldest_entry };
        (end, deferral.unwrap_or(CheckpointReply::Write(checkpoint)))
    }

    fn checkpoint_committed(&self, end_entry: u64) -> Vec<u64> {
        let mut state = self.state();
        let state_bytes = state.budget.state_bytes;
        state.aborted_mut().committed(end_entry, state_bytes)
    }

    fn attachment_loaded(&self, entry: u64, payload: Bytes) {
        self.state().aborted_mut().rewrite(entry, &payload);
    }

    fn high_watermark_advanced(&self, end: u64) {
        self.watchers().committed(kafka_offset(end));
        self.shared.compaction_schedule.appended(self);
    }
}
