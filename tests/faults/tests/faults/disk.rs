//! Disks that are full, fail, rot or are slow: nothing is acknowledged that is not durable.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_faults::{Cgroup, Failing, FailingDisk, Kept, Load, NO_SPOOL, SmallDisk, measured, settled};
use aquifer_harness::{LIMIT, Node, run_script};
use aquifer_services::http;
use tokio::time::{Instant, sleep};

const MIB: u64 = 1 << 20;
/// Nothing is offloaded in this time: what is read back comes from the WAL.
const NEVER: (&str, &str) = ("store.offload.interval.ms", "3600000");

/// Enough time for a client on a busy machine to count the acknowledgements that it has received.
const HEARD: Duration = Duration::from_millis(1_500);

fn temporary() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

async fn ended(node: &mut Node) -> std::process::ExitStatus {
    let start = Instant::now();
    loop {
        if let Some(status) = node.ended() {
            return status;
        }
        assert!(start.elapsed() < LIMIT, "the node goes on:\n{}", node.log());
        sleep(Duration::from_millis(20)).await;
    }
}

/// Marks all files of a stopped WAL as zeroed, so that later failures hit frames instead of the zeroing.
fn take_for_zeroed(wal: &Path) {
    for entry in fs::read_dir(wal).expect("the WAL is there") {
        let path = entry.expect("the directory can be read").path();
        if path.extension().is_some_and(|kind| kind == "zeroing") {
            fs::rename(&path, path.with_extension("wal")).expect("renamed");
        }
    }
}

/// The disk of the WAL fails under load: the node ends, and what it acknowledged is there after a repair.
async fn a_failing_disk_ends_acknowledgements(failing: Failing, engine: &str) {
    let mut disk =
        FailingDisk::mount(failing, 100 * MIB).expect("a failing disk needs root and loop devices");
    let dir = temporary();
    let wal = disk.path().join("wal").display().to_string();
    let settings = [("wal.dir", wal.as_str()), ("wal.size", "64MiB"), ("wal.io.engine", engine), NEVER];
    let mut node = Node::start(dir.path(), &settings).await;
    let options = ["burst=20"];
    let mut load = Load::start(dir.path(), &node.bootstrap(), "failing", &options).await;
    load.run(500).await;
    node.stop().await;
    take_for_zeroed(Path::new(&wal));
    disk.fail_writes(2 * MIB);
    node.start_again().await;
    let status = ended(&mut node).await;
    assert!(!status.success(), "a node whose disk fails ends with an error");
    let log = node.log();
    assert!(log.contains("the WAL has failed") && log.contains(&wal), "the log names what failed:\n{log}");
    // The producer may not have counted the node's last responses yet.
    sleep(HEARD).await;
    let at_end = load.counts().await;
    disk.repair_disk().await;
    sleep(HEARD).await;
    assert_eq!(load.counts().await[..2], at_end[..2], "nothing is acknowledged by a node that ended");
    node.start_again().await;
    load.run(500).await;
    load.stop().await;
    let history = load.check(dir.path(), Kept::All).await;
    node.stop().await;
    let reason = log.lines().find(|line| line.contains("the WAL has failed")).unwrap_or_default();
    let reason = reason.split("reason=").nth(1).unwrap_or(reason);
    measured(&format!(
        "disk, {failing:?} fail, {engine}: {} records acknowledged before, {} in all and there; {reason}",
        at_end[0],
        history.acknowledged()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, io_uring and librdkafka"]
async fn failing_writes_end_acknowledgements_on_io_uring() {
    a_failing_disk_ends_acknowledgements(Failing::Writes, "io_uring").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, io_uring and librdkafka"]
async fn failing_syncs_end_acknowledgements_on_io_uring() {
    a_failing_disk_ends_acknowledgements(Failing::Syncs, "io_uring").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and librdkafka"]
async fn failing_syncs_end_acknowledgements_on_threads() {
    a_failing_disk_ends_acknowledgements(Failing::Syncs, "threads").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and librdkafka"]
async fn a_full_store_and_then_a_full_wal_are_waited_for() {
    let disk = SmallDisk::mount(200 * MIB).expect("a small disk needs root and loop devices");
    let dir = temporary();
    let store = format!("file://{}", disk.path().join("store").display());
    let settings = [
        ("store.url", store.as_str()),
        ("wal.size", "64MiB"),
        ("wal.unoffloaded.max.bytes", "1GiB"),
        ("wal.retain.after.offload.ms", "0"),
        NO_SPOOL,
    ];
    let mut node = Node::start(dir.path(), &settings).await;
    // Slow enough that all of it fits the disk once there is free space again.
    let options = ["size=40000", "burst=5", "pace_ms=20"];
    let mut load = Load::start(dir.path(), &node.bootstrap(), "full", &options).await;
    load.run(100).await;
    disk.fill();
    let limit = node.metric("aquifer_wal_unoffloaded_limit_bytes").await.expect("the node runs");
    let start = Instant::now();
    let waiting = loop {
        let waiting = node.metric("aquifer_wal_unoffloaded_bytes").await.expect("the node runs");
        // Producers are throttled long before the WAL is full.
        if waiting > limit / 100 * 80 {
            break waiting;
        }
        assert!(start.elapsed() < LIMIT, "the WAL does not fill: {waiting} of {limit} bytes");
        sleep(Duration::from_millis(200)).await;
    };
    loop {
        let answer = http::get(node.http_port(), "/readyz").await.expect("the node runs");
        // The node may first report only that the store is slow, or that producers are waiting.
        let reasons = ["the store is full", "producers are blocked"];
        if answer.status == 503 && reasons.iter().all(|reason| answer.body.contains(reason)) {
            break;
        }
        assert!(start.elapsed() < LIMIT, "a full store looks healthy: {answer:?}");
        sleep(Duration::from_millis(200)).await;
    }
    let said = node.node_command(&["safe-to-stop", "1"]).await;
    assert!(said.contains("the object store is full"), "{said}");
    sleep(Duration::from_secs(3)).await;
    let counts = load.counts().await;
    assert_eq!(counts[1], 0, "clients wait, and hear nothing worse");
    load.rest().await;
    disk.free();
    let took = settled(&node, LIMIT).await;
    let answer = http::get(node.http_port(), "/readyz").await.expect("the node runs");
    assert_eq!(answer.status, 200, "{answer:?}");
    load.go().await;
    load.run(500).await;
    load.stop().await;
    settled(&node, LIMIT).await;
    node.stop().await;
    node.start_again().await;
    load.check(dir.path(), Kept::All).await;
    node.stop().await;
    measured(&format!(
        "store's disk full, then a WAL of 64 MiB: clients wait with {} MiB in it; all offloaded {:.1} s after there was \
         room",
        waiting / MIB,
        took.as_secs_f64()
    ));
}

/// An unmounted volume leaves an empty directory. The node must not write there, or report objects as lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn an_unmounted_store_volume_is_not_written_and_uploads_resume_when_it_returns() {
    let dir = temporary();
    let (mount, elsewhere) = (dir.path().join("mount"), dir.path().join("elsewhere"));
    fs::create_dir(&mount).expect("a directory");
    let store = format!("file://{}", mount.join("store").display());
    let settings = [("store.url", store.as_str()), ("store.offload.interval.ms", "300")];
    let mut node = Node::start(dir.path(), &settings).await;
    let mut load = Load::start(dir.path(), &node.bootstrap(), "gone", &["pace_ms=5"]).await;
    load.run(200).await;
    load.rest().await;
    settled(&node, LIMIT).await;
    load.go().await;
    fs::rename(&mount, &elsewhere).expect("renamed");
    fs::create_dir(&mount).expect("a directory");
    load.run(200).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fs::read_dir(&mount).expect("it is there").count(), 0, "nothing is written below it");
    fs::remove_dir(&mount).expect("empty");
    fs::rename(&elsewhere, &mount).expect("renamed");
    load.run(200).await;
    load.stop().await;
    let took = settled(&node, LIMIT).await;
    node.stop().await;
    node.start_again().await;
    load.check(dir.path(), Kept::All).await;
    node.stop().await;
    measured(&format!(
        "store: its volume went and came back; all offloaded {:.1} s after",
        took.as_secs_f64()
    ));
}

#[tokio::test]
#[ignore = "needs root and loop devices"]
async fn a_larger_wal_and_a_start_on_a_full_disk_take_the_space_of_the_disk_cache() {
    let disk = SmallDisk::mount(200 * MIB).expect("a small disk needs root and loop devices");
    let (dir, wal) = (temporary(), disk.path().join("wal").display().to_string());
    let mut node = Node::start(dir.path(), &[("wal.dir", &wal), ("wal.size", "64MiB")]).await;
    node.stop().await;
    // The broker caches nothing on a disk of this size, so the test writes the file.
    let cached = format!("{wal}/cache/{:020}-{:016x}", 1, 1);
    fs::create_dir(format!("{wal}/cache")).expect("the directory is new");
    fs::write(&cached, vec![1; 80 << 20]).expect("the disk has space");
    node.configure(&[("wal.dir", &wal), ("wal.size", "128MiB")]);
    node.start_again().await;
    assert!(node.log().contains("emptied the disk cache"), "{}", node.log());
    assert!(!Path::new(&cached).exists());
    node.stop().await;
    fs::write(&cached, vec![1; 80 << 20]).expect_err("the disk fills up");
    node.start_again().await;
    assert!(node.log().contains("because its file system is full"), "{}", node.log());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and librdkafka"]
async fn a_full_metadata_disk_rejects_changes_and_loses_nothing() {
    let disk = SmallDisk::mount(64 * MIB).expect("a small disk needs root and loop devices");
    let dir = temporary();
    let metadata = disk.path().join("metadata").display().to_string();
    let mut node = Node::start(dir.path(), &[("metadata.dir", &metadata)]).await;
    let bootstrap = node.bootstrap();
    let mut load = Load::start(dir.path(), &bootstrap, "metadata", &["burst=20"]).await;
    load.run(300).await;
    disk.fill();
    let create = ["create-topic", &bootstrap, "refused"];
    let refused = run_script("topic.py", &create, "error", LIMIT).await;
    assert_eq!(refused.len(), 1, "a topic that cannot be made durable is refused");
    load.run(1_000).await;
    assert!(node.ended().is_none(), "the node serves on:\n{}", node.log());
    disk.free();
    let start = Instant::now();
    let create = ["create-topic", &bootstrap, "made"];
    let made = run_script("topic.py", &create, "created", LIMIT).await;
    assert_eq!(made, ["created made"]);
    load.run(300).await;
    load.stop().await;
    settled(&node, LIMIT).await;
    let took = start.elapsed();
    node.kill();
    node.start_again().await;
    load.check(dir.path(), Kept::All).await;
    node.stop().await;
    measured(&format!(
        "metadata disk full: produce goes on, a new topic is refused ({}); all offloaded {:.1} s after there was room",
        refused[0],
        took.as_secs_f64()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn a_damaged_last_frame_is_reported_and_discarded_only_on_request() {
    let dir = temporary();
    let settings = [NEVER, ("wal.size", "64MiB")];
    let mut node = Node::start(dir.path(), &settings).await;
    let write = ["write-marked", &node.bootstrap(), "marked", "20"];
    run_script("topic.py", &write, "written", LIMIT).await;
    // Long enough for the idle frame that confirms the last frame.
    sleep(Duration::from_millis(200)).await;
    node.kill();
    damage(&dir.path().join("wal"), b"MARKED-0019-");
    let failed = node.try_start_again().await.expect_err("the last acknowledged frame is damaged");
    let words = ["damaged", "wal.accept.loss"];
    assert!(words.iter().all(|word| failed.output.contains(word)), "{}", failed.output);
    let printed = failed
        .output
        .split("wal.accept.loss=")
        .nth(1)
        .and_then(|rest| rest.split(|c: char| c.is_whitespace() || "',;)\"".contains(c)).next());
    let printed =
        printed.unwrap_or_else(|| panic!("the value to give is not told:\n{}", failed.output)).to_owned();
    node.configure(&[NEVER, ("wal.size", "64MiB"), ("wal.accept.loss", &printed)]);
    node.start_again().await;
    let read = ["read", &node.bootstrap(), "marked", "0"];
    let read = run_script("topic.py", &read, "read", LIMIT).await;
    assert_eq!(read, ["read 19"], "what lies before the damage is there");
    node.stop().await;
}

/// Inverts one byte where `marker` stands in one of the files of a directory.
fn damage(dir: &Path, marker: &[u8]) {
    let files: Vec<PathBuf> =
        fs::read_dir(dir).expect("the WAL is there").flatten().map(|entry| entry.path()).collect();
    for path in files.into_iter().filter(|path| path.is_file()) {
        let bytes = fs::read(&path).expect("the WAL can be read");
        if let Some(position) = bytes.windows(marker.len()).position(|window| window == marker) {
            let file = fs::File::options().write(true).open(&path).expect("the WAL can be opened");
            file.write_all_at(&[bytes[position] ^ 0xff], position as u64).expect("the WAL can be written");
            file.sync_all().expect("the WAL can be synced");
            return;
        }
    }
    panic!("no file of {} has the marker", dir.display());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, cgroups and librdkafka"]
async fn a_disk_a_hundred_times_slower_costs_time_only() {
    /// The throttled rate, on a device that can do thousands.
    const WRITES_PER_SECOND: u32 = 20;
    let disk = SmallDisk::mount(120 * MIB).expect("a small disk needs root and loop devices");
    let group = Cgroup::with_io_controller().expect("a slow disk needs root and a cgroup I/O controller");
    let dir = temporary();
    let wal = disk.path().join("wal").display().to_string();
    let mut node = Node::prepare(dir.path(), &[("wal.dir", &wal), ("wal.size", "64MiB")]);
    group.confine(&mut node);
    node.start_again().await;
    let options = ["burst=20"];
    let mut load = Load::start(dir.path(), &node.bootstrap(), "slow", &options).await;
    load.run(500).await;
    group.limit_writes(&disk.device(), Some(WRITES_PER_SECOND));
    let start = Instant::now();
    load.run(1_000).await;
    let slow = start.elapsed();
    group.limit_writes(&disk.device(), None);
    load.run(500).await;
    load.stop().await;
    node.kill();
    node.start_again().await;
    load.check(dir.path(), Kept::All).await;
    node.stop().await;
    measured(&format!(
        "disk with {WRITES_PER_SECOND} writes a second: 1 000 records acknowledged in {:.1} s, nothing failed",
        slow.as_secs_f64()
    ));
}
