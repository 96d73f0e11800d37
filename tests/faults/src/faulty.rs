use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_harness::{Node, until_metric};
use aquifer_services::{Artifact, Fault, Proxy, or_skip};
use tokio::time::{Instant, sleep};

/// Much is offloaded, in small objects, and nothing but the store keeps it then.
pub const OFFLOADING: [(&str, &str); 7] = [
    ("store.offload.bytes", "2MiB"),
    ("store.offload.interval.ms", "300"),
    ("store.delete.delay.ms", "0"),
    ("wal.unoffloaded.max.bytes", "16MiB"),
    ("wal.retain.after.offload.ms", "0"),
    ("cache.log.bytes", "1MiB"),
    ("cache.block.bytes", "8MiB"),
];

/// Nothing is parked: while the store is away the WAL fills, and then producers wait.
pub const NO_SPOOL: (&str, &str) = ("wal.spool.size", "0");

/// The spool's metrics are at most so old.
const SPOOL_METRICS_AGE: Duration = Duration::from_secs(1);

/// How often something that shall come is looked for.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The store behind the proxy is away, until the proxy is healed.
pub fn away(proxy: &Proxy) {
    proxy.inject_one_of(1, "", "", Fault::LoseRequest);
}

/// Waits until nothing waits for the store any more, in the WAL or in a spool; how long that took.
///
/// # Panics
/// If it does not come so far within `limit`.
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

/// Has the node believe that so many hours more have passed, from its next start on; `None`, and a note that the test
/// was skipped, if libfaketime is not installed. `hours` may be written anew while the node runs: see [`Self::set`].
#[derive(Debug)]
pub struct FalseClock(PathBuf);

impl FalseClock {
    /// Puts a clock of its own under a node.
    pub fn under(node: &mut Node) -> Option<Self> {
        let library = or_skip(Artifact::Faketime.find())?;
        let clock = Self(node.dir().join("clock"));
        clock.set(0);
        node.set_environment("LD_PRELOAD", &library.display().to_string());
        node.set_environment("FAKETIME_TIMESTAMP_FILE", &clock.0.display().to_string());
        // Looked at for each call: a jump is a jump.
        node.set_environment("FAKETIME_NO_CACHE", "1");
        node.set_environment("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        Some(clock)
    }

    /// Sets the clock so many hours ahead of the real one.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn set(&self, hours: i64) {
        let new = self.0.with_extension("new");
        let written = fs::write(&new, format!("{hours:+}h\n")).and_then(|()| fs::rename(&new, &self.0));
        written.expect("the clock's file can be written");
    }
}
