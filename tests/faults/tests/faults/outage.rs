//! Producers, consumers, restarts and takeovers continue during a long store outage. Afterwards, the store
//! has all records.
//!
//! The full form of `a_silent_store…` lasts 30 minutes at 50 MB/s with the default sizes, or at the rate that
//! the disk has space for. `AQUIFER_OUTAGE_MINUTES` and `AQUIFER_OUTAGE_MB_PER_S` override these values;
//! `AQUIFER_TEST_KEEP` keeps the nodes' files.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aquifer_faults::{Flow, Kept, Load, Scale, Steady, asked, measured, settled};
use aquifer_harness::{Cluster, ClusterBuilder, LIMIT, Node, Script, run_script, until_metric};
use aquifer_services::{Hdfs, Minio, skip};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const MB: u64 = 1_000_000;
/// The most memory that a node may use.
const MEMORY_BYTES: u64 = 500 * MB;
const PARTITIONS: u64 = 6;
/// The maximum record size in bytes. Sizes vary up to this limit.
const SIZE: u64 = 60_000;
/// The producer whose gaps are measured.
const STEADY: Flow = Flow { partitions: 6, written: 6, per_second: 50, fill_mib: 0 };
/// Acknowledgements in each of its partitions after which an interruption is over.
const OVER: u32 = 25;
/// Half a minute of a modest producer is much more than these WALs take.
const SMALL: [(&str, &str); 5] = [
    ("wal.mirror.size", "256MiB"),
    ("wal.unoffloaded.max.bytes", "16MiB"),
    ("store.offload.bytes", "4MiB"),
    ("store.offload.interval.ms", "2000"),
    ("cache.log.bytes", "4MiB"),
];
/// The product's defaults, where the harness has others.
const DEFAULTS: [(&str, &str); 2] = [("wal.size", "2GiB"), ("store.offload.interval.ms", "30000")];
const WAITING_OBJECTS: &str = "aquifer_spool_waiting_objects";
const WAITING_BYTES: &str = "aquifer_spool_waiting_bytes";
const AWAY_SECONDS: &str = "aquifer_store_away_seconds";

fn temporary() -> TempDir {
    let keep = env::var_os("AQUIFER_TEST_KEEP").is_some();
    tempfile::Builder::new().prefix("outage-").disable_cleanup(keep).tempdir().expect("a temporary directory")
}

/// A store, and the way in which it fails.
enum Store {
    /// MinIO is suspended. Its connections stay open but silent.
    Silent(Minio),
    /// MinIO is killed.
    Refusing(Minio),
    /// The NameNode is killed.
    Hdfs(Box<Hdfs>),
}

async fn minio() -> Minio {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("aquifer");
    minio
}

impl Store {
    fn name(&self) -> &'static str {
        match self {
            Self::Silent(_) => "MinIO silent",
            Self::Refusing(_) => "MinIO refusing connections",
            Self::Hdfs(_) => "HDFS without a NameNode",
        }
    }

    /// The node settings for this store.
    fn settings(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Silent(minio) | Self::Refusing(minio) => vec![
                ("store.url", "s3://aquifer/outage".to_owned()),
                ("store.s3.endpoint", minio.endpoint()),
                ("store.s3.access.key", Minio::ACCESS_KEY.to_owned()),
                ("store.s3.secret.key", Minio::ACCESS_KEY.to_owned()),
            ],
            Self::Hdfs(hdfs) => vec![("store.url", format!("hdfs://{}/aquifer/outage", hdfs.address()))],
        }
    }

    fn begin_outage(&mut self) {
        match self {
            Self::Silent(minio) => minio.freeze().expect("it runs"),
            Self::Refusing(minio) => minio.kill(),
            Self::Hdfs(hdfs) => hdfs.kill_namenode(),
        }
    }

    async fn end_outage(&mut self) {
        let back = match self {
            Self::Silent(minio) => minio.thaw(),
            Self::Refusing(minio) => minio.restart().await,
            Self::Hdfs(hdfs) => {
                hdfs.start_namenode().expect("it starts");
                hdfs.ready().await
            }
        };
        back.expect("the store is back");
    }
}

fn joined<'a>(store: &'a [(&'a str, String)], more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    store.iter().map(|(name, value)| (*name, value.as_str())).chain(more.iter().copied()).collect()
}

/// The duration of the outage, and the load.
#[derive(Clone, Copy)]
struct Plan {
    /// The minimum duration. The events may extend it.
    lasts: Duration,
    mb_per_s: u64,
    sizes: &'static [(&'static str, &'static str)],
    /// Whether the events also run once before the outage, as a control.
    compares: bool,
}

impl Plan {
    const SHORT: Self = Self { lasts: Duration::from_secs(15), mb_per_s: 4, sizes: &SMALL, compares: false };

    /// The plan that the environment selects.
    fn asked() -> Self {
        let full = Self { lasts: Duration::from_secs(1_800), mb_per_s: 50, sizes: &DEFAULTS, compares: true };
        let plan = Scale::chosen().of(Self { compares: true, ..Self::SHORT }, full);
        let minutes = asked("AQUIFER_OUTAGE_MINUTES").map(|minutes| Duration::from_secs(minutes * 60));
        let mb_per_s = asked("AQUIFER_OUTAGE_MB_PER_S").unwrap_or(plan.mb_per_s);
        assert!(mb_per_s > 0, "without records nothing is shown");
        Self { lasts: minutes.unwrap_or(plan.lasts), mb_per_s, ..plan }
    }

    /// Time limit for steps whose duration grows with the amount written.
    fn limit(self) -> Duration {
        LIMIT + self.lasts * 2
    }

    /// Lowers the rate of the full form if the disk of `dir` is too small for it, and reports that as a skip.
    fn fitted_to_disk(self, dir: &Path) -> Self {
        let is_full = self.sizes == DEFAULTS;
        let logs_mb = if is_full { 14_000 } else { 3_000 };
        // Three spool replicas and a margin of a tenth, because a restarted node uses only half of the free space. The
        // store also has two minutes of records from before the outage.
        let seconds = self.lasts.as_secs() * 33 / 10 + 120;
        let output = Command::new("stat").args(["-f", "-c", "%a %S"]).arg(dir).output().expect("stat runs");
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let free: u64 =
            output.split_whitespace().map(|word| word.parse::<u64>().expect("a number")).product();
        let (free_mb, needed_mb) = (free / MB, self.mb_per_s * seconds + logs_mb);
        if free_mb >= needed_mb {
            return self;
        }
        let shortage =
            format!("needs {needed_mb} MB in {} (TMPDIR), which has {free_mb} MB free", dir.display());
        let mb_per_s = (free_mb * 4 / 5).saturating_sub(logs_mb) / seconds;
        assert!(is_full && mb_per_s > 0, "the outage {shortage}");
        skip(&format!("the full rate of {} MB/s {shortage}; ran at {mb_per_s} MB/s", self.mb_per_s));
        Self { mb_per_s, ..self }
    }
}

/// An idempotent producer at a steady rate.
async fn producer(dir: &Path, bootstrap: &str, topic: &str, mb_per_s: u64) -> Load {
    let options = [
        format!("partitions={PARTITIONS}"),
        format!("size={SIZE}"),
        format!("bytes_per_s={}", mb_per_s * MB),
    ];
    Load::start(dir, bootstrap, topic, &options.each_ref().map(String::as_str)).await
}

/// Starts an action of `stretch.py` for these offsets.
async fn reader(action: &str, bootstrap: &str, topic: &str, offsets: &[u64]) -> Script {
    let numbers: Vec<String> = [PARTITIONS, SIZE].iter().chain(offsets).map(u64::to_string).collect();
    let words: Vec<&str> =
        [action, bootstrap, topic].into_iter().chain(numbers.iter().map(String::as_str)).collect();
    Script::start("stretch.py", &words).await
}

/// The offset that no partition has reached with the records that were sent so far.
async fn not_sent_yet(load: &mut Load) -> u64 {
    load.counts().await[2].div_ceil(PARTITIONS)
}

/// What happens to a node.
#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    Drain,
    NewDisk,
    Kill,
}

/// Each node loses what it leads at least once, and the one that is killed has the only spool that was never closed.
const EVENTS: [(Event, u16); 4] =
    [(Event::Restart, 1), (Event::Drain, 2), (Event::NewDisk, 3), (Event::Kill, 2)];

/// Three nodes with their clients.
struct Site {
    cluster: Cluster,
    plan: Plan,
    load: Load,
    steady: Steady,
    group: Script,
}

impl Site {
    async fn start(dir: &Path, store: &Store, plan: Plan) -> Self {
        let cluster = ClusterBuilder::new(dir)
            .nodes(&[1, 2, 3])
            .settings(&joined(&store.settings(), plan.sizes))
            .start()
            .await;
        let bootstrap = cluster.bootstrap();
        let load = producer(dir, &bootstrap, "events", plan.mb_per_s).await;
        let steady = Steady::start(&bootstrap, "steady", STEADY).await;
        let words = [&bootstrap, "events", &PARTITIONS.to_string(), &SIZE.to_string()];
        let mut group = Script::start("tail.py", &words).await;
        group.expect("following", LIMIT).await;
        Self { cluster, plan, load, steady, group }
    }

    /// Waits until the producers and the group progress in every partition. Returns the longest gap since the
    /// mark, in ms.
    async fn until_progress(&mut self) -> u128 {
        self.steady.flows(OVER).await;
        let offset = not_sent_yet(&mut self.load).await + 1;
        self.group.tell(&format!("reach {offset}")).await;
        self.group.expect("reached", LIMIT).await;
        assert_eq!(self.load.counts().await[1], 0, "records have failed");
        self.steady.gaps().await.into_iter().max().expect("it has partitions").as_millis()
    }

    /// Triggers an event, and reports the longest gap.
    async fn trigger(&mut self, (event, id): (Event, u16)) -> String {
        // Only one disk failure at a time is tolerated, so wait until the previous event's lost copies are
        // replaced.
        self.cluster.until_safe(id, self.plan.limit()).await;
        let led = self.steady.leaders().await.into_iter().filter(|leader| *leader == id).count();
        self.steady.mark().await;
        match event {
            Event::Restart => self.cluster.stop(id).await,
            Event::Drain => self.ask("drain", id, "is drained: it leads no partitions").await,
            Event::NewDisk | Event::Kill => self.cluster.kill(&[id]),
        }
        self.until_progress().await;
        match event {
            Event::Restart => {
                // The other two nodes lose a disk or die, so only the store keeps the records from before the events.
                self.cluster.node(id).delete_cache();
                self.cluster.start_nodes(&[id]).await;
            }
            Event::Drain => self.ask("resume", id, "in service").await,
            Event::NewDisk => {
                fs::remove_dir_all(self.cluster.node(id).dir().join("wal")).expect("the WAL can be removed");
                self.cluster.start_nodes(&[id]).await;
            }
            Event::Kill => {}
        }
        format!("{event:?} {} ms (led {led} of {})", self.until_progress().await, STEADY.partitions)
    }

    async fn ask(&self, command: &str, id: u16, wanted: &str) {
        let said = timeout(LIMIT, self.cluster.node(1).node_command(&[command, &id.to_string()])).await;
        let said =
            said.unwrap_or_else(|_| panic!("{command} does not end:\n{}", self.cluster.node(id).log()));
        assert!(said.contains(wanted), "{command}: {said}");
    }

    /// Runs all events with the store available, and returns the gaps.
    async fn undisturbed(&mut self) -> String {
        self.steady.mark().await;
        let mut gaps = vec![format!("nothing {} ms", self.until_progress().await)];
        for event in EVENTS {
            gaps.push(self.trigger(event).await);
        }
        self.cluster.start_nodes(&[EVENTS[3].1]).await;
        gaps.join(", ")
    }

    /// Creates a topic with a paused producer, whose records are only in the store. Returns the offset that
    /// each partition has reached.
    async fn idle_topic(&self, dir: &Path) -> (Load, u64) {
        let mut idle = producer(dir, &self.cluster.bootstrap(), "idle", 4).await;
        idle.run_everywhere(10).await;
        let end = idle.rest_acknowledged().await / PARTITIONS;
        // Uploads go in order, and a few at a time.
        for node in self.cluster.running() {
            let committed = "aquifer_objects_committed_total";
            let before = until_metric(node, committed, LIMIT, |_| true).await;
            let start = Instant::now();
            while node.metric("aquifer_wal_unoffloaded_bytes").await != Some(0)
                && node.metric(committed).await < Some(before + 2)
            {
                assert!(start.elapsed() < LIMIT, "nothing is uploaded:\n{}", node.log());
                sleep(Duration::from_millis(50)).await;
            }
        }
        sleep(Duration::from_secs(1)).await;
        until_metric(self.cluster.node(1), WAITING_OBJECTS, LIMIT, |objects| objects == 0).await;
        (idle, end)
    }

    /// Restores the store under load, waits until the spooled objects are uploaded, and returns the
    /// measurements.
    async fn catches_up(&mut self, store: &mut Store) -> String {
        let node = self.cluster.node(1);
        let objects = until_metric(node, WAITING_OBJECTS, LIMIT, |objects| objects > 0).await;
        let bytes = until_metric(node, WAITING_BYTES, LIMIT, |bytes| bytes > 0).await;
        let status = node.node_command(&["status", "1"]).await;
        assert!(status.contains("awaiting upload") && status.contains("local spool"), "{status}");
        self.steady.mark().await;
        store.end_outage().await;
        let start = Instant::now();
        until_metric(node, WAITING_OBJECTS, self.plan.limit(), |objects| objects == 0).await;
        let (took, mb) = (start.elapsed().as_secs_f64(), bytes as f64 / MB as f64);
        format!(
            "{mb:.0} MB waited in {objects} objects of {:.1} MB in the mean; the store had them after {took:.1} s, {:.0} MB/s beside the \
             load; longest gap meanwhile {} ms",
            mb / objects as f64,
            mb / took,
            self.until_progress().await
        )
    }

    /// Stops the clients, and checks that restarted nodes read all records from the store alone. Returns the
    /// number of records.
    async fn all_is_in_the_store(self, dir: &Path, mut idle: Load) -> (usize, Vec<u64>) {
        let Self { mut cluster, plan, mut load, steady, mut group } = self;
        group.tell("stop").await;
        group.finish(LIMIT).await;
        tokio::join!(load.stop(), idle.stop(), steady.end());
        for node in cluster.running() {
            settled(node, plan.limit()).await;
            spool_empties(node).await;
        }
        let peaks = cluster.peaks_mib();
        cluster.restart_without_spools().await;
        let (events, idle) = tokio::join!(load.check(dir, Kept::All), idle.check(dir, Kept::All));
        assert_eq!((events.failed(), idle.failed()), (0, 0), "records have failed");
        let (there, fetched) = (events.acknowledged(), cluster.sum("aquifer_cold_fetched_bytes_total").await);
        assert!(
            fetched >= there as u64 * SIZE / 3,
            "{there} records were read, {fetched} bytes from the store"
        );
        cluster.stop_all().await;
        (there, peaks)
    }
}

/// Waits until the node has no copy of a whole object.
async fn spool_empties(node: &Node) {
    let start = Instant::now();
    loop {
        let files = fs::read_dir(node.dir().join("wal/spool")).expect("it has a spool").flatten();
        let is_object = |path: &std::path::PathBuf| path.extension().is_some_and(|kind| kind == "object");
        let objects: Vec<_> = files.map(|file| file.path()).filter(is_object).collect();
        if objects.is_empty() {
            return;
        }
        assert!(start.elapsed() < LIMIT, "the spool keeps {objects:?}:\n{}", node.log());
        sleep(Duration::from_millis(100)).await;
    }
}

async fn three_nodes_survive_outage(mut store: Store, plan: Plan) {
    let temporary = temporary();
    let (dir, name) = (temporary.path(), store.name());
    let plan = plan.fitted_to_disk(dir);
    let mut site = Site::start(dir, &store, plan).await;
    let bootstrap = site.cluster.bootstrap();
    if plan.compares {
        measured(&format!(
            "outage, for comparison with the store there, longest gaps: {}",
            site.undisturbed().await
        ));
    }
    let (mut idle, idle_end) = site.idle_topic(dir).await;

    site.steady.mark().await;
    store.begin_outage();
    let (began, first) = (Instant::now(), not_sent_yet(&mut site.load).await);
    until_metric(site.cluster.node(1), WAITING_OBJECTS, LIMIT, |objects| objects >= 2).await;
    let mut gaps = vec![format!("the store goes {} ms", site.until_progress().await)];
    for (fifths, event) in (1..).zip(EVENTS) {
        sleep_until(began + plan.lasts * fifths / 5).await;
        gaps.push(site.trigger(event).await);
    }
    measured(&format!("outage, {name}, longest gaps: {}", gaps.join(", ")));

    // Its producer's state has come from leader to leader without the store.
    idle.go().await;
    timeout(LIMIT, idle.run_everywhere(10)).await.expect("the idle topic takes records");
    let idle_later = idle.rest_acknowledged().await / PARTITIONS;
    let old = reader("read", &bootstrap, "idle", &[0, idle_later]).await;
    let so_far = not_sent_yet(&mut site.load).await;
    let early = reader("read", &bootstrap, "events", &[first, so_far]).await;
    let refused = run_script("stretch.py", &["refused", &bootstrap, "idle"], "refused", LIMIT).await;
    reader("read", &bootstrap, "idle", &[idle_end + 1, idle_later]).await.finish(LIMIT).await;
    sleep_until(began + plan.lasts).await;
    // Pause the producer: the disk could not hold its records while those of a long outage are read.
    let end = site.load.rest_acknowledged().await / PARTITIONS;
    let lasted = began.elapsed().as_secs_f64();
    early.finish(plan.limit()).await;
    reader("read", &bootstrap, "events", &[so_far, end]).await.finish(plan.limit()).await;
    site.load.go().await;
    site.until_progress().await;

    let caught_up = site.catches_up(&mut store).await;
    old.finish(LIMIT).await;
    let rate = ((end - first) * PARTITIONS * SIZE / 2) as f64 / MB as f64 / lasted;
    measured(&format!("outage, {name}, {lasted:.0} s at {rate:.1} MB/s: {caught_up}"));
    let (there, peaks) = site.all_is_in_the_store(dir, idle).await;
    measured(&format!(
        "outage, {name}: {there} records acknowledged and in the store; memory of the nodes {peaks:?} MiB at most; fetches of what only \
         the store had (error, ms): {refused:?}"
    ));
    assert!(peaks.iter().all(|mib| mib << 20 <= MEMORY_BYTES), "the nodes took {peaks:?} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn a_silent_store_is_bridged_while_nodes_restart_drain_and_die() {
    let minio = minio().await;
    Box::pin(three_nodes_survive_outage(Store::Silent(minio), Plan::asked())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn a_store_that_refuses_connections_is_bridged_while_nodes_restart_drain_and_die() {
    let minio = minio().await;
    Box::pin(three_nodes_survive_outage(Store::Refusing(minio), Plan::SHORT)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS and librdkafka"]
async fn hdfs_without_a_namenode_is_bridged_while_nodes_restart_drain_and_die() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    Box::pin(three_nodes_survive_outage(Store::Hdfs(Box::new(hdfs)), Plan::SHORT)).await;
}

/// What may wait in the WAL of a single node.
const WAL_BYTES: u64 = 16 << 20;
const ALONE: [(&str, &str); 4] = [
    ("wal.mode", "local"),
    ("wal.unoffloaded.max.bytes", "16MiB"),
    ("store.offload.bytes", "2MiB"),
    ("cache.log.bytes", "1MiB"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn one_node_restarts_without_its_store_and_holds_producers_once_its_spool_is_full() {
    const SPOOL_BYTES: u64 = 128 << 20;
    let mut store = Store::Refusing(minio().await);
    let (dir, reach, size) = (temporary(), store.settings(), SPOOL_BYTES.to_string());
    let settings = joined(&reach, &[&ALONE[..], &[("wal.spool.size", &size)]].concat());
    let mut node = Node::start(dir.path(), &settings).await;
    let bootstrap = node.bootstrap();
    let mut load = producer(dir.path(), &bootstrap, "alone", 10).await;
    load.run(100).await;

    store.begin_outage();
    let first = not_sent_yet(&mut load).await;
    let parked = until_metric(&node, WAITING_BYTES, LIMIT, |bytes| bytes > 2 * WAL_BYTES).await;
    node.kill();
    let start = Instant::now();
    node.start_again().await;
    let ready = start.elapsed();
    timeout(LIMIT, load.run_everywhere(10)).await.expect("all partitions open without the store");
    let said = node.node_command(&["safe-to-stop", "1"]).await;
    assert!(said.contains("only voter") && !said.contains("the object store is unavailable"), "{said}");

    until_metric(&node, "aquifer_spool_room_bytes", LIMIT, |room| room < WAL_BYTES).await;
    until_metric(&node, "aquifer_wal_unoffloaded_bytes", LIMIT, |bytes| bytes > WAL_BYTES * 3 / 4).await;
    sleep(Scale::chosen().seconds(5, 60)).await;
    let [acknowledged, failed, sent] = load.counts().await;
    assert!(failed == 0 && sent > acknowledged, "producers wait: {acknowledged} of {sent}, {failed} failed");
    let used = until_metric(&node, "aquifer_spool_used_bytes", LIMIT, |_| true).await;
    let in_wal = until_metric(&node, "aquifer_wal_unoffloaded_bytes", LIMIT, |_| true).await;
    assert!(used <= SPOOL_BYTES && in_wal <= WAL_BYTES, "{used} bytes in the spool, {in_wal} in the WAL");
    let said = node.node_command(&["safe-to-stop", "1"]).await;
    assert!(said.contains("the object store is unavailable") && said.contains("wal.spool.size"), "{said}");
    // Partitions are held at different offsets.
    let read = first + (parked / (SIZE / 2) / PARTITIONS);
    reader("read", &bootstrap, "alone", &[first, read]).await.finish(LIMIT).await;

    store.end_outage().await;
    let start = Instant::now();
    load.run_everywhere(50).await;
    let going = start.elapsed();
    load.stop().await;
    settled(&node, LIMIT).await;
    spool_empties(&node).await;
    assert_eq!(node.metric(AWAY_SECONDS).await, Some(0));
    node.stop().await;
    fs::remove_dir_all(dir.path().join("wal")).expect("the WAL can be removed");
    node.start_again().await;
    assert_eq!(load.check(dir.path(), Kept::All).await.failed(), 0, "records have failed");
    node.stop().await;
    measured(&format!(
        "outage, one node: killed with {} MiB parked, ready after {:.1} s; producers held with {} MiB in the spool and {} MiB in the WAL, \
         going on {:.1} s after the store was back",
        parked >> 20,
        ready.as_secs_f64(),
        used >> 20,
        in_wal >> 20,
        going.as_secs_f64()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn a_node_that_lost_its_spool_needs_an_option_to_start_and_consumers_skip_the_gap() {
    let mut store = Store::Refusing(minio().await);
    let (dir, reach) = (temporary(), store.settings());
    let settings = joined(&reach, &ALONE);
    let mut node = Node::start(dir.path(), &settings).await;
    let bootstrap = node.bootstrap();
    let mut load = producer(dir.path(), &bootstrap, "gap", 4).await;
    load.run_everywhere(20).await;
    let stored = load.rest_acknowledged().await;
    settled(&node, LIMIT).await;

    store.begin_outage();
    load.go().await;
    load.run_everywhere(50).await;
    let sent = load.rest_acknowledged().await;
    load.stop().await;
    // After a graceful stop the WAL is empty, so only the spool's records are missing.
    node.stop().await;
    fs::remove_dir_all(dir.path().join("wal")).expect("the WAL can be removed");
    store.end_outage().await;
    // The directory that the first try leaves must not pass for the lost one.
    for _ in 0..2 {
        let before = node.log().len();
        let failed = node.try_start_again().await.expect_err("acknowledged records are missing");
        let (said, spool) = (&failed.output[before..], dir.path().join("wal/spool").display().to_string());
        let words = [spool.as_str(), "acknowledged records", "wal.accept.blank=true"];
        assert!(!failed.status.success() && words.iter().all(|word| said.contains(word)), "{said}");
    }

    node.configure(&[&settings[..], &[("wal.accept.blank", "true")]].concat());
    node.start_again().await;
    assert!(node.log().contains("accepted data loss: discarded records"), "{}", node.log());
    let options = [format!("partitions={PARTITIONS}"), format!("size={SIZE}"), "create=0".to_owned()];
    let mut later = Load::start(dir.path(), &bootstrap, "gap", &options.each_ref().map(String::as_str)).await;
    later.run_everywhere(10).await;
    later.stop().await;
    // The number of these records that went to one partition.
    let share = |records: u64, partition: u64| (records + PARTITIONS - 1 - partition) / PARTITIONS;
    let gaps: Vec<String> =
        (0..PARTITIONS).map(|at| format!("gap {at} {} {}", share(stored, at), share(sent, at))).collect();
    // The option is for one start, and the gap stays as it is.
    for _ in 0..2 {
        let mut said =
            reader("past-gap", &bootstrap, "gap", &[sent / PARTITIONS + 10]).await.finish(LIMIT).await;
        said.retain(|line| line.starts_with("gap"));
        said.sort();
        assert_eq!(said, gaps, "exactly what was parked is missing");
        settled(&node, LIMIT).await;
        node.stop().await;
        node.configure(&settings);
        node.start_again().await;
    }
    node.stop().await;
}
