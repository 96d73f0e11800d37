//! Enables transparent huge pages only under load. They speed up a busy node, but double the memory use of an idle one.

use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::time::sleep;

use crate::process_use::resident_bytes;

/// More memory than an idle node with ten thousand partitions uses.
const BUSY_BYTES: u64 = 96 << 20;
/// Short, because memory that is allocated before the switch stays in small pages, including frequently reused buffers.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Restricts this process to small pages, either until it is busy or permanently.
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

    /// Keeps small pages until the process uses [`BUSY_BYTES`], and returns to them while objects are spooled. Spooling allocates
    /// and frees buffers of all sizes, which would take twice the memory in huge pages.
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
    loop {
        while is_spooling() || resident_bytes().is_some_and(|bytes| bytes < BUSY_BYTES) {
            sleep(CHECK_INTERVAL).await;
        }
        disable_transparent_huge_pages(false)?;
        while !is_spooling() {
            sleep(CHECK_INTERVAL).await;
        }
        disable_transparent_huge_pages(true)?;
    }
}
