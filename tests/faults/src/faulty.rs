use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_harness::{Node, until_metric};
use aquifer_services::{Artifact, Fault, Proxy};
use tokio::time::{Instant, sleep};

/// Settings for frequent offloads of small objects, after which only the store has the records.
pub const OFFLOADING: [(&str, &str); 8] = [
    ("store.offload.bytes", "2MiB"),
    ("store.offload.interval.ms", "300"),
    ("store.delete.delay.ms", "0"),
    ("wal.unoffloaded.max.bytes", "16MiB"),
    ("wal.retain.after.offload.ms", "0"),
    ("cache.log.bytes", "1MiB"),
    ("cache.block.bytes", "8MiB"),
    ("cache.disk.bytes", "0"),
];

/// Disables the spool, so that a store outage fills the WAL and then blocks producers.
pub const NO_SPOOL: (&str, &str) = ("wal.spool.size", "0");

/// The maximum age of the spool's metrics.
const SPOOL_METRICS_AGE: Duration = Duration::from_secs(1);

/// The polling interval.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Makes the store unavailable until the proxy is healed.
pub fn make_store_unavailable(proxy: &Proxy) {
    proxy.inject_one_of(1, "", "", Fault::LoseRequest);
}

/// Waits until the WAL and the spool have nothing left to upload, and returns the elapsed time.
///
/// # Panics
/// If that takes longer than `limit`.
pub async fn settled(node: &Node, limit: Duration) -> Duration {
    const PARKED: &str = "aquifer_spool_waiting_objects";
    let start = Instant::now();
    until_metric(node, "aquifer_wal_unoffloaded_bytes", limit, |bytes| bytes == 0).await;
    let offloaded = start.elapsed();
    // What has just left the WAL may have gone to the spool.
    sleep(SPOOL_METRICS_AGE).await;
    if node.metric(PARKED).await == Some(0) {
        return offloaded;
    }
    until_metric(node, PARKED, limit.saturating_sub(offloaded), |objects| objects == 0).await;
    start.elapsed()
}

/// Shifts a node's wall clock with libfaketime. [`Self::set`] changes the offset while the node runs.
#[derive(Debug)]
pub struct FalseClock(PathBuf);

impl FalseClock {
    /// Gives a node a fake clock from its next start.
    pub fn under(node: &mut Node) -> Self {
        let library = Artifact::Faketime.path();
        let clock = Self(node.dir().join("clock"));
        clock.set(0);
        node.set_environment("LD_PRELOAD", &library.display().to_string());
        node.set_environment("FAKETIME_TIMESTAMP_FILE", &clock.0.display().to_string());
        // Read the offset on every call, so that a jump takes effect immediately.
        node.set_environment("FAKETIME_NO_CACHE", "1");
        node.set_environment("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        clock
    }

    /// Sets the clock `hours` ahead of the real one.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn set(&self, hours: i64) {
        let new = self.0.with_extension("new");
        let written = fs::write(&new, format!("{hours:+}h\n")).and_then(|()| fs::rename(&new, &self.0));
        written.expect("the clock's file can be written");
    }
}
