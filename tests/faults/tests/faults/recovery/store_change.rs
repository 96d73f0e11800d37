//! A cluster moves from S3 to HDFS and back under load, while nodes are killed. Every record is read without the old store.

use std::path::Path;

use aquifer_faults::{Kept, Load, Scale, measured, rounds};
use aquifer_harness::{Cluster, until};
use aquifer_services::Hdfs;
use serde_json::Value;
use tokio::time::Instant;

use super::clients::{Bank, until_random_moment};
use super::cluster::{Settings, settings, start_cluster};
use super::stores::{on_hdfs, on_minio, start_minio};

const NODES: [u16; 3] = [1, 2, 3];
/// How many seconds the copy would take at its first rate.
const SLOW_COPY_S: u64 = 20;

/// The options of a cluster with these stores.
fn with_stores(stores: &[Settings]) -> Settings {
    let own = settings(&[
        ("store.journal.interval.ms", "2000"),
        // Merged objects are large enough to be sealed, so that later merges do not do the work of the copy.
        ("store.merge.object.bytes", "2MiB"),
        ("store.seal.min.ranges", "2"),
        ("store.merge.min.uploads", "8"),
        ("store.merge.interval.ms", "1000"),
        ("cache.log.bytes", "1MiB"),
        ("cache.block.bytes", "8MiB"),
        ("cache.disk.bytes", "0"),
    ]);
    [stores.concat(), own].concat()
}

struct Run<'a> {
    dir: &'a Path,
    cluster: Cluster,
    /// One for each change. Only the last one produces.
    loads: Vec<Load>,
}

impl Run<'_> {
    async fn start_load(&mut self) {
        let topic = format!("change-{}", self.loads.len());
        let options = ["partitions=6", "size=4000", "burst=3", "pace_ms=30"];
        self.loads.push(Load::start(self.dir, &self.cluster.bootstrap(), &topic, &options).await);
    }

    async fn produce(&mut self) {
        let load = self.loads.last_mut().expect("a load runs");
        load.run_everywhere(Scale::chosen().of(20, 200)).await;
    }

    async fn crash(&mut self, id: u16) {
        until_random_moment().await;
        self.cluster.kill(&[id]);
        self.produce().await;
        self.cluster.start_nodes(&[id]).await;
    }

    async fn reconfigure(&mut self, stores: &[Settings]) {
        self.cluster.configure(&with_stores(stores));
        for id in NODES {
            self.cluster.restart(id).await;
        }
    }

    async fn switch(&mut self, command: &str, scheme: &str) {
        let status = self.cluster.json(2, command).await;
        assert!(status["current"].as_str().is_some_and(|url| url.starts_with(scheme)), "{status}");
        self.produce().await;
    }

    /// Starts a slow copy, kills a node in the middle of it, and lets it finish at a higher rate.
    async fn copy(&mut self, victim: u16) -> Value {
        self.cluster.run(1, "store detach --yes").await.failure();
        let progress = async || self.cluster.json(1, "store status").await["copy"].clone();
        let rate = progress().await["bytes"].as_u64().expect("there is something to copy") / SLOW_COPY_S;
        self.cluster.json(1, &format!("store copy --rate {rate} --no-wait")).await;
        let has_begun = |copy: &Value| copy["copied_objects"] != 0 || copy["is_complete"] == true;
        let copy = until("the copy begins", async || Some(progress().await).filter(has_begun)).await;
        assert_eq!(copy["is_complete"], false, "the copy must keep to its rate: {copy}");
        self.crash(victim).await;
        self.cluster.run(victim, "store copy --rate 100MiB").await.success();
        let copy = self.cluster.json(victim, "store status").await["copy"].clone();
        assert_eq!(copy["is_complete"], true, "{copy}");
        copy
    }

    /// Moves the cluster from the store `old` to its configured second store, and detaches `old`.
    async fn change(&mut self, old: &str, new: &str, victim: u16) {
        self.loads.last_mut().expect("a load runs").run_everywhere(200).await;
        let start = Instant::now();
        let status = self.cluster.json(1, "store add").await;
        assert_eq!(status["is_attached"], true, "{status}");
        self.switch("store switch", new).await;
        if self.loads.len() % 2 == 1 {
            self.switch("store switch --back", old).await;
            self.switch("store switch", new).await;
        }
        let copy = self.copy(victim).await;
        let report = self.cluster.json(3, "store verify --checksums").await;
        assert_eq!(report["uncopied_objects"], 0, "{report}");
        let status = self.cluster.json(3, "store detach --yes").await;
        assert_eq!(status["is_attached"], false, "{status}");
        let (objects, bytes) = (&copy["objects"], &copy["bytes"]);
        measured(&format!(
            "change from {old} to {new}: {objects} objects of {bytes} bytes in {:.1?}",
            start.elapsed()
        ));
    }

    /// Continues with `store` alone. The restarts empty the caches, so the records of all changes are read from that store.
    async fn check_with_only(&mut self, store: Settings, victim: u16) {
        self.crash(victim).await;
        self.loads.last_mut().expect("a load runs").stop().await;
        self.reconfigure(&[store]).await;
        for load in &self.loads {
            assert_eq!(load.check(self.dir, Kept::All).await.failed(), 0, "no produce request may fail");
        }
        self.cluster.until_restore_point().await;
        self.cluster.run(1, "store verify --checksums").await.success();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, HDFS, Kafka Streams and librdkafka"]
async fn the_store_changes_from_s3_to_hdfs_and_back() {
    let mut minio = start_minio().await;
    let mut hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let first = with_stores(&[on_minio("store", &minio, "change-0")]);
    let cluster = start_cluster(dir.path(), &NODES, &first).await;
    let mut run = Run { dir: dir.path(), cluster, loads: Vec::new() };

    for round in 0..rounds(1, 3) {
        let (folder, next) = (format!("change-{round}"), format!("change-{}", round + 1));
        let victim = |offset: usize| NODES[(round as usize + offset) % 3];
        run.start_load().await;
        run.reconfigure(&[on_minio("store", &minio, &folder), on_hdfs("store.secondary", &hdfs, &folder)])
            .await;
        // A cluster has only one bank.
        let mut bank = if round == 0 { Some(Bank::open(&run.cluster).await) } else { None };
        if let Some(bank) = &mut bank {
            bank.run().await;
        }
        run.change("s3", "hdfs", victim(0)).await;
        minio.kill();
        if let Some(bank) = bank {
            bank.audit().await;
        }
        run.check_with_only(on_hdfs("store", &hdfs, &folder), victim(1)).await;

        minio.restart().await.expect("MinIO starts again");
        run.start_load().await;
        run.reconfigure(&[on_hdfs("store", &hdfs, &folder), on_minio("store.secondary", &minio, &next)])
            .await;
        run.change("hdfs", "s3", victim(2)).await;
        hdfs.kill_namenode();
        run.check_with_only(on_minio("store", &minio, &next), victim(0)).await;

        if round + 1 < rounds(1, 3) {
            hdfs.start_namenode().expect("the NameNode starts again");
            hdfs.ready().await.expect("HDFS is ready again");
        }
    }
}
