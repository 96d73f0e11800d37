//! Decides which uploads contain a checkpoint, and supplies it to the stream.

use std::time::Duration;

use aquifer_image::Level;
use aquifer_stream::{CheckpointReply, CheckpointRequest, NewCheckpoint, StreamOwner};
use bytes::Bytes;

use crate::aborted::Attachments;
use crate::partition::{Partition, kafka_offset, stream_offset};

/// A checkpoint is deferred until the batches since the previous one are this many times larger. Merges may copy the checkpoint again.
const RATIO: u64 = 64;
/// The ratio if a replay is expensive, because it reads records instead of header blocks, or because the batches are small.
const EXPENSIVE_REPLAY_RATIO: u64 = 20;
const SMALL_BATCH_BYTES: u64 = 1 << 10;
/// What the object format adds to a checkpoint: a block header and an index entry.
const OVERHEAD_BYTES: u64 = 168;
/// A checkpoint of at most this size is cheaper than a replay, so it is deferred only on a crowded broker.
const SMALL_BYTES: u64 = 128;
/// A broker that writes more streams is *crowded*: a checkpoint for each range would double the large number of ranges that it commits.
const CROWDED_STREAMS: usize = 64;
/// A crowded broker defers each checkpoint until it covers this many ranges, or this many batches.
const CROWDED_RANGES: u32 = 16;
const CROWDED_BATCHES: u64 = 64;
/// An idle partition writes its deferred checkpoint after one second per byte, within these limits.
const MIN_IDLE: Duration = Duration::from_secs(600);
const MAX_IDLE: Duration = Duration::from_secs(86_400);

/// The sizes that the decision depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget {
    /// The bytes of the batches after the last checkpoint.
    pub(crate) uncovered_bytes: u64,
    /// The number of these batches.
    pub(crate) uncovered_batches: u64,
    /// The size of the state when it was last encoded.
    state_bytes: u64,
    /// The size of the chunks that this encoding wrote again. New chunks do not count, because any checkpoint would write them once.
    rewritten_bytes: u64,
}

impl Budget {
    /// The reply that defers the checkpoint. `None` if the checkpoint is worth its size.
    fn deferral(&self, request: CheckpointRequest, level: Level) -> Option<CheckpointReply> {
        // Earlier releases expect a checkpoint in every upload.
        if request.required || level < Level::SCALE {
            return None;
        }
        let (bytes, has_headers) = (self.state_bytes + self.rewritten_bytes, level >= Level::THROUGHPUT);
        let due_bytes =
            match has_headers && self.uncovered_bytes >= self.uncovered_batches * SMALL_BATCH_BYTES {
                true => (bytes + OVERHEAD_BYTES) * RATIO,
                false => bytes * EXPENSIVE_REPLAY_RATIO,
            };
        let is_outweighed = self.uncovered_bytes >= due_bytes;
        let is_due = if has_headers && request.written_streams > CROWDED_STREAMS {
            is_outweighed
                && (request.deferrals >= CROWDED_RANGES - 1 || self.uncovered_batches >= CROWDED_BATCHES)
        } else {
            is_outweighed || bytes <= SMALL_BYTES
        };
        (!is_due).then(|| CheckpointReply::Defer {
            idle_limit: Duration::from_secs(bytes).clamp(MIN_IDLE, MAX_IDLE),
        })
    }
}

impl StreamOwner for Partition {
    fn checkpoint(&self, request: CheckpointRequest) -> (u64, CheckpointReply) {
        let level = self.lead_of().image().level();
        let mut state = self.state();
        let (end, budget) = (stream_offset(state.end()), state.budget);
        if let Some(deferral) = budget.deferral(request, level) {
            return (end, deferral);
        }
        // Earlier releases read neither compact checkpoints nor attachments.
        let is_compact = level >= Level::SCALE || state.aborted().has_attachments();
        let Attachments { payloads, rewritten_bytes, oldest_entry } =
            if is_compact { state.aborted_mut().attach(request.next_entry) } else { Attachments::default() };
        let checkpoint = state.checkpoint();
        drop(state);

        let encoded = if is_compact { checkpoint.encode_compact() } else { checkpoint.encode() };
        // The state may have grown since it was last encoded.
        let measured = Budget { state_bytes: encoded.len() as u64, rewritten_bytes, ..budget };
        let deferral = measured.deferral(request, level);
        let covered = if deferral.is_some() { Budget::default() } else { budget };
        let mut state = self.state();
        state.budget = Budget {
            uncovered_bytes: state.budget.uncovered_bytes - covered.uncovered_bytes,
            uncovered_batches: state.budget.uncovered_batches - covered.uncovered_batches,
            ..measured
        };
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of uploads, each with `batches` of `batch_bytes`, that share one checkpoint.
    fn uploads(
        level: Level,
        written_streams: usize,
        state_bytes: u64,
        batches: u64,
        batch_bytes: u64,
    ) -> u32 {
        let is_due = |uploads: &u32| {
            let uncovered_batches = u64::from(*uploads) * batches;
            let uncovered_bytes = uncovered_batches * batch_bytes;
            let request =
                CheckpointRequest { required: false, next_entry: 0, deferrals: uploads - 1, written_streams };
            Budget { uncovered_bytes, uncovered_batches, state_bytes, rewritten_bytes: 0 }
                .deferral(request, level)
                .is_none()
        };
        (1..1_000).find(is_due).unwrap()
    }

    #[test]
    fn checkpoints_are_rare_where_a_replay_is_cheap() {
        assert_eq!(uploads(Level::THROUGHPUT, 2_000, 60, 1, 16_000), 16);
        assert_eq!(uploads(Level::THROUGHPUT, 2_000, 22_500, 1, 16_000), 91);
        assert_eq!(uploads(Level::THROUGHPUT, 2_000, 60, 80, 200), 1);
        assert_eq!(uploads(Level::THROUGHPUT, 10, 60, 1, 4_000), 1);
        assert_eq!(uploads(Level::RECOVERY, 2_000, 60, 1, 16_000), 1);
        assert_eq!(uploads(Level::RECOVERY, 2_000, 22_500, 1, 16_000), 29);
        assert_eq!(uploads(Level::SPOOL, 2_000, 22_500, 1, 16_000), 1);
    }
}
