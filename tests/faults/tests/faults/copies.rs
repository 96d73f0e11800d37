//! Records are copied from topic to topic while nodes of a cluster die, leave and hang: the copy has each of them once, and a group
//! that reads it meanwhile sees nothing else.

use std::process::Stdio;
use std::time::Duration;

use aquifer_harness::{QuickstartCluster, Script, java_program, run_script};
use aquifer_services::evidence;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(240);
const NODES: u16 = 3;
/// Records that come with each fault.
const ROUND: u32 = 1_500;
const ROUNDS: u32 = 4;

/// Waits until this many records are copied and committed.
async fn copied(lines: &mut Lines<BufReader<ChildStdout>>, records: u32) {
    let reached = async {
        while let Some(line) = lines.next_line().await.expect("it can be read") {
            let copied = line.strip_prefix("copied ").and_then(|copied| copied.parse::<u32>().ok());
            if copied.is_some_and(|copied| copied >= records) {
                return;
            }
        }
        panic!("the copy ended before it had {records} records");
    };
    timeout(LIMIT, reached).await.expect("the copy goes on");
}

/// Writes the records of a round.
async fn fill(bootstrap: &str, round: u32) {
    let (first, records) = ((round * ROUND).to_string(), ((round + 1) * ROUND).to_string());
    let arguments = ["more", bootstrap, "source", "copy", &records, &first];
    run_script("copied.py", &arguments, "done", LIMIT).await;
}

async fn ask(cluster: &QuickstartCluster, words: &[&str]) {
    let (code, said) = cluster.node_command(3, words).await;
    assert_eq!(code, 0, "{words:?}: {said}");
}

#[tokio::test]
#[ignore = "needs the Java client and librdkafka"]
async fn a_copy_has_each_record_once_though_nodes_are_killed_drained_and_frozen() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let words = java_program("Copy.java");
    let mut cluster = QuickstartCluster::start(dir.path(), NODES).await;
    cluster.until_copies(NODES).await;
    let (bootstrap, first, all) = (cluster.bootstrap(), ROUND.to_string(), (ROUNDS * ROUND).to_string());
    run_script("copied.py", &["fill", &bootstrap, "source", "copy", &first], "done", LIMIT).await;
    let mut copy = Command::new(&words[0])
        .args(&words[1..])
        .args([&bootstrap, "source", "copy", &all])
        .stdout(Stdio::piped())
        .stderr(evidence::create("Copy.java.stderr"))
        .kill_on_drop(true)
        .spawn()
        .expect("java starts");
    let mut lines = BufReader::new(copy.stdout.take().expect("it is piped")).lines();

    let readers = Script::start("readers.py", &[&bootstrap, "copy", "3", &all]).await;

    // Fail each node once while records are in flight, so that every coordinator and leader is affected.
    copied(&mut lines, ROUND / 3).await;
    let killed = cluster.kill(3);
    copied(&mut lines, ROUND).await;
    cluster.start_again(3, &killed).await;

    tokio::join!(fill(&bootstrap, 1), async {
        copied(&mut lines, ROUND + 1).await;
        ask(&cluster, &["drain", "2"]).await;
    });
    copied(&mut lines, 2 * ROUND).await;
    ask(&cluster, &["resume", "2"]).await;

    let frozen = cluster.command(1);
    tokio::join!(fill(&bootstrap, 2), async {
        copied(&mut lines, 2 * ROUND + 1).await;
        cluster.freeze(1);
        cluster.until_fenced(3, 1).await;
    });
    copied(&mut lines, 3 * ROUND).await;
    // Other nodes have taken over its transactions, so the node exits when it resumes.
    cluster.thaw(1);
    cluster.until_ended(1).await;
    cluster.start_again(1, &frozen).await;

    tokio::join!(fill(&bootstrap, 3), copied(&mut lines, ROUNDS * ROUND));
    assert!(timeout(LIMIT, copy.wait()).await.expect("the copy ends").expect("it ended").success());
    readers.finish(LIMIT).await;
    let check = ["check", &bootstrap, "source", "copy", &all];
    run_script("copied.py", &check, "done", LIMIT).await;
    cluster.stop().await;
}
