//! The object store fails in various ways under load. No record is lost, and the node recovers fully
//! afterwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_faults::{
    FalseClock, Hostile, Kept, Latency, Load, NO_SPOOL, OFFLOADING, Scale, fetch, make_store_unavailable,
    measured, read, settled,
};
use aquifer_harness::{Node, run_script};
use aquifer_services::{Fault, Minio, Proxy};
use tokio::time::{Instant, sleep};

const LIMIT: Duration = Duration::from_secs(300);
const BUCKET: &str = "aquifer";
/// Longer than the deadline of any object that an earlier process prepared.
const PREPARED_HOURS: i64 = 2;

struct Site {
    minio: Minio,
    proxy: Proxy,
    node: Node,
}

impl Site {
    async fn start(dir: &Path, settings: &[(&str, &str)]) -> Self {
        let minio = Minio::start().await.expect("MinIO starts");
        minio.create_bucket(BUCKET);
        let proxy = Proxy::start(minio.port()).await;
        let endpoint = proxy.endpoint();
        let own = [
            ("store.url", "s3://aquifer/fire"),
            ("store.s3.endpoint", endpoint.as_str()),
            ("store.s3.access.key", Minio::ACCESS_KEY),
            ("store.s3.secret.key", Minio::ACCESS_KEY),
            ("log.retention.check.interval.ms", "500"),
        ];
        let node = Node::start(dir, &[&own, &OFFLOADING[..], settings].concat()).await;
        Self { minio, proxy, node }
    }

    /// After the store has recovered, pauses the load until all records are offloaded. Returns the elapsed
    /// time.
    async fn recovered(&self, load: &mut Load) -> Duration {
        self.proxy.heal();
        load.rest().await;
        let took = settled(&self.node, LIMIT).await;
        load.go().await;
        took
    }

    /// Checks that after the topics are deleted, only uploads with an unknown outcome remain. These are kept
    /// for an hour in case they are still in flight. Their removal is tested on a store that tolerates a
    /// shifted clock.
    async fn assert_no_orphans(mut self, topics: &[&str]) {
        let unknown = self.node.metric("aquifer_upload_failures_total").await.expect("the node runs");
        for topic in topics {
            delete(&self.node, topic).await;
        }
        let start = Instant::now();
        loop {
            let keys = self.minio.keys(BUCKET);
            let objects: Vec<&String> = keys.iter().filter(|key| key.contains("/data/")).collect();
            if objects.len() as u64 <= unknown {
                break;
            }
            assert!(
                start.elapsed() < LIMIT,
                "{} orphans, {unknown} failed uploads: {objects:?}\n{}",
                objects.len(),
                self.node.log()
            );
            sleep(Duration::from_millis(200)).await;
        }
        self.node.stop().await;
    }
}

async fn delete(node: &Node, topic: &str) {
    let arguments = ["delete-topic", &node.bootstrap(), topic];
    let said = run_script("topic.py", &arguments, "deleted", LIMIT).await;
    assert_eq!(said.len(), 1, "the topic is deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime and librdkafka"]
async fn uploads_interrupted_by_a_kill_leave_no_orphan() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = [
        ("store.offload.interval.ms", "100"),
        ("store.delete.delay.ms", "0"),
        ("auto.create.topics.enable", "false"),
    ];
    let mut node = Node::prepare(dir.path(), &settings);
    let clock = FalseClock::under(&mut node);
    node.start_again().await;
    let options = ["size=20000", "burst=20"];
    let mut load = Load::start(dir.path(), &node.bootstrap(), "killed", &options).await;
    for _ in 0..Scale::chosen().of(5, 50) {
        load.run(200).await;
        node.kill();
        node.start_again().await;
    }
    load.stop().await;
    load.check(dir.path(), Kept::All).await;
    delete(&node, "killed").await;
    node.stop().await;
    clock.set(PREPARED_HOURS);
    node.start_again().await;
    let store = dir.path().join("store");
    let start = Instant::now();
    loop {
        let objects = objects(&store);
        if objects.is_empty() {
            break;
        }
        assert!(start.elapsed() < LIMIT, "orphans stay: {objects:?}\n{}", node.log());
        sleep(Duration::from_millis(200)).await;
    }
    node.stop().await;
    measured(
        "store, uploads ended by kills: every object that nobody needs is gone after the topic and an hour",
    );
}

/// The objects of a file store. Staged files have a `#` in their names.
fn objects(store: &Path) -> Vec<PathBuf> {
    let mut objects = Vec::new();
    let mut directories = vec![store.join("data")];
    while let Some(directory) = directories.pop() {
        let Ok(entries) = fs::read_dir(&directory) else { continue };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                directories.push(path);
            } else if !path.to_string_lossy().contains('#') {
                objects.push(path);
            }
        }
    }
    objects
}

/// Reads a topic from its start repeatedly until `load` completes, and returns the number of passes.
async fn reading(node: &Node, dir: &Path, topic: &str, load: impl Future<Output = ()>) -> u32 {
    let (out, bootstrap) = (dir.join("again"), node.bootstrap());
    let mut load = std::pin::pin!(load);
    let mut rounds = 0;
    loop {
        tokio::select! {
            () = &mut load => return rounds,
            _ = read(&bootstrap, topic, 3, 20_000, &out, &[]) => rounds += 1,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn a_store_that_misbehaves_costs_time_and_nothing_else() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let scale = Scale::chosen();
    let late = scale.seconds(4, 30);
    let limit = scale.of("2000", "15000");
    let site = Site::start(dir.path(), &[("store.time.limit.ms", limit)]).await;
    let cold = ["size=20000", "partitions=3", "pace_ms=0"];
    let mut cold = Load::start(dir.path(), &site.node.bootstrap(), "cold", &cold).await;
    cold.run(1_500).await;
    cold.stop().await;
    let hot = ["burst=20", "pace_ms=10"];
    let mut load = Load::start(dir.path(), &site.node.bootstrap(), "hot", &hot).await;
    load.run(100).await;

    type Phase = (&'static str, &'static str, usize, Fault);
    let phases: [Phase; 7] = [
        ("SlowDown to half of all", "", 2, Fault::Answer(503, "SlowDown")),
        ("every third PUT answered late", "PUT", 3, Fault::Delay(late)),
        ("half of the replies of PUTs lost", "PUT", 2, Fault::LoseReply),
        ("every third request lost", "", 3, Fault::LoseRequest),
        ("every third download truncated", "GET", 3, Fault::Truncate(1_000)),
        // The node retries a damaged download once, and reports a second consecutive failure to the consumer.
        ("every eighth download damaged", "GET", 8, Fault::Damage(1_000)),
        ("every second PUT answered by an error", "PUT", 2, Fault::Answer(500, "InternalError")),
    ];
    for (what, method, many, fault) in phases {
        let met = site.proxy.met();
        let before = load.counts().await;
        site.proxy.inject_one_of(many, method, "/data/", fault);
        let lasts =
            scale.seconds(4, 60).max(if fault == Fault::Delay(late) { late * 2 } else { Duration::ZERO });
        let start = Instant::now();
        // On a busy host, the reader may need the whole time to start.
        let phase = async {
            sleep(lasts).await;
            while site.proxy.met() == met && start.elapsed() < LIMIT {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let rounds = reading(&site.node, dir.path(), "cold", phase).await;
        let lasts = start.elapsed();
        let met = site.proxy.met() - met;
        let took = site.recovered(&mut load).await;
        let after = load.counts().await;
        measured(&format!(
            "store, {what}: {met} faults in {lasts:.1?}, {} records acknowledged, {rounds} cold reads; all offloaded {:.1} s \
             after",
            after[0] - before[0],
            took.as_secs_f64()
        ));
        assert!(met > 0, "{what}: no request met it");
        assert_eq!(after[1], 0, "{what}: records failed");
    }
    load.stop().await;
    load.check(dir.path(), Kept::All).await;
    cold.check(dir.path(), Kept::All).await;
    settled(&site.node, LIMIT).await;
    site.assert_no_orphans(&["hot", "cold"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn a_store_outage_fills_the_wal_and_loses_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = [("store.time.limit.ms", "2000"), NO_SPOOL];
    let mut site = Site::start(dir.path(), &settings).await;
    let options = ["size=20000", "burst=20", "pace_ms=20"];
    let mut load = Load::start(dir.path(), &site.node.bootstrap(), "away", &options).await;
    load.run(100).await;
    // A client with a short timeout gets only retriable errors.
    let brief = ["kind=plain", "size=20000", "burst=2", "timeout_ms=3000"];
    let mut brief = Load::start(dir.path(), &site.node.bootstrap(), "brief", &brief).await;
    brief.run(20).await;

    let said = site.node.node_command(&["safe-to-stop", "1"]).await;
    assert!(said.contains("only voter") && !said.contains("object store"), "{said}");
    make_store_unavailable(&site.proxy);
    let said = site.node.node_command(&["safe-to-stop", "1"]).await;
    assert!(said.contains("the object store is unavailable"), "{said}");
    let begin = load.counts().await[0];
    let limit = site.node.metric("aquifer_wal_unoffloaded_limit_bytes").await.expect("the node runs");
    let lasts = Scale::chosen().seconds(10, 120);
    let start = Instant::now();
    let mut most = 0;
    while start.elapsed() < lasts || most < limit / 2 {
        assert!(start.elapsed() < LIMIT, "produce stopped at {most} of {limit} bytes");
        let waiting = site.node.metric("aquifer_wal_unoffloaded_bytes").await.expect("the node runs");
        most = most.max(waiting);
        sleep(Duration::from_millis(100)).await;
    }
    let lasts = start.elapsed();
    assert!(most <= limit, "{most} bytes wait, the limit is {limit}");
    let during = load.counts().await;
    assert_eq!(during[1], 0, "an idempotent producer with time left must not fail");
    let brief_said = brief.stop().await;
    let took = site.recovered(&mut load).await;
    load.run(500).await;

    // MinIO itself is killed during uploads, and restarts with its data.
    for _ in 0..Scale::chosen().of(2, 20) {
        load.run(300).await;
        site.minio.kill();
        sleep(Duration::from_millis(700)).await;
        site.minio.restart().await.expect("it starts again");
    }
    load.run(500).await;
    load.stop().await;
    settled(&site.node, LIMIT).await;
    // Restart, so that the records are read from the store alone.
    site.node.stop().await;
    site.node.start_again().await;
    load.check(dir.path(), Kept::All).await;
    let brief = brief.check(dir.path(), Kept::All).await;
    measured(&format!(
        "store away for {lasts:.1?}: {} records acknowledged until {} of {} KiB waited; all offloaded {:.1} s after it was \
         back; a producer with 3 s of patience: {} failed ({brief_said})",
        during[0] - begin,
        most >> 10,
        limit >> 10,
        took.as_secs_f64(),
        brief.failed(),
    ));
    site.assert_no_orphans(&["away", "brief"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn readers_of_an_unavailable_store_do_not_delay_clients_at_the_tail() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut site = Site::start(dir.path(), &[("store.time.limit.ms", "2000")]).await;
    let bootstrap = site.node.bootstrap();
    let mut cold = Load::start(dir.path(), &bootstrap, "cold", &["size=20000", "pace_ms=0"]).await;
    cold.run(1_500).await;
    cold.stop().await;
    settled(&site.node, LIMIT).await;
    let control = Latency::measure(&bootstrap, "control", 3).await;
    make_store_unavailable(&site.proxy);
    let mut readers = Hostile::against(site.node.port());
    for partition in 0..3 {
        // Each fetch waits for the store until it times out, and is then repeated.
        let much = fetch("cold", partition, 0, Duration::ZERO, [1, 50 << 20]).repeat(30);
        readers.send_and_sleep(10, &much).await;
    }
    let tail = Latency::measure(&bootstrap, "tail", 3).await;
    site.proxy.heal();
    drop(readers);
    cold.check(dir.path(), Kept::All).await;
    site.node.stop().await;
    measured(&format!("store away, 30 consumers that wait for it: at the tail {tail}; control: {control}"));
    tail.assert_close_to(control);
}
