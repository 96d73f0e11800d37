//! Tests of the resource use of idle partitions.

use std::process::Command;

use crate::batches::{batch, produce};
use crate::machine::Machine;

const PARTITIONS: usize = 10_000;
const LIMIT_BYTES: usize = 8 * 1024;
/// Set in the process that measures.
const ALONE: &str = "AQUIFER_TEST_ALONE";

/// Other tests allocate and free memory in this process, so the test runs itself in a second process.
#[tokio::test]
async fn ten_thousand_idle_partitions_cost_at_most_eight_kilobytes_each() {
    if std::env::var_os(ALONE).is_some() {
        return measure().await;
    }
    let done = Command::new(std::env::current_exe().unwrap())
        .arg("ten_thousand_idle_partitions_cost_at_most_eight_kilobytes_each")
        .env(ALONE, "1")
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && output.contains("1 passed"), "{output}");
}

async fn measure() {
    let machine = Machine::new(60).await;
    let node = machine.start().await;
    // Warm up, so that one-time allocations are not counted.
    let warm = node.create("warm", 1, &[]).await;
    produce(&warm, batch(&["a"])).await.unwrap();
    let before = resident_bytes();
    let partition = node.create("idle", PARTITIONS, &[]).await;
    node.wait_open().await;
    assert_eq!(node.partitions.open().len(), PARTITIONS + 1);
    let each = resident_bytes().saturating_sub(before) / PARTITIONS;
    assert!(each <= LIMIT_BYTES, "{each} bytes");
    produce(&partition, batch(&["a"])).await.unwrap();
}

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).unwrap();
    kib.parse::<usize>().unwrap() * 1024
}
