//! Topics are restored from every kept point, while Java and librdkafka transfer amounts between them and nodes are killed.

use aquifer_faults::{Scale, measured};
use aquifer_harness::{Cluster, Script, until};
use aquifer_services::Hdfs;
use serde_json::Value;

use super::cluster::{LIMIT, Settings, settings, start_cluster};
use super::stores::{on_hdfs, on_minio, start_minio};

const NODES: [u16; 3] = [1, 2, 3];
/// A cluster runs at most 8 restores at a time.
const CONCURRENT_RESTORES: usize = 6;

/// The producers of `scripts/accounts.py`. The first one also audits.
struct Accounts([Script; 2]);

impl Accounts {
    async fn open(cluster: &Cluster) -> Self {
        let mut librdkafka = Script::start("accounts.py", &[&cluster.bootstrap()]).await;
        librdkafka.expect("begins", LIMIT).await;
        Self([librdkafka, Script::start_java("Accounts.java", &[&cluster.bootstrap()])])
    }

    /// Returns the answers of both producers.
    async fn command(&mut self, command: &str) -> Vec<String> {
        let mut answers = Vec::new();
        for producer in &mut self.0 {
            producer.tell(command).await;
        }
        for producer in &mut self.0 {
            answers.push(producer.expect("done", LIMIT).await);
        }
        answers
    }

    /// Checks the copies of a restore. Returns the number of their transfers, and how many of these follow the point.
    async fn audit(&mut self, report: &Value) -> (u64, u64) {
        let topics = report["topics"].as_array().expect("a list").iter();
        let partitions = topics.flat_map(|topic| topic["partitions"].as_array().expect("a list"));
        let ends: Vec<_> = partitions.map(|partition| partition["end_offset"].to_string()).collect();
        self.0[0].tell(&format!("audit -{} {}", report["point"], ends.join(" "))).await;
        let answer = self.0[0].expect("done", LIMIT).await;
        let (all, later) = answer.split_once(' ').expect("two numbers");
        (all.parse().expect("a number"), later.parse().expect("a number"))
    }
}

/// The points that are kept, and that are newer than `after`.
async fn points(cluster: &Cluster, after: u64) -> Vec<u64> {
    let report = cluster.json(1, "store points").await;
    let ids = report["points"].as_array().expect("a list").iter().filter_map(|point| point["id"].as_u64());
    ids.filter(|id| *id > after).collect()
}

/// Restores both topics from each of these points, and kills a node meanwhile. Returns the reports.
async fn restore(cluster: &mut Cluster, points: &[u64], victim: u16) -> Vec<Value> {
    let mut reports = Vec::new();
    for point in points {
        let line =
            format!("topic restore debits credits --point {point} --as debits-{point},credits-{point}");
        reports.push(cluster.json(1, &format!("{line} --no-wait")).await);
    }
    cluster.kill(&[victim]);
    cluster.start_nodes(&[victim]).await;
    let are_done = async || {
        let restores = cluster.json(1, "topic restores").await;
        let states = || restores.as_array().expect("a list").iter().map(|restore| &restore["state"]);
        assert!(states().all(|state| state != "failed"), "{restores}");
        states().all(|state| state == "done").then_some(())
    };
    until("the restores are done", are_done).await;
    reports
}

async fn sums_hold_in_every_point(name: &str, store: Settings) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let own = settings(&[("store.journal.interval.ms", "1000"), ("store.journal.keep.ms", "86400000")]);
    let mut cluster = start_cluster(dir.path(), &NODES, &[store, own].concat()).await;
    let mut accounts = Accounts::open(&cluster).await;
    accounts.command("run").await;
    cluster.until_restore_point().await;
    let earlier = points(&cluster, 0).await.pop().expect("there is a point");
    let count = Scale::chosen().of(2, 10) as usize * CONCURRENT_RESTORES;
    let enough = async || Some(points(&cluster, earlier).await).filter(|points| points.len() >= count);
    let points = until("enough points are kept", enough).await;

    let mut reports = Vec::new();
    for (points, victim) in points[..count].chunks(CONCURRENT_RESTORES).zip([2, 3].into_iter().cycle()) {
        reports.extend(restore(&mut cluster, points, victim).await);
    }
    let last = reports.pop().expect("there are restores");
    accounts.command(&format!("run -{}", last["point"])).await;
    let commits = accounts.command("stop").await;
    let commits: u64 = commits.iter().map(|count| count.parse::<u64>().expect("a number")).sum();

    let mut restored = 1;
    for report in &reports {
        let (transfers, later) = accounts.audit(report).await;
        assert!(transfers >= restored && later == 0, "{transfers} transfers follow {restored}: {report}");
        restored = transfers;
    }
    let (transfers, later) = accounts.audit(&last).await;
    assert_eq!(
        later, commits,
        "the copies must have every transfer that the running producers have committed"
    );
    assert!(transfers - later >= restored);
    cluster.until_healthy().await;
    cluster.run(2, "store verify --checksums").await.success();
    measured(&format!("the sums hold in {count} points on {name}, with up to {restored} transfers"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, Kafka Streams and librdkafka"]
async fn sums_hold_in_every_restored_point_on_minio() {
    let minio = start_minio().await;
    sums_hold_in_every_point("MinIO", on_minio("store", &minio, "accounts")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS, Kafka Streams and librdkafka"]
async fn sums_hold_in_every_restored_point_on_hdfs() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    sums_hold_in_every_point("HDFS", on_hdfs("store", &hdfs, "accounts")).await;
}
