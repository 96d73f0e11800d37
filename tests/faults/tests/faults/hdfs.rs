//! HDFS servers fail and Kerberos tickets expire. No record is lost, and all records are offloaded
//! afterwards.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aquifer_faults::{Kept, Load, NO_SPOOL, OFFLOADING, Scale, Times, measured, rounds, settled};
use aquifer_harness::{Node, run_script};
use aquifer_services::{HaHdfs, Hdfs, Kdc, Protection};
use tokio::time::{Instant, sleep, timeout};

const LIMIT: Duration = Duration::from_secs(300);
/// The maximum record size in bytes. Sizes vary up to this limit.
const SIZE: u64 = 20_000;

/// A producer that sends `burst` records every 20 ms.
async fn producer(node: &Node, topic: &str, burst: u32) -> Load {
    let (size, burst) = (format!("size={SIZE}"), format!("burst={burst}"));
    Load::start(node.dir(), &node.bootstrap(), topic, &[&size, &burst, "pace_ms=20"]).await
}

async fn committed(node: &Node) -> u64 {
    node.metric("aquifer_objects_committed_total").await.expect("the node runs")
}

/// Waits until more than `before` objects are committed. This proves a successful upload only without a
/// spool.
async fn one_more(node: &Node, before: u64) {
    let start = Instant::now();
    while committed(node).await <= before {
        assert!(start.elapsed() < LIMIT, "nothing is committed:\n{}", node.log());
        sleep(Duration::from_millis(20)).await;
    }
}

/// Pauses the producer, waits until all its records are offloaded, and returns the elapsed time.
async fn all_is_offloaded(node: &Node, load: &mut Load) -> Duration {
    let start = Instant::now();
    load.rest().await;
    loop {
        let [acknowledged, failed, sent] = load.counts().await;
        if acknowledged + failed == sent {
            break;
        }
        assert!(start.elapsed() < LIMIT, "{acknowledged} of {sent} acknowledged:\n{}", node.log());
    }
    settled(node, LIMIT).await;
    start.elapsed()
}

/// Stops the load, and checks that no record failed and that a restarted node reads all records from the
/// store alone. Returns the number of records and the duration of the last uploads.
async fn all_is_in_the_store(node: &mut Node, mut load: Load) -> (usize, Duration) {
    load.stop().await;
    let took = settled(node, LIMIT).await;
    node.stop().await;
    node.start_again().await;
    let history = load.check(node.dir(), Kept::All).await;
    assert_eq!(history.failed(), 0, "an idempotent producer with time left must not fail");
    let (there, fetched) = (history.acknowledged(), node.metric("aquifer_cold_fetched_bytes_total").await);
    assert!(
        fetched >= Some(there as u64 * SIZE / 3),
        "{there} records were read, {fetched:?} bytes from the store"
    );
    (there, took)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS and librdkafka"]
async fn hdfs_loses_a_datanode_permanently_and_its_namenode_temporarily() {
    let mut hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let url = format!("hdfs://{}/aquifer/fire", hdfs.address());
    let settings = [
        ("store.url", url.as_str()),
        ("store.offload.bytes", "4MiB"),
        ("wal.retain.after.offload.ms", "0"),
        ("cache.log.bytes", "1MiB"),
        ("cache.disk.bytes", "0"),
    ];
    let mut node = Node::start(dir.path(), &settings).await;
    let options = ["burst=100"];
    let mut load = Load::start(dir.path(), &node.bootstrap(), "hdfs", &options).await;
    load.run(5_000).await;
    hdfs.kill_datanode(1);
    let scale = Scale::chosen();
    sleep(scale.seconds(8, 600)).await;
    let dead = load.counts().await;
    hdfs.kill_namenode();
    sleep(scale.seconds(5, 60)).await;
    hdfs.start_namenode().expect("it starts");
    // The NameNode no longer counts the dead DataNode. It only needs to respond.
    load.run(5_000).await;
    load.stop().await;
    let took = settled(&node, LIMIT).await;
    node.stop().await;
    node.start_again().await;
    let history = load.check(dir.path(), Kept::All).await;
    let stopped = timeout(LIMIT, node.stop()).await;
    assert!(stopped.is_ok(), "the node stops");
    measured(&format!(
        "HDFS, one DataNode of three dead, then no NameNode for a while: {} records acknowledged while the DataNode was \
         dead, {} in all and there; all offloaded {:.1} s after",
        dead[0],
        history.acknowledged(),
        took.as_secs_f64()
    ));
}

/// Waits until an upload is in flight.
async fn uploading(node: &Node) {
    let start = Instant::now();
    while node.metric("aquifer_store_upload_in_flight_bytes").await == Some(0) {
        assert!(start.elapsed() < LIMIT, "nothing is uploaded:\n{}", node.log());
        sleep(Duration::from_millis(5)).await;
    }
}

/// After its topic is deleted the store holds nothing but uploads whose outcome was unknown, `unknown` at most.
async fn assert_no_orphans(node: &Node, hdfs: &HaHdfs, topic: &str, unknown: u64) {
    let arguments = ["delete-topic", &node.bootstrap(), topic];
    let said = run_script("topic.py", &arguments, "deleted", LIMIT).await;
    assert_eq!(said.len(), 1, "the topic is deleted");
    let start = Instant::now();
    loop {
        let objects = hdfs.count_files("/aquifer/fire/data").await.expect("a NameNode is active");
        if objects <= unknown {
            return;
        }
        assert!(start.elapsed() < LIMIT, "{objects} orphans, {unknown} failed uploads:\n{}", node.log());
        sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS and librdkafka"]
async fn hdfs_fails_over_from_one_namenode_to_the_other_and_back() {
    let mut hdfs = HaHdfs::start(1).await.expect("HDFS starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let url = format!("hdfs://{}/aquifer/fire", HaHdfs::NAME_SERVICE);
    let namenodes = hdfs.namenodes().join(",");
    let own = [("store.url", url.as_str()), ("store.hdfs.namenodes", &namenodes), NO_SPOOL];
    let mut node = Node::start(dir.path(), &[&own[..], &OFFLOADING].concat()).await;
    let mut load = producer(&node, "pair", 2).await;
    load.run(500).await;
    let failovers = rounds(2, 6);
    let (mut inactive, mut behind) = (Times::default(), Times::default());
    for round in 0..failovers as usize {
        let (active, standby) = (round % 2, (round + 1) % 2);
        uploading(&node).await;
        let killed = Instant::now();
        hdfs.kill_namenode(active);
        hdfs.activate(standby).await.expect("the standby takes over");
        inactive.add(killed.elapsed());
        let activated = Instant::now();
        one_more(&node, committed(&node).await).await;
        behind.add(activated.elapsed());
        hdfs.start_namenode(active).await.expect("it is the standby now");
        load.run(500).await;
    }
    let unknown = node.metric("aquifer_upload_failures_total").await.expect("the node runs");
    let (there, took) = all_is_in_the_store(&mut node, load).await;
    assert_no_orphans(&node, &hdfs, "pair", unknown).await;
    node.stop().await;
    measured(&format!(
        "HDFS, the active one of two NameNodes killed under uploads {failovers} times: {there} records acknowledged and \
         there, {unknown} failed uploads; no NameNode active for {inactive}; the next upload was done {behind} after; all \
         offloaded {:.1} s after the end",
        took.as_secs_f64()
    ));
}

/// The ticket lifetime in seconds.
const TICKET_S: u32 = 10;

/// A node that logs in to HDFS by a keytab.
struct Secured {
    kdc: Kdc,
    hdfs: Hdfs,
    node: Node,
}

impl Secured {
    async fn start(dir: &Path, protection: Protection) -> Self {
        let kdc = Kdc::start().await.expect("the KDC starts");
        kdc.limit_tickets(TICKET_S).expect("the KDC's database can be changed");
        let hdfs = Hdfs::start_with_kerberos(1, &kdc, protection).await.expect("HDFS starts");
        let (url, config) = (format!("hdfs://{}/aquifer/fire", hdfs.address()), hdfs.config_dir());
        let (config, keytab) = (config.display().to_string(), kdc.keytab().display().to_string());
        let own = [
            ("store.url", url.as_str()),
            ("store.hdfs.config.dir", &config),
            ("store.hdfs.principal", Kdc::USER),
            ("store.hdfs.keytab", &keytab),
            NO_SPOOL,
        ];
        let mut node = Node::prepare(dir, &[&own[..], &OFFLOADING].concat());
        node.set_environment("KRB5_CONFIG", &kdc.config().display().to_string());
        node.start_again().await;
        Self { kdc, hdfs, node }
    }

    /// Offloads everything and restarts the NameNode, so that the next call needs a new connection and a ticket. The node stays frozen
    /// until [`Self::resume`], because its periodic check of the store would otherwise make that call.
    async fn rest(&mut self, load: &mut Load) {
        all_is_offloaded(&self.node, load).await;
        self.signal("-STOP");
        self.hdfs.kill_namenode();
        self.hdfs.start_namenode().expect("it starts");
        self.hdfs.ready().await.expect("it serves again");
    }

    fn resume(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.node.id().to_string()]).status();
        assert!(status.is_ok_and(|status| status.success()), "kill {signal}");
    }
}

async fn run_with_expiring_tickets(protection: Protection) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut site = Secured::start(dir.path(), protection).await;
    let mut load = producer(&site.node, "tickets", 2).await;
    let lifetimes = rounds(2, 6);
    for _ in 0..lifetimes {
        // A connection in use outlives its ticket.
        sleep(Duration::from_secs(u64::from(TICKET_S) + 1)).await;
        one_more(&site.node, committed(&site.node).await).await;
        site.rest(&mut load).await;
        let logins = site.kdc.logins();
        site.resume();
        load.go().await;
        one_more(&site.node, committed(&site.node).await).await;
        assert!(site.kdc.logins() > logins, "nobody logged in");
    }
    let logins = site.kdc.logins();
    let (there, took) = all_is_in_the_store(&mut site.node, load).await;
    site.node.stop().await;
    measured(&format!(
        "HDFS with Kerberos, {protection:?}, {lifetimes} times the life of a ticket: {logins} logins, {there} records \
         acknowledged and there, all offloaded {:.1} s after",
        took.as_secs_f64()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS, Kerberos and librdkafka"]
async fn kerberos_tickets_expire_during_uploads_with_integrity() {
    run_with_expiring_tickets(Protection::Integrity).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS, Kerberos and librdkafka"]
async fn kerberos_tickets_expire_during_uploads_with_privacy() {
    run_with_expiring_tickets(Protection::Privacy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS, Kerberos and librdkafka"]
async fn a_kdc_outage_at_ticket_expiry_fills_the_wal_and_loses_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut site = Secured::start(dir.path(), Protection::Integrity).await;
    let mut load = producer(&site.node, "away", 10).await;
    let bootstrap = site.node.bootstrap();
    let limit = site.node.metric("aquifer_wal_unoffloaded_limit_bytes").await.expect("the node runs");
    for hangs in [false, true] {
        load.run(200).await;
        // Wait for the current connection's ticket to expire.
        let ended = sleep(Duration::from_secs(u64::from(TICKET_S) + 1));
        site.rest(&mut load).await;
        if hangs {
            site.kdc.freeze().expect("it runs");
        } else {
            site.kdc.kill();
        }
        site.resume();
        ended.await;

        // Uploads that wait for the KDC must not block other work.
        let tail = if hangs { "hangs" } else { "refuses" };
        let said = run_script("latency.py", &[&bootstrap, tail, "3", "50"], "latency", LIMIT).await;
        let before = load.counts().await[0];
        load.go().await;
        let start = Instant::now();
        let mut waiting = 0;
        while waiting < limit * 3 / 4 {
            assert!(start.elapsed() < LIMIT, "{waiting} of {limit} bytes wait:\n{}", site.node.log());
            sleep(Duration::from_millis(100)).await;
            waiting = site.node.metric("aquifer_wal_unoffloaded_bytes").await.expect("the node answers");
        }
        sleep(Scale::chosen().seconds(1, 60)).await;
        let during = load.counts().await[0] - before;

        site.kdc.kill();
        site.kdc.restart().await.expect("it starts again");
        let took = all_is_offloaded(&site.node, &mut load).await;
        load.go().await;
        measured(&format!(
            "HDFS with Kerberos, a KDC that {tail} when tickets end: at the tail {}; {during} records acknowledged until {} of \
             {} KiB waited; all offloaded {:.1} s after it was back",
            said[0],
            waiting >> 10,
            limit >> 10,
            took.as_secs_f64()
        ));
    }
    all_is_in_the_store(&mut site.node, load).await;
    site.node.stop().await;
}
