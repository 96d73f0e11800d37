//! Data that earlier releases stored opens without loss.
//!
//! `stored/RELEASE/` has a small node and a small cluster, killed while they had records that were not in the store yet, and what a client must
//! find in them. The data of a release are made with its own binary:
//! `AQUIFER_BIN=… AQUIFER_STORED_BY=RELEASE cargo test -p aquifer-compat stored::`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_compat::archive::{pack, release_to_store, releases, unpack};
use aquifer_compat::{Node, QuickstartCluster, Target, run_script};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(180);
const NODES: u16 = 3;
const SMALL: [(&str, &str); 2] = [("wal.size", "64MiB"), ("wal.unoffloaded.max.bytes", "16MiB")];
/// The options in the form that a cluster accepts.
const SMALL_CLUSTER: [&str; 4] = [
    "wal.size=64MiB",
    "wal.mirror.size=64MiB",
    "wal.unoffloaded.max.bytes=16MiB",
    "offsets.topic.num.partitions=5",
];

/// Keeps the files of a dead node or cluster, and what is in them.
fn keep(release: &str, name: &str, dir: &Path, found: &Value) {
    let place = releases().join(release);
    pack(dir, &place.join(format!("{name}.tar.gz")));
    let text = serde_json::to_string_pretty(found).expect("it is JSON");
    fs::write(place.join(format!("{name}.json")), text + "\n").expect("written");
}

/// All releases whose data are here, with their archive of that name and what must be in it.
fn kept(name: &str) -> Vec<(String, PathBuf, Value)> {
    let mut all = Vec::new();
    for release in fs::read_dir(releases()).expect("the stored data are here") {
        let release = release.expect("readable").path();
        let text = fs::read(release.join(format!("{name}.json"))).expect("each release has it");
        let expected = serde_json::from_slice(&text).expect("it is JSON");
        let called = release.file_name().expect("a name").to_string_lossy().into_owned();
        all.push((called, release.join(format!("{name}.tar.gz")), expected));
    }
    assert!(!all.is_empty(), "no release has stored anything");
    all
}

/// What a client sees; `None` if no client is installed.
async fn seen(bootstrap: &str) -> Option<Value> {
    let said = run_script("stored.py", &["read", bootstrap], "found", LIMIT).await?;
    let text = said[0].strip_prefix("found ").expect("that is how it begins");
    Some(serde_json::from_str(text).expect("it is JSON"))
}

async fn write(action: &str, bootstrap: &str) -> Option<()> {
    run_script("stored.py", &[action, bootstrap], "filled", LIMIT).await.map(drop)
}

/// Every line that is not as it must be.
fn compare(release: &str, when: &str, found: &Value, expected: &Value) {
    let (found, expected) = (found.as_object().expect("a map"), expected.as_object().expect("a map"));
    let wrong = expected.iter().filter(|(name, value)| found.get(*name) != Some(value));
    let wrong: Vec<_> =
        wrong.map(|(name, value)| format!("{name}: {:?}, not {value}", found.get(name))).collect();
    assert!(wrong.is_empty(), "stored by {release}, {when}:\n  {}", wrong.join("\n  "));
}

/// Each partition continues at its previous end offset.
fn grown(release: &str, found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("a map") {
        if let Some(end) = value["end"].as_u64() {
            assert!(
                found[name]["end"].as_u64() > Some(end),
                "stored by {release}: {name} takes no more records"
            );
        }
    }
}

#[tokio::test]
async fn a_node_that_an_earlier_release_left_goes_on() {
    if Target::chosen().skip_if_kafka() {
        return;
    }
    if let Some(release) = release_to_store() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut node = Node::start(dir.path(), &SMALL).await;
        write("fill", &node.bootstrap()).await.expect("a client is installed");
        node.stop().await;
        node.start_again().await;
        write("more", &node.bootstrap()).await.expect("a client is installed");
        let found = seen(&node.bootstrap()).await.expect("a client is installed");
        node.kill();
        return keep(&release, "node", dir.path(), &found);
    }
    for (release, archive, expected) in kept("node") {
        let dir = tempfile::tempdir().expect("a temporary directory");
        unpack(&archive, dir.path());
        let mut node = Node::start(dir.path(), &SMALL).await;
        let Some(found) = seen(&node.bootstrap()).await else { return };
        compare(&release, "at the first start", &found, &expected);
        node.stop().await;
        node.start_again().await;
        compare(
            &release,
            "at the second start",
            &seen(&node.bootstrap()).await.expect("as before"),
            &expected,
        );
        write("more", &node.bootstrap()).await;
        grown(&release, &seen(&node.bootstrap()).await.expect("as before"), &expected);
        node.stop().await;
    }
}

#[tokio::test]
async fn a_cluster_that_an_earlier_release_left_goes_on() {
    if Target::chosen().skip_if_kafka() {
        return;
    }
    if let Some(release) = release_to_store() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = QuickstartCluster::start_with(dir.path(), NODES, &SMALL_CLUSTER).await;
        cluster.until_copies(NODES).await;
        write("fill", &cluster.bootstrap()).await.expect("a client is installed");
        write("more", &cluster.bootstrap()).await.expect("a client is installed");
        let found = seen(&cluster.bootstrap()).await.expect("a client is installed");
        for node in 1..=NODES {
            cluster.kill(node);
        }
        return keep(&release, "cluster", &dir.path().join("cluster"), &found);
    }
    for (release, archive, expected) in kept("cluster") {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let place = dir.path().join("cluster");
        fs::create_dir(&place).expect("a directory");
        unpack(&archive, &place);
        let cluster = QuickstartCluster::start_with(dir.path(), NODES, &SMALL_CLUSTER).await;
        let Some(found) = seen(&cluster.bootstrap()).await else { return };
        compare(&release, "at the first start", &found, &expected);
        write("more", &cluster.bootstrap()).await;
        grown(&release, &seen(&cluster.bootstrap()).await.expect("as before"), &expected);
        cluster.stop().await;
    }
}
