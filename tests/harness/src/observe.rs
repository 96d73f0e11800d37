//! Waits for conditions, and reads the memory use of processes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Node;

/// Many conditions start a process or render all metrics, so faster polling would take CPU time from the nodes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The limit for one step of an operator's procedure.
pub(crate) const STEP_LIMIT: Duration = Duration::from_secs(180);

/// Polls a condition until it returns a value.
///
/// # Panics
/// If that takes too long.
pub async fn until<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(start.elapsed() < STEP_LIMIT, "not within {STEP_LIMIT:?}: {what}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a metric without labels meets a condition, and returns its value.
///
/// # Panics
/// If that takes longer than `limit`.
pub async fn until_metric(node: &Node, name: &str, limit: Duration, wanted: impl Fn(u64) -> bool) -> u64 {
    let start = Instant::now();
    loop {
        match node.metric(name).await {
            Some(value) if wanted(value) => return value,
            value => assert!(start.elapsed() < limit, "{name} is {value:?} after {limit:?}:\n{}", node.log()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The current and the peak resident memory of a process, in MiB.
///
/// # Panics
/// If it does not run.
#[must_use]
pub fn memory_mib(process: u32) -> (u64, u64) {
    let status = fs::read_to_string(Path::new("/proc").join(process.to_string()).join("status"));
    let status = status.expect("the process runs");
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kib.expect("the kernel tells it") / 1024
    };
    (field("VmRSS:"), field("VmHWM:"))
}
