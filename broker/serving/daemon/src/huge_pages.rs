//! Huge pages: a gain under load, and half of the memory of a node at rest.

use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::time::sleep;

use crate::process_use::resident_bytes;

/// More than a node at rest holds with ten thousand partitions.
const BUSY_BYTES: u64 = 96 << 20;
/// What is in small pages by then stays there, buffers that are used again and again among it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The kernel gives this process small pages only: until it is busy, or for good.
#[derive(Debug)]
pub struct SmallPages {
    /// Who has disabled huge ones for good, as `MIMALLOC_ALLOW_THP=0` does, gets none; nor does who has little memory.
    for_now: bool,
}

impl SmallPages {
    /// From now on: what is in huge pages already stays there.
    pub fn begin() -> Self {
        let allowed = transparent_huge_pages_are_disabled().is_ok_and(|disabled| !disabled);
        Self { for_now: allowed && disable_transparent_huge_pages(true).is_ok() }
    }

    /// For good if memory is `scarce`: the kernel would fill pages again that the allocator gave back in part.
    pub fn stay_if(self, scarce: bool) -> Self {
        Self { for_now: self.for_now && !scarce }
    }

    /// Until the process holds [`BUSY_BYTES`], and again while anything waits for the store in a spool. Buffers of all sizes come and go
    /// then, and in huge pages they would take twice their memory.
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
