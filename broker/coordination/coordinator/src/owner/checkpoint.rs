//! Keeping the log short: the live state is written anew at the tail, then the log start moves before it.
//!
//! See `docs/design/decisions/` for why. It goes slice by slice between requests: a key is written as it is at that
//! moment, and what changes later is in the log behind it, so replay from the first slice gives the present state.

use std::{future::pending, pin::Pin, sync::Arc, time::Duration};

use aquifer_partition::{DeleteError, Partition};
use tracing::{info, warn};

use super::{
    log::{BATCH_BYTES, Entry, Log},
    state::{Position, State},
};
use crate::Shard;

/// A log of so few bytes is left alone.
const MIN_BYTES: usize = 1024 * 1024;
/// Otherwise this many bytes per live one are let grow, so that each record is rewritten seldom.
const BYTES_PER_LIVE: usize = 4;

/// How often it is looked whether the object store has the live state.
const LOOK_FOR_OFFLOAD_EVERY: Duration = Duration::from_secs(1);

type Trim = Pin<Box<dyn Future<Output = Result<i64, DeleteError>> + Send>>;

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// Slices are being written; `position` is the next one's.
    Writing { start: Start, position: Position },
    /// All is written; the log start moves once the object store has it.
    Trimming { start: Start, trim: Trim },
}

/// Where the log will begin.
#[derive(Clone, Copy)]
struct Start {
    offset: i64,
    /// [`Log::bytes`] there.
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Checkpoint {
    step: Step,
    /// See [`Now::checkpoint`](crate::Now::checkpoint).
    turns: u64,
    /// [`Log::bytes`] at the log start.
    start_bytes: usize,
    /// [`Log::bytes`] at which to look again.
    next_look: usize,
}

impl Checkpoint {
    pub(super) fn is_writing(&self) -> bool {
        matches!(self.step, Step::Writing { .. })
    }

    pub(super) fn turns(&self) -> u64 {
        self.turns
    }

    /// Begins if it is time. Cheap when there is nothing to do.
    pub(super) fn next<S: Shard>(&mut self, log: &Log<S::Response>, state: &State<S>) {
        if !matches!(self.step, Step::Idle) || log.bytes() < self.next_look {
            return;
        }
        let bytes = log.bytes() - self.start_bytes;
        let live = state.live_bytes();
        let enough = live.saturating_mul(BYTES_PER_LIVE).max(MIN_BYTES);
        if bytes <= enough {
            // Half of what is missing: the live state may become smaller meanwhile.
            self.next_look = log.bytes() + (enough - bytes).div_ceil(2).max(MIN_BYTES / 8);
            return;
        }
        info!(partition = %log.name(), bytes, live, "writing a checkpoint of the coordinator state");
        // What an open transaction has written counts from its end on, which may come later than this.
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

    /// Resolves when the log start has moved; waits forever while nothing moves it.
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

/// Moves the log start to `start_offset` once the object store has all that is in the log now. Before that a WAL that is given up
/// would take the live state with it, and the old objects would be gone.
async fn trim(partition: Arc<Partition>, start_offset: i64) -> Result<i64, DeleteError> {
    let end_offset = partition.log_end_offset();
    while partition.offloaded_end_offset() < end_offset {
        tokio::time::sleep(LOOK_FOR_OFFLOAD_EVERY).await;
    }
    partition.raise_log_start(start_offset).await
}
