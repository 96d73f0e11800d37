//! Checkpoints keep the log short: the live state is rewritten at the tail, and the log start then advances
//! to the beginning of that copy.
//!
//! See `docs/design/decisions/` for the reasons. A checkpoint is written in slices between requests. Each key
//! is written with its current value, and later changes follow it in the log, so a replay from the first
//! slice restores the current state.

use std::{future::pending, pin::Pin, sync::Arc, time::Duration};

use aquifer_partition::{DeleteError, Partition};
use tracing::{info, warn};

use super::{
    log::{BATCH_BYTES, Entry, Log},
    state::{Position, State},
};
use crate::Shard;

/// A log below this size needs no checkpoint.
const MIN_BYTES: usize = 1024 * 1024;
/// The log may grow to this multiple of the live state before a checkpoint, so that records are rarely
/// rewritten.
const BYTES_PER_LIVE: usize = 4;

/// The interval between checks whether the checkpoint is offloaded.
const OFFLOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Trim = Pin<Box<dyn Future<Output = Result<i64, DeleteError>> + Send>>;

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// Slices are being written. The next slice starts at `position`.
    Writing { start: Start, position: Position },
    /// The whole state is written. The log start advances once the checkpoint is offloaded.
    Trimming { start: Start, trim: Trim },
}

/// The future log start.
#[derive(Clone, Copy)]
struct Start {
    offset: i64,
    /// [`Log::bytes`] at that offset.
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Checkpoint {
    step: Step,
    /// See [`Now::checkpoint`](crate::Now::checkpoint).
    turns: u64,
    /// [`Log::bytes`] at the log start.
    start_bytes: usize,
    /// The value of [`Log::bytes`] at which to check again.
    next_look: usize,
}

impl Checkpoint {
    pub(super) fn is_writing(&self) -> bool {
        matches!(self.step, Step::Writing { .. })
    }

    pub(super) fn turns(&self) -> u64 {
        self.turns
    }

    /// Starts a checkpoint if one is due. Cheap when there is nothing to do.
    pub(super) fn next<S: Shard>(&mut self, log: &Log<S::Response>, state: &State<S>) {
        if !matches!(self.step, Step::Idle) || log.bytes() < self.next_look {
            return;
        }
        let bytes = log.bytes() - self.start_bytes;
        let live = state.live_bytes();
        let enough = live.saturating_mul(BYTES_PER_LIVE).max(MIN_BYTES);
        if bytes <= enough {
            // Check again halfway to the threshold, because the live state may shrink meanwhile.
            self.next_look = log.bytes() + (enough - bytes).div_ceil(2).max(MIN_BYTES / 8);
            return;
        }
        info!(partition = %log.name(), bytes, live, "writing a checkpoint of the coordinator state");
        // Keep the records of open transactions, because their markers may come after this checkpoint.
        let offset = log.partition().last_stable_offset();
        let start = Start { offset, bytes: log.bytes() };
        self.step = Step::Writing { start, position: Position::START };
        self.turns += 1;
    }

    pub(super) fn write_slice<S: Shard>(
        &mut self,
        state: &State<S>,
        log: &mut Log<S::Response>,
        now_ms: i64,
    ) {
        let Step::Writing { start, position } = &mut self.step else { return };
        let (records, next) = state.slice(position, BATCH_BYTES);
        if let Err(error) = log.append(Entry::Records(&records), now_ms) {
            warn!(partition = %log.name(), "could not write a checkpoint of the coordinator state: {error}");
            self.next_look = log.bytes() + MIN_BYTES;
            self.step = Step::Idle;
            self.turns += 1;
            return;
        }
        match next {
            Some(next) => *position = next,
            None => {
                let trim = Box::pin(trim(Arc::clone(log.partition()), start.offset));
                self.step = Step::Trimming { start: *start, trim };
                self.turns += 1;
            }
        }
    }

    /// Resolves when the log start has advanced. Stays pending if no trim is in progress.
    pub(super) async fn trimmed(&mut self) {
        let Step::Trimming { start, trim } = &mut self.step else { return pending().await };
        match trim.await {
            Ok(log_start_offset) => {
                info!(log_start_offset, "deleted the coordinator records before the checkpoint");
                self.start_bytes = start.bytes;
            }
            Err(error) => {
                warn!("could not delete the coordinator records before the checkpoint, will retry: {error}");
                self.next_look = start.bytes + MIN_BYTES;
            }
        }
        self.step = Step::Idle;
    }
}

/// Advances the log start to `start_offset` once the current log is offloaded. If the old objects were
/// deleted earlier, abandoning the WAL would lose the only copy of the live state.
async fn trim(partition: Arc<Partition>, start_offset: i64) -> Result<i64, DeleteError> {
    let end_offset = partition.log_end_offset();
    while partition.offloaded_end_offset() < end_offset {
        tokio::time::sleep(OFFLOAD_CHECK_INTERVAL).await;
    }
    partition.raise_log_start(start_offset).await
}
