//! Records pass through merging, sealing, compaction and retention while nodes are killed and partitions move. No retained record is
//! lost, and no object leaks.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_faults::{Scale, measured, rounds, settled, stored_metadata};
use aquifer_harness::{Cluster, ClusterBuilder, Node, Script, until_metric};
use aquifer_image::{Image, ObjectState};
use aquifer_services::{Artifact, Hdfs, Minio};
use aquifer_types::ObjectId;
use tokio::time::{Instant, sleep};

const LIMIT: Duration = Duration::from_secs(180);
const BUCKET: &str = "aquifer";
/// Brokers release sealed ranges, and delete unreferenced objects, every 10 s.
const SWEEP_INTERVAL: Duration = Duration::from_secs(11);
/// The number of records that each partition receives while a node is down.
const RECORDS: u32 = 30;
/// A killed broker can leave its uploads and the outputs of one merge uncommitted. They are deleted only after an hour.
const UNCOMMITTED_PER_KILL: usize = 12;

/// With these limits, an object of 512 KiB is not merged again, and its ranges are sealed. Most uploads must be smaller, even on a
/// slow store.
const SETTINGS: [(&str, &str); 15] = [
    ("store.offload.bytes", "1MiB"),
    ("store.offload.interval.ms", "250"),
    ("store.merge.object.bytes", "4MiB"),
    ("store.merge.min.uploads", "4"),
    ("store.merge.age.ms", "1000"),
    ("store.merge.interval.ms", "200"),
    ("store.seal.min.ranges", "2"),
    ("store.delete.delay.ms", "0"),
    ("log.retention.check.interval.ms", "500"),
    ("log.cleaner.backoff.ms", "1000"),
    ("auto.create.topics.enable", "false"),
    ("wal.retain.after.offload.ms", "0"),
    ("wal.unoffloaded.max.bytes", "32MiB"),
    ("cache.log.bytes", "1MiB"),
    ("cache.block.bytes", "8MiB"),
];

enum Store {
    Minio(Minio),
    Hdfs(Box<Hdfs>),
}

impl Store {
    /// The ids of the stored objects.
    async fn objects(&self) -> BTreeSet<ObjectId> {
        let keys = match self {
            Self::Minio(minio) => minio.keys(BUCKET),
            Self::Hdfs(hdfs) => hdfs.files("/aquifer/tiers").await.expect("the NameNode responds"),
        };
        let id = |key: &String| {
            let id = key.rsplit('/').next().and_then(|name| name.parse().ok());
            ObjectId(id.unwrap_or_else(|| panic!("{key} is not the key of an object")))
        };
        keys.iter().filter(|key| key.contains("tiers/data/")).map(id).collect()
    }
}

/// Totals of counters over all nodes and all of their starts.
#[derive(Debug, Default)]
struct Work {
    merged: u64,
    sealed: u64,
    deleted: u64,
    compacted: u64,
}

struct Run {
    cluster: Cluster,
    store: Store,
    clients: Script,
    /// The work of the processes that have ended.
    work: Work,
    kills: usize,
}

impl Run {
    /// Has `tiers.py` execute a command, and returns its result.
    async fn command(&mut self, command: &str) -> String {
        self.clients.tell(command).await;
        self.clients.expect("done", LIMIT).await
    }

    /// Adds the counters of a node that is about to end.
    async fn collect(&mut self, id: u16) {
        let counter = async |name| until_metric(self.cluster.node(id), name, LIMIT, |_| true).await;
        assert_eq!(counter("aquifer_objects_damaged_total").await, 0, "{}", self.cluster.node(id).log());
        self.work.merged += counter("aquifer_ranges_merged_total").await;
        self.work.sealed += counter("aquifer_ranges_sealed_total").await;
        self.work.deleted += counter("aquifer_objects_deleted_total").await;
        self.work.compacted += counter("aquifer_compaction_removed_records_total").await;
    }

    /// Produces until the cluster has both merged and sealed more ranges.
    async fn produce(&mut self) {
        let start = Instant::now();
        for name in ["aquifer_ranges_merged_total", "aquifer_ranges_sealed_total"] {
            let before = self.cluster.sum(name).await;
            while self.cluster.sum(name).await == before {
                assert!(start.elapsed() < LIMIT, "{name} stays at {before}:\n{}", self.cluster.node(1).log());
                self.command(&format!("run {}", RECORDS / 2)).await;
            }
        }
    }

    /// Moves one partition of each topic to a node. The choice varies, so the partitions of one object get different leaders.
    async fn move_partitions(&self, id: u16, round: usize) {
        let mut reassign =
            Script::start_with(Artifact::Clients, "reassign.py", &[&self.cluster.bootstrap()]).await;
        reassign
            .tell(&format!("kept,trimmed,timed,sized,compacted {id} {}", (round + round / 3 + 1) % 3))
            .await;
        reassign.expect("moved", LIMIT).await;
        reassign.tell("enough").await;
        reassign.finish(LIMIT).await;
    }

    async fn round(&mut self, round: usize) {
        let id = (round % 3) as u16 + 1;
        self.produce().await;
        self.command("trim").await;
        self.collect(id).await;
        self.cluster.kill(&[id]);
        self.kills += 1;
        if round.is_multiple_of(2) {
            // The other nodes take over. Otherwise the node usually returns in time to recover its own WAL.
            self.command(&format!("run {RECORDS}")).await;
        }
        self.cluster.start_nodes(&[id]).await;
        self.move_partitions(id, round).await;
        self.command("sample").await;
    }

    /// Waits until deletions are complete, stops the cluster, and returns its metadata.
    ///
    /// No metric shows sealed ranges that wait for their release, so the cluster is started again if the metadata still has some.
    async fn stop_when_clean(&mut self, mut idle_since: Instant) -> Image {
        let start = Instant::now();
        loop {
            sleep(SWEEP_INTERVAL.saturating_sub(idle_since.elapsed())).await;
            for id in 1..=3 {
                let node = self.cluster.node(id);
                until_metric(node, "aquifer_metadata_unreferenced_objects", LIMIT, |count| count == 0).await;
                self.collect(id).await;
            }
            self.cluster.stop_all().await;
            let image = stored_metadata(&self.cluster).await;
            let unreleased: Vec<_> = image.releasable().collect();
            if unreleased.is_empty() {
                return image;
            }
            assert!(start.elapsed() < LIMIT, "the deleted ranges of {unreleased:?} are not released");
            self.cluster.start_all().await;
            idle_since = Instant::now();
        }
    }

    /// Continues until a retained record is sealed, compaction has removed a record, and most objects have been deleted. Stops the
    /// cluster, and returns its metadata with the numbers of committed objects and sealed ranges.
    async fn finish(&mut self) -> (Image, usize, u64) {
        let start = Instant::now();
        loop {
            self.command("finish").await;
            let idle_since = Instant::now();
            for node in self.cluster.running() {
                settled(node, LIMIT).await;
            }
            let image = self.stop_when_clean(idle_since).await;
            let objects = self.compare(&image).await;
            let sealed: u64 = image.all_manifests().map(|manifest| manifest.summary.ranges).sum();
            let work = &self.work;
            if sealed > 0 && work.compacted > 0 && work.deleted > objects as u64 {
                return (image, objects, sealed);
            }
            assert!(
                start.elapsed() < LIMIT,
                "{objects} objects and {sealed} sealed ranges remain after {work:?}"
            );
            self.cluster.start_all().await;
            self.produce().await;
        }
    }

    /// Compares the store with the metadata, and returns the number of committed objects.
    ///
    /// The metadata also names objects that are being written or deleted. Only these may be either present or absent.
    async fn compare(&self, image: &Image) -> usize {
        let stored = self.store.objects().await;
        let leaked: Vec<_> = stored.iter().filter(|id| image.object(**id).is_none()).collect();
        assert!(leaked.is_empty(), "the metadata does not name the stored objects {leaked:?}");
        let (mut committed, mut uncommitted) = (0, Vec::new());
        for (id, state) in image.objects() {
            match state {
                ObjectState::Committed { .. } => {
                    assert!(stored.contains(&id), "object {id} is missing from the store: {state:?}");
                    committed += 1;
                }
                ObjectState::Prepared { .. } if stored.contains(&id) => uncommitted.push(id),
                ObjectState::Prepared { .. } | ObjectState::Marked { .. } => {}
            }
        }
        let allowed = self.kills * UNCOMMITTED_PER_KILL;
        assert!(uncommitted.len() <= allowed, "{} kills left the objects {uncommitted:?}", self.kills);
        committed
    }
}

async fn records_pass_through_all_tiers(name: &str, store: Store, settings: &[(&str, &str)]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = ClusterBuilder::new(dir.path())
        .nodes(&[1, 2, 3])
        .settings(&[settings, &SETTINGS].concat())
        .start()
        .await;
    let mut clients = Script::start("tiers.py", &[&cluster.bootstrap()]).await;
    clients.expect("begins", LIMIT).await;
    let mut run = Run { cluster, store, clients, work: Work::default(), kills: 0 };

    let rounds = rounds(2, 10) as usize;
    for round in 0..rounds {
        run.round(round).await;
        if round == (rounds - 1) / 2 {
            run.command("delete doomed").await;
        }
    }
    let (image, objects, sealed) = run.finish().await;

    // Without caches, all records come from the objects that remain.
    run.cluster.nodes().for_each(Node::delete_cache);
    run.cluster.start_all().await;
    let records = run.command("verify").await;
    if Scale::chosen() == Scale::Full {
        run.command("delete all").await;
        let image = run.stop_when_clean(Instant::now()).await;
        assert_eq!(run.compare(&image).await, 0, "objects remain after all topics were deleted");
    } else {
        run.cluster.stop_all().await;
    }
    let Work { merged, sealed: all_sealed, deleted, .. } = run.work;
    measured(&format!(
        "{name}, {rounds} rounds with a kill and moves: {merged} ranges merged, {all_sealed} sealed, {deleted} objects deleted; \
         {records} retained records verified in {objects} objects, with {} listed ranges and {sealed} ranges in {} manifests",
        image.range_count(),
        image.all_manifests().len()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, kafka-python and librdkafka"]
async fn records_pass_through_all_tiers_on_minio() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket(BUCKET);
    let endpoint = minio.endpoint();
    let settings = [
        ("store.url", "s3://aquifer/tiers"),
        ("store.s3.endpoint", endpoint.as_str()),
        ("store.s3.access.key", Minio::ACCESS_KEY),
        ("store.s3.secret.key", Minio::ACCESS_KEY),
    ];
    records_pass_through_all_tiers("MinIO", Store::Minio(minio), &settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS, kafka-python and librdkafka"]
async fn records_pass_through_all_tiers_on_hdfs() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let url = format!("hdfs://{}/aquifer/tiers", hdfs.address());
    records_pass_through_all_tiers("HDFS", Store::Hdfs(Box::new(hdfs)), &[("store.url", &url)]).await;
}
