//! Health conditions reach all their readers, and clear when their cause is gone.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use aquifer_harness::{Cluster, ClusterBuilder, LIMIT, Role, until};

const CONTROLLER: u16 = 9;

async fn start(dir: &Path) -> Cluster {
    let url = format!("file://{}", dir.join("store").display());
    let mut builder = ClusterBuilder::new(dir).settings(&[
        ("store.url", &url),
        ("store.offload.interval.ms", "500"),
        ("store.journal.interval.ms", "1000"),
        ("broker.session.timeout.ms", "6000"),
    ]);
    builder.add(CONTROLLER, Role::Controller);
    for id in 1..=3 {
        builder.add(id, Role::Broker);
    }
    let mut cluster = builder.build();
    cluster.node_mut(CONTROLLER).launch();
    cluster.start_nodes(&[1, 2, 3]).await;
    cluster.until_mirrored().await;
    cluster.client("topic create events --partitions 3").await;
    cluster.until_healthy().await;
    cluster
}

/// Whether `aquifer node conditions` on the controller's host reports a condition of a node.
async fn is_listed(cluster: &Cluster, condition: &str, node: u16) -> bool {
    let report = cluster.run(CONTROLLER, "node conditions --format json").await.json(3);
    let mut conditions = report["conditions"].as_array().expect("a list").iter();
    conditions.any(|it| it["condition"] == condition && it["node"] == node)
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_suspect_disk_is_reported_everywhere_and_can_be_replaced() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = start(dir.path()).await;
    for (id, name) in [(CONTROLLER, "metadata/damaged"), (2, "wal/damaged")] {
        let damaged = cluster.node(id).dir().join(name);
        fs::create_dir(&damaged).expect("created");
        fs::write(damaged.join("report.txt"), "a flipped bit\n").expect("written");
        let status = cluster.until_condition("disk-suspect", Some(id)).await;
        assert!(status["well"] == false && status["attention"].to_string().contains(name), "{status}");
        assert!(is_listed(&cluster, "disk-suspect", id).await);
        let metrics = cluster.node(id).metrics().await.expect("the node responds");
        assert!(metrics.contains(r#"aquifer_condition{condition="disk-suspect",severity="warning"} 1"#));
        let page = cluster.node(1).get("/console/", LIMIT).await.expect("the console responds").body;
        assert!(page.contains("a flipped bit") && page.contains("#a-suspect-disk"), "{page}");
        cluster.until_safe(2, LIMIT).await;
        fs::remove_dir_all(damaged).expect("removed");
        cluster.until_healthy().await;
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn reduced_copies_and_a_slow_start_are_reported_until_they_end() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = start(dir.path()).await;
    let [store, elsewhere, records] = ["store", "elsewhere", "records"].map(|name| dir.path().join(name));
    cluster.stop(3).await;
    cluster.until_condition("node-down", Some(3)).await;
    let verdict = cluster.run(CONTROLLER, "node safe-to-stop 1 --format json").await.json(3);
    assert!(verdict["reasons"].to_string().contains("node 2: the WAL has only 2 of 3 copies"), "{verdict}");

    fs::rename(&store, &elsewhere).expect("moved");
    fs::write(&records, "record\n").expect("written");
    cluster.client(&format!("produce events {}", records.display())).await;
    cluster.until_condition("wal-copies-reduced", Some(1)).await;
    cluster.until_condition("spool-copies-reduced", None).await;
    cluster.until_condition("restore-point-overdue", None).await;
    fs::rename(&elsewhere, &store).expect("moved back");

    // Broker 3 waits for a controller that never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("bound").to_string();
    cluster.configure(&[("controller.quorum.bootstrap.servers".to_owned(), address)]);
    cluster.node_mut(3).launch();
    let status = cluster.until_condition("node-starting", Some(3)).await;
    assert!(!status["conditions"].to_string().contains("node-down"), "{status}");
    cluster.configure(&[]);

    // Brokers 1 and 2 have the only copies of each other's WAL.
    cluster.kill(&[1, 2, 3]);
    cluster.node_mut(3).launch();
    until("a blocked takeover", async || is_listed(&cluster, "takeover-blocked", 1).await.then_some(()))
        .await;
    cluster.start_nodes(&[1, 2]).await;
    cluster.until_healthy().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_broker_replaces_a_spool_directory_that_cannot_be_opened() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = start(dir.path()).await;
    cluster.stop(3).await;
    let spool = cluster.node(3).dir().join("wal/spool");
    fs::remove_dir_all(&spool).expect("removed");
    fs::write(&spool, "no directory").expect("written");
    cluster.start_nodes(&[3]).await;
    cluster.until_condition("disk-suspect", Some(3)).await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_drain_that_blocks_writes_is_reported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = start(dir.path()).await;
    cluster.client("topic create strict --partitions 3 --config min.insync.replicas=3").await;
    cluster.client("topic alter strict --replication-factor 3").await;
    cluster.run(CONTROLLER, "node drain 3").await.success();
    cluster.until_condition("below-min-insync-replicas", Some(1)).await;
    cluster.run(CONTROLLER, "node resume 3").await.success();
    cluster.until_healthy().await;
}
