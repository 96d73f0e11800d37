//! Trades memory for speed only under load.
//!
//! A busy node uses transparent huge pages, and keeps the memory that it frees, because a fresh page costs several times as much CPU time
//! as copying its bytes. An idle node does neither. With huge pages, the kernel's `khugepaged` would refill every page of which the
//! allocator has released only a part, and the node would slowly return to its peak memory use.

mod allocator;

use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::time::{Instant, sleep};

use crate::process_use::{cpu_seconds, resident_bytes};

/// More memory than an idle node with ten thousand partitions uses.
const BUSY_BYTES: u64 = 96 << 20;
/// More CPU time than an idle node uses.
const BUSY_CORES: f64 = 0.1;
/// Short, because memory that is allocated before the switch stays in small pages, including frequently reused buffers.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The allocator's own default.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the memory use of this process small, either while it is not busy or permanently.
#[derive(Debug)]
pub struct MemoryPolicy {
    /// False if huge pages were already disabled, as with `MIMALLOC_ALLOW_THP=0`.
    may_use_huge_pages: bool,
    follows_load: bool,
}

impl MemoryPolicy {
    /// Disables huge pages for new memory. Existing huge pages remain.
    pub fn begin() -> Self {
        let allowed = transparent_huge_pages_are_disabled().is_ok_and(|disabled| !disabled);
        let may_use_huge_pages = allowed && disable_transparent_huge_pages(true).is_ok();
        Self { may_use_huge_pages, follows_load: false }
    }

    /// Lets the policy follow the load later, unless memory is scarce. Call it before the runtime starts its threads.
    pub fn unless_scarce(self, is_scarce: bool) -> Self {
        if !is_scarce {
            allocator::keep_freed_memory();
        }
        Self { follows_load: !is_scarce, ..self }
    }

    /// Saves memory until the process uses [`BUSY_BYTES`], and again while it is idle or objects are spooled.
    /// Spooling allocates and frees buffers of all sizes, which would take twice the memory in huge pages.
    pub(crate) fn follow_load(self, streams: Option<Streams>, tasks: &TaskGroup) {
        if !self.follows_load {
            return;
        }
        let stopping = tasks.stopping().clone();
        tasks.spawn("memory policy", OnEnd::Continue, async move {
            stopping.run_until_cancelled(self.follow(streams)).await.unwrap_or(Ok(()))
        });
    }

    async fn follow(self, streams: Option<Streams>) -> rustix::io::Result<()> {
        let is_spooling = || {
            let waits =
                |streams: &Streams| streams.spool_status().is_some_and(|status| status.waiting_objects > 0);
            streams.as_ref().is_some_and(|streams| streams.outage().is_some() || waits(streams))
        };
        let (mut activity, mut was_busy, mut next_release) = (Activity::default(), false, Instant::now());
        loop {
            let is_busy = cpu_seconds().is_none_or(|seconds| activity.is_busy(seconds))
                && !is_spooling()
                && (was_busy || resident_bytes().is_none_or(|bytes| bytes >= BUSY_BYTES));
            if is_busy != was_busy && self.may_use_huge_pages {
                disable_transparent_huge_pages(!is_busy)?;
            }
            if !is_busy && Instant::now() >= next_release {
                allocator::release_freed_memory();
                next_release = Instant::now() + RELEASE_INTERVAL;
            }
            was_busy = is_busy;
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// The CPU use of the process in about the last second.
#[derive(Default)]
struct Activity {
    cpu_seconds: f64,
    cores: f64,
}

impl Activity {
    /// Takes the total CPU time once per [`CHECK_INTERVAL`].
    fn is_busy(&mut self, cpu_seconds: f64) -> bool {
        self.cores = self.cores * (1.0 - CHECK_INTERVAL.as_secs_f64()) + cpu_seconds - self.cpu_seconds;
        self.cpu_seconds = cpu_seconds;
        self.cores >= BUSY_CORES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_busy_soon_after_a_load_begins_and_idle_soon_after_it_ends() {
        let (mut activity, mut total) = (Activity::default(), 0.0);
        let mut after = |checks: usize, cores: f64| {
            (0..checks).fold(false, |_, _| {
                total += cores * CHECK_INTERVAL.as_secs_f64();
                activity.is_busy(total)
            })
        };
        assert_eq!(
            [after(100, 0.03), after(1, 1.0), after(100, 1.0), after(30, 0.03)],
            [false, true, true, false]
        );
    }
}
