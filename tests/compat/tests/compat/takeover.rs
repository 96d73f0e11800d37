//! When nodes die, or hang and resume, other nodes take over within seconds. No acknowledged record is lost
//! or duplicated.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use aquifer_compat::{QuickstartCluster, Script, aquifer, run_script};

const LIMIT: Duration = Duration::from_secs(180);
const PARTITIONS: usize = 6;
const NODES: u16 = 3;

/// The number of kills and restarts. `AQUIFER_COMPAT_KILLS` overrides it.
fn rounds() -> u16 {
    std::env::var("AQUIFER_COMPAT_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(4)
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn the_partitions_of_a_killed_node_fail_over_and_nothing_acknowledged_is_lost() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start(dir.path(), NODES).await;
    let bootstrap = cluster.bootstrap();
    let mut script = Script::start("moves.py", &[&bootstrap, "events", &PARTITIONS.to_string()]).await;
    script.expect("going", LIMIT).await;
    for round in 0..rounds() {
        let node = round % NODES + 1;
        let hangs = round % 4 == 3;
        let command = if hangs {
            cluster.freeze(node);
            cluster.command(node)
        } else {
            cluster.kill(node)
        };
        script.tell("more").await;
        script.expect("more", LIMIT).await;
        if hangs {
            // If the node leads no partition, the clients continue before it is fenced.
            cluster.until_fenced(node % NODES + 1, node).await;
            // The node is a zombie: any record that it acknowledges from now on would be lost.
            cluster.thaw(node);
            cluster.until_ended(node).await;
        }
        cluster.start_again(node, &command).await;
    }
    script.tell("enough").await;
    script.finish(LIMIT).await;
    cluster.stop().await;
}

/// In each round, only the node's metadata and the store survive.
#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_killed_node_without_a_durable_disk_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start_with(dir.path(), NODES, &["wal.mode=object"]).await;
    let bootstrap = cluster.bootstrap();
    let mut script = Script::start("moves.py", &[&bootstrap, "events", &PARTITIONS.to_string()]).await;
    script.expect("going", LIMIT).await;
    for round in 0..rounds() {
        let node = round % NODES + 1;
        let command = cluster.kill(node);
        script.tell("more").await;
        script.expect("more", LIMIT).await;
        fs::remove_dir_all(cluster.directory(node).join("wal")).expect("removed");
        cluster.start_again(node, &command).await;
    }
    script.tell("enough").await;
    script.finish(LIMIT).await;
    cluster.stop().await;
}

/// Runs `aquifer recover` on node `asked` for node `about`.
async fn recover(cluster: &QuickstartCluster, asked: u16, about: u16, accept_loss: bool) -> Output {
    let mut command = Command::new(aquifer());
    command.args(["recover", &about.to_string(), "--socket"]);
    command.arg(cluster.directory(asked).join("metadata/admin.sock"));
    command.args(accept_loss.then_some("--accept-loss"));
    tokio::process::Command::from(command).output().await.expect("the binary runs")
}

/// Repeats the command until its output contains `word`.
async fn until_output_contains(cluster: &QuickstartCluster, asked: u16, about: u16, word: &str) -> String {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let output = recover(cluster, asked, about, false).await;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if said.contains(word) {
            assert_eq!(output.status.code(), Some(3), "something is waited for: {said}");
            return said;
        }
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(tokio::time::Instant::now() < deadline, "{said}{error}{}", cluster.logged("aquifer: "));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until the store has the objects of all takeovers, which are first written to the spools.
async fn until_uploaded(cluster: &QuickstartCluster) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let (code, said) = cluster.admin_command(1, &["store", "verify", "--format", "json"]).await;
        if code == 0 && said.contains(r#""spooled_objects":0"#) {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "{said}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Kills all three nodes, and starts two of them without their disks.
async fn lose_two_disks(cluster: &mut QuickstartCluster) -> Command {
    let [one, two, three] = [1, 2, 3].map(|node| cluster.kill(node));
    for (node, command) in [(1, one), (3, three)] {
        fs::remove_dir_all(cluster.directory(node).join("wal")).expect("removed");
        cluster.launch(node, &command);
    }
    two
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_takeover_waits_for_the_last_copy_until_it_returns_or_the_loss_is_accepted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start(dir.path(), NODES).await;
    cluster.until_copies(3).await;
    let bootstrap = cluster.bootstrap();
    let fill = ["write", &bootstrap, "kept", "3000", "100"];
    run_script("fill.py", &fill, "written", LIMIT).await;
    let two = lose_two_disks(&mut cluster).await;
    let said =
        until_output_contains(&cluster, 1, 2, "0 intact copies responded, but recovery requires 1").await;
    assert!(said.contains("aquifer recover 2 --accept-loss"), "{said}");
    for accept_loss in [false, true] {
        let output = recover(&cluster, 1, 9, accept_loss).await;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("there is no broker 9 in this cluster (brokers: 1, 2, 3)"), "{said}");
    }
    cluster.start_again(2, &two).await;
    for node in [1, 3] {
        cluster.until_ready(node).await;
    }
    let read = run_script("fill.py", &["read", &bootstrap, "kept", "0"], "read", LIMIT).await;
    assert_eq!(read, ["read 3000"], "the third node has copies of all of it");

    // If node 2 had not registered by the time of the recovery, only the other two have spool replicas.
    until_uploaded(&cluster).await;
    let _gone = lose_two_disks(&mut cluster).await;
    // Each starting node recovers its own segments. Either of them can accept the loss of the third node's
    // segments.
    for (asked, about) in [(1, 1), (3, 3), (1, 2)] {
        until_output_contains(&cluster, asked, about, "intact copies responded").await;
        let output = recover(&cluster, asked, about, true).await;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success() && said.contains("discarded data of node"), "{said}");
    }
    for node in [1, 3] {
        cluster.until_ready(node).await;
    }
    run_script("fill.py", &["write", &bootstrap, "later", "500", "100"], "written", LIMIT).await;
    let read = run_script("fill.py", &["read", &bootstrap, "kept", "0"], "read", LIMIT).await;
    assert_eq!(read, ["read 3000"], "the accepted loss does not include uploaded records");
    cluster.stop().await;
}
