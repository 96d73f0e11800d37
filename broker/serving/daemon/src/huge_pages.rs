//! Enables transparent huge pages only under load. They speed up a busy node, but double the memory use of an idle one.
//!
//! While they are enabled, the kernel's `khugepaged` refills every huge page of which the allocator has released only a part. An idle
//! node would thus slowly return to its peak memory use.

use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::time::sleep;

use crate::process_use::{cpu_seconds, resident_bytes};

/// More memory than an idle node with ten thousand partitions uses.
const BUSY_BYTES: u64 = 96 << 20;
/// More CPU time than an idle node uses.
const BUSY_CORES: f64 = 0.1;
/// Short, because memory that is allocated before the switch stays in small pages, including frequently reused buffers.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Restricts this process to small pages, either while it is not busy or permanently.
#[derive(Debug)]
pub struct SmallPages {
    /// Whether huge pages may be enabled later. False if memory is scarce, or if they were already disabled, as with
    /// `MIMALLOC_ALLOW_THP=0`.
    for_now: bool,
}

impl SmallPages {
    /// Disables huge pages for new memory. Existing huge pages remain.
    pub fn begin() -> Self {
        let allowed = transparent_huge_pages_are_disabled().is_ok_and(|disabled| !disabled);
        Self { for_now: allowed && disable_transparent_huge_pages(true).is_ok() }
    }

    /// Keeps small pages permanently if memory is `scarce`, because the kernel would refill huge pages that the allocator has
    /// partly released.
    pub fn stay_if(self, scarce: bool) -> Self {
        Self { for_now: self.for_now && !scarce }
    }

    /// Keeps small pages until the process uses [`BUSY_BYTES`], and returns to them while it is idle or objects are spooled.
    /// Spooling allocates and frees buffers of all sizes, which would take twice the memory in huge pages.
    pub(crate) fn until_busy(self, streams: Option<Streams>, tasks: &TaskGroup) {
        if !self.for_now {
            return;
        }
        let stopping = tasks.stopping().clone();
        tasks.spawn("huge pages", OnEnd::Continue, async move {
            stopping.run_until_cancelled(follow(streams)).await.unwrap_or(Ok(()))
        });
    }
}

async fn follow(streams: Option<Streams>) -> rustix::io::Result<()> {
    let is_spooling = || {
        let waits =
            |streams: &Streams| streams.spool_status().is_some_and(|status| status.waiting_objects > 0);
        streams.as_ref().is_some_and(|streams| streams.outage().is_some() || waits(streams))
    };
    let (mut activity, mut is_enabled) = (Activity::default(), false);
    loop {
        let is_wanted = cpu_seconds().is_none_or(|seconds| activity.is_busy(seconds))
            && !is_spooling()
            && (is_enabled || resident_bytes().is_none_or(|bytes| bytes >= BUSY_BYTES));
        if is_wanted != is_enabled {
            disable_transparent_huge_pages(!is_wanted)?;
            is_enabled = is_wanted;
        }
        sleep(CHECK_INTERVAL).await;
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
