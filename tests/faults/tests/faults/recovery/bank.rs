//! All nodes are destroyed during exactly-once transfers between accounts. After the restore, the same client processes continue, and
//! every transfer is applied once.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_faults::{measured, rounds, seed};
use aquifer_harness::{Cluster, Output, Script};
use aquifer_services::{Hdfs, or_skip};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::cluster::{LIMIT, Settings, prepare_cluster, settings, signal};
use super::records::{Records, reported_ends};
use super::stores::{on_hdfs, on_minio, start_minio};

const OLD_NODES: [u16; 3] = [1, 2, 3];
const JOURNAL_INTERVAL_MS: u64 = 2_000;
const PASSWORD: &str = "the-password-of-ann";

/// What the clients do while the restored cluster starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clients {
    /// They are paused, so that the ends of their partitions can be compared with the report.
    Paused,
    Running,
}

struct Bank {
    orders: Script,
    tellers: [Script; 2],
}

impl Bank {
    async fn open(bootstrap: &str) -> Option<Self> {
        let mut orders = Script::start("bank.py", &[bootstrap]).await?;
        orders.expect("begins", LIMIT).await;
        let java = Script::start_java("Transfers.java", &[bootstrap])?;
        Some(Self { orders, tellers: [java, Script::start("transfers.py", &[bootstrap]).await?] })
    }

    async fn command(&mut self, command: &str) -> String {
        self.orders.tell(command).await;
        self.orders.expect("done", LIMIT).await
    }

    /// Waits until every client has made progress.
    async fn run(&mut self) {
        for teller in &mut self.tellers {
            teller.tell("run 5").await;
        }
        self.command("run 5").await;
        for teller in &mut self.tellers {
            teller.expect("ran", LIMIT).await;
        }
    }

    fn signal(&self, name: &str) {
        self.tellers.iter().chain([&self.orders]).for_each(|client| signal(name, client.id()));
    }

    /// Checks all orders and transfers, and returns the numbers of executed and of lost orders.
    async fn audit(mut self, report: &Value) -> String {
        let ends: Vec<_> = reported_ends(report, "orders").iter().map(u64::to_string).collect();
        let counts = self.command(&format!("audit {}", ends.join(" "))).await;
        for mut teller in self.tellers {
            teller.tell("stop").await;
            teller.finish(LIMIT).await;
        }
        counts
    }
}

/// Creates a user with an ACL and a quota, and a topic with a config, records and committed offsets.
async fn create_metadata(cluster: &Cluster, records: &mut Records, dir: &Path) {
    let password = dir.join("password");
    fs::write(&password, PASSWORD).expect("the file can be written");
    cluster.client(&format!("user create ann --password-file {}", password.display())).await;
    cluster.client("acl create --principal User:ann --operation describe --topic archive").await;
    cluster.client("quota alter --user ann --set producer_byte_rate=1048576").await;
    cluster.client("topic create archive --partitions 3 --config max.message.bytes=54321").await;
    records.run("write archive old 0 100").await;
    records.run("commit readers archive 40").await;
    assert_eq!(records.run("transact movers archive 30").await, "0");
}

async fn check_metadata(cluster: &Cluster, records: &mut Records, dir: &Path) {
    for (command, expected) in
        [("acl list", "User:ann"), ("quota list", "1048576"), ("config describe topic archive", "54321")]
    {
        let output = cluster.client(&format!("{command} --format json")).await;
        assert!(output.contains(expected), "`aquifer {command}` lacks {expected}: {output}");
    }
    let properties = dir.join("ann.properties");
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=ann";
    fs::write(&properties, format!("{login}\nsasl.password={PASSWORD}\n")).expect("the file can be written");
    let (address, properties) =
        (format!("127.0.0.1:{}", cluster.spec(2).second_port), properties.display().to_string());
    let topics = Output::of("topic list", &["-b", &address, "--command-config", &properties]).await.success();
    assert!(topics.contains("archive") && !topics.contains("ledger"), "the user's ACL allows: {topics}");
    assert_eq!(records.run("read archive").await, "0=old:0..100");
    assert_eq!(records.run("committed readers archive").await, "40");
    assert_eq!(records.run("committed movers archive").await, "30");
    // The group is new, because librdkafka may have discarded the broker that it has cached as the coordinator of the first one.
    assert_eq!(records.run("transact copiers archive 60").await, "1", "the stale producer must abort once");
    assert_eq!(records.run("committed copiers archive").await, "60");
}

/// Runs the dry run and the restore on node 1, and returns the report of the dry run.
async fn restore(cluster: &Cluster, nodes: &[u16]) -> Value {
    let report = cluster.json(1, "restore --dry-run").await;
    assert_eq!((&report["users"], &report["acls"]), (&1.into(), &1.into()), "{report}");
    assert_eq!(report["skipped"], Value::Array(Vec::new()), "the newest point must be usable");
    let brokers = nodes.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    let done =
        cluster.json(1, &format!("restore --point {} --brokers {brokers} --yes", report["point"])).await;
    assert_eq!((&done["point"], &done["partitions"]), (&report["point"], &report["partitions"]));
    report
}

/// Compares the ends of the partitions that the paused clients write to.
async fn check_ends(records: &mut Records, report: &Value) {
    assert_eq!(records.ends("orders").await, reported_ends(report, "orders"));
    let (ends, reported) = (records.ends("ledger").await, reported_ends(report, "ledger"));
    // The coordinator may have ended one open transaction of each teller with a marker.
    let matches = ends.iter().zip(&reported).all(|(end, reported)| (*reported..=reported + 2).contains(end));
    assert!(matches && ends.len() == reported.len(), "the ledger ends at {ends:?}, not at {reported:?}");
}

async fn transfers_survive(name: &str, store: Settings, new_nodes: &[u16], clients: Clients) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let own = settings(&[
        ("store.journal.interval.ms", &JOURNAL_INTERVAL_MS.to_string()),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ]);
    let mut cluster = prepare_cluster(dir.path(), new_nodes, &[store, own].concat());
    cluster.start_nodes(&OLD_NODES).await;
    let Some(mut records) = Records::connect(&cluster).await else { return };
    let Some(mut bank) = Bank::open(&cluster.bootstrap()).await else { return };
    create_metadata(&cluster, &mut records, dir.path()).await;
    bank.run().await;
    cluster.until_restore_point().await;

    let delay_ms = seed() % JOURNAL_INTERVAL_MS;
    sleep(Duration::from_millis(delay_ms)).await;
    cluster.destroy(&OLD_NODES);
    let start = Instant::now();
    let report = restore(&cluster, new_nodes).await;
    bank.command("restored").await;
    if clients == Clients::Paused {
        bank.signal("-STOP");
    }
    cluster.start_nodes(new_nodes).await;
    let ready = start.elapsed();
    assert_eq!(reported_ends(&report, "archive"), [100; 3]);
    assert_eq!(records.ends("archive").await, [100; 3]);
    if clients == Clients::Paused {
        check_ends(&mut records, &report).await;
        bank.signal("-CONT");
    }

    bank.run().await;
    let continued = start.elapsed();
    check_metadata(&cluster, &mut records, dir.path()).await;
    let counts = bank.audit(&report).await.replace(' ', " orders were executed once, and ");
    cluster.until_voters(&OLD_NODES).await;
    cluster.until_healthy().await;
    cluster.run(2, "store verify --checksums").await.success();
    measured(&format!(
        "restore from {name}, {delay_ms} ms after a restore point: {} nodes were ready after {ready:.1?}, and all clients \
         had continued after {continued:.1?}; {counts} were lost",
        new_nodes.len()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_survive_the_loss_of_all_nodes_on_minio() {
    let Some(minio) = start_minio().await else { return };
    for round in 0..rounds(1, 20) {
        let store = on_minio("store", &minio, &format!("bank-{round}"));
        transfers_survive("MinIO", store, &OLD_NODES, Clients::Paused).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_survive_the_loss_of_all_nodes_on_hdfs() {
    let Some(hdfs) = or_skip(Hdfs::start(1).await) else { return };
    for round in 0..rounds(1, 20) {
        let store = on_hdfs("store", &hdfs, &format!("bank-{round}"));
        // The old ids remain, because librdkafka hangs if the id of its group coordinator leaves the cluster.
        transfers_survive("HDFS", store, &[1, 2, 3, 4], Clients::Running).await;
    }
}
