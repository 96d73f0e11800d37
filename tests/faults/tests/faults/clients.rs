//! With thousands of misbehaving clients, other clients make progress and memory stays within its budget.

use std::path::Path;
use std::time::Duration;

use aquifer_faults::{Cgroup, Hostile, Kept, Latency, Load, Scale, fetch, framed, measured, read};
use aquifer_harness::{LIMIT, Node, memory_mib};
use tokio::time::sleep;

/// The documented memory limit: caches, requests in flight and process overhead.
const MEMORY_MIB: u64 = 512;
/// Longest request that a node takes.
const MAX_REQUEST: usize = 100 << 20;
/// The bytes sent of a partial Produce request, enough for the node to reserve memory for the whole request.
const BEGUN: usize = 70_000;

async fn latency(node: &Node, topic: &str, seconds: u64) -> Latency {
    Latency::measure(&node.bootstrap(), topic, seconds).await
}

/// A Produce request (version 9) of `size` bytes of which little was sent.
fn begun_produce(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; BEGUN];
    bytes[..10].copy_from_slice(&[0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff]);
    framed(&bytes, size)
}

/// A node with a topic `data` that is larger than what sockets hold.
async fn filled(dir: &Path, settings: &[(&str, &str)]) -> Node {
    let node = Node::start(dir, settings).await;
    let options = ["size=40000", "partitions=1", "pace_ms=0"];
    let mut load = Load::start(dir, &node.bootstrap(), "data", &options).await;
    load.run(1_500).await;
    load.stop().await;
    load.check(dir, Kept::All).await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn thousands_of_clients_that_misbehave_are_hardly_noticed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let scale = Scale::chosen();
    let mut node = filled(dir.path(), &[]).await;
    let seconds = scale.of(4, 30);
    let without = latency(&node, "without", seconds).await;
    let (rest, _) = memory_mib(node.id());

    let mut hostile = Hostile::against(node.port());
    hostile.send_and_sleep(scale.of(1_000, 2_500), &[]).await;
    hostile.send_and_sleep(scale.of(300, 800), &framed(&[0, 3, 0], 60)).await;
    // Each asks for megabytes, and reads nothing.
    let much = fetch("data", 0, 0, Duration::ZERO, [1, 8 << 20]);
    hostile.send_and_sleep(scale.of(100, 500), &much).await;
    hostile.trickle(scale.of(50, 100), &much, false).await;
    let waiting = fetch("without", 0, i64::from(i32::MAX), Duration::from_secs(300), [1 << 20, 1 << 20]);
    hostile.send_and_sleep(scale.of(10, 100), &waiting).await;
    let waiting = fetch("empty", 0, 0, Duration::from_secs(300), [1 << 20, 1 << 20]);
    hostile.send_and_sleep(1_000, &waiting).await;
    // Each client pipelines hundreds of requests without reading a response.
    hostile.send_and_sleep(5, &much.repeat(500)).await;
    let with = latency(&node, "with", seconds).await;
    let (now, most) = memory_mib(node.id());
    let count = hostile.count();
    drop(hostile);
    read(&node.bootstrap(), "data", 1, 40_000, &dir.path().join("again"), &[]).await;
    node.stop().await;
    measured(&format!(
        "clients: {without} alone; {with} beside {count} that misbehave; \
         memory {rest} MiB before, {now} MiB with them, {most} MiB at most"
    ));
    assert!(most <= MEMORY_MIB, "the node held {most} MiB");
    with.assert_close_to(without);
}

#[tokio::test]
#[ignore = "needs the binary"]
async fn a_silent_connection_takes_little_memory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    let (before, _) = memory_mib(node.id());
    let mut hostile = Hostile::against(node.port());
    hostile.send_and_sleep(3_000, &[]).await;
    // The node accepts connections in order.
    assert!(hostile.answered(&metadata(None), LIMIT).await, "the node responds");
    let kib = memory_mib(node.id()).0.saturating_sub(before) * 1024 / 3_000;
    drop(hostile);
    node.stop().await;
    measured(&format!("clients: a silent connection takes {kib} KiB"));
    assert!(kib <= 30, "a connection takes {kib} KiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn incomplete_requests_do_not_delay_other_clients() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = filled(dir.path(), &[]).await;
    let control = latency(&node, "control", 3).await;
    let mut hostile = Hostile::against(node.port());
    // Any two of these would take all memory that there is for requests, and each stays for a second.
    let count = Scale::chosen().of(300, 1_000);
    hostile.trickle(count, &begun_produce(90 << 20), true).await;
    hostile.trickle(200, &begun_produce(1 << 20), true).await;
    let mut other = begun_produce(90 << 20);
    other[4..8].copy_from_slice(&[0, 11, 0, 5]);
    hostile.trickle(count, &other, true).await;
    let said = latency(&node, "beside", 3).await;
    let (_, most) = memory_mib(node.id());
    drop(hostile);
    node.stop().await;
    let count = 2 * count + 200;
    measured(&format!("clients: {said} beside {count} requests that trickle in; memory {most} MiB at most"));
    said.assert_close_to(control);
    assert!(most <= MEMORY_MIB, "the node held {most} MiB");
}

/// A Metadata request (version 4) for this topic, which may be created, or for all.
fn metadata(topic: Option<&str>) -> Vec<u8> {
    let mut bytes = vec![0, 3, 0, 4, 0, 0, 0, 1, 0xff, 0xff];
    match topic {
        None => bytes.extend((-1_i32).to_be_bytes()),
        Some(name) => {
            bytes.extend(1_i32.to_be_bytes());
            bytes.extend(u16::try_from(name.len()).expect("short").to_be_bytes());
            bytes.extend(name.as_bytes());
        }
    }
    bytes.push(1);
    framed(&bytes, bytes.len())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn unread_metadata_responses_stay_within_the_memory_limit() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[("num.partitions", "5000")]).await;
    let mut hostile = Hostile::against(node.port());
    assert!(hostile.answered(&metadata(Some("wide")), LIMIT).await, "the topic is created");
    let (before, _) = memory_mib(node.id());
    let count = Scale::chosen().of(500, 2_000);
    hostile.send_and_sleep(count, &metadata(None).repeat(100)).await;
    let said = latency(&node, "beside", 3).await;
    assert!(hostile.answered(&metadata(Some("wide")), LIMIT).await, "who reads gets it too");
    let (_, most) = memory_mib(node.id());
    drop(hostile);
    node.stop().await;
    measured(&format!(
        "clients: {said} beside {count} that ask for 13 MB of metadata and read nothing; memory {before} MiB before, {most} MiB at most"
    ));
    assert!(most <= MEMORY_MIB, "the node held {most} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn unread_responses_do_not_delay_other_clients() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = filled(dir.path(), &[]).await;
    let control = latency(&node, "control", 3).await;
    let mut hostile = Hostile::against(node.port());
    let much = fetch("data", 0, 0, Duration::ZERO, [1, 50 << 20]);
    hostile.trickle(300, &much, false).await;
    sleep(Duration::from_secs(1)).await;
    let said = latency(&node, "beside", 3).await;
    let (_, most) = memory_mib(node.id());
    drop(hostile);
    node.stop().await;
    measured(&format!("clients: {said} beside 300 that read one byte a second; memory {most} MiB at most"));
    said.assert_close_to(control);
    assert!(most <= MEMORY_MIB, "the node held {most} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the aquifer binary"]
async fn a_request_of_every_size_limit_is_answered_or_closed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    let hostile = Hostile::against(node.port());
    let api_versions = [0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    assert!(hostile.answered(&framed(&api_versions, api_versions.len()), LIMIT).await);
    for size in [0_usize, 1, 2, 7, MAX_REQUEST + 1, i32::MAX as usize, 1 << 31, u32::MAX as usize] {
        let bytes = framed(&api_versions[..size.min(7)], size);
        assert!(!hostile.answered(&bytes, LIMIT).await, "a request of {size} bytes gets no answer");
    }
    for size in [(64 << 10) - 1, 64 << 10, (64 << 10) + 1, 1 << 20, MAX_REQUEST - 1, MAX_REQUEST] {
        // Zeros decode as no topics and no batches. The node reads the whole request, whatever it responds.
        let mut bytes = vec![0; size];
        bytes[..10].copy_from_slice(&[0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff]);
        hostile.answered(&framed(&bytes, size), LIMIT).await;
    }
    assert!(node.ended().is_none(), "the node serves on");
    assert!(hostile.answered(&framed(&api_versions, api_versions.len()), LIMIT).await);
    let (_, most) = memory_mib(node.id());
    node.stop().await;
    measured(&format!(
        "clients: requests of 0 bytes to {MAX_REQUEST}, and beyond; memory {most} MiB at most"
    ));
}

/// Records that the producers of these loads know to be acknowledged.
async fn acknowledged(loads: &mut [Load]) -> u64 {
    let mut sum = 0;
    for load in loads {
        sum += load.counts().await[0];
    }
    sum
}

/// Acknowledged records per second, measured over `time`.
async fn rate(loads: &mut [Load], time: Duration) -> f64 {
    let before = acknowledged(loads).await;
    sleep(time).await;
    (acknowledged(loads).await - before) as f64 / time.as_secs_f64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, cgroups and librdkafka"]
async fn overload_in_512_mib_kills_nothing() {
    let group = Cgroup::with_memory_limit(512 << 20)
        .expect("a memory limit needs root and a cgroup memory controller");
    let dir = tempfile::tempdir().expect("a temporary directory");
    // The node detects the limit, and sizes its budgets accordingly.
    let settings = [
        ("wal.size", "1GiB"),
        ("log.retention.check.interval.ms", "1000"),
        ("store.delete.delay.ms", "10000"),
    ];
    let mut node = Node::prepare(dir.path(), &settings);
    group.confine(&mut node);
    node.start_again().await;
    let bootstrap = node.bootstrap();
    let mut loads = Vec::new();
    for topic in ["one", "two", "three"] {
        let mut options = vec!["size=40000", "partitions=16", "pace_ms=0", "burst=200"];
        // In ten minutes far more is written than the disk holds.
        options.extend(Scale::chosen().of(None, Some("config.retention.bytes=100000000")));
        let load = Load::start(dir.path(), &bootstrap, topic, &options).await;
        loads.push(load);
    }
    let kept = Scale::chosen().of(Kept::All, Kept::Tail);
    let alone = Scale::chosen().seconds(5, 30);
    let best = rate(&mut loads, alone).await;
    let mut hostile = Hostile::against(node.port());
    for partition in 0..16 {
        let much = fetch("one", partition, 0, Duration::ZERO, [1, 50 << 20]);
        hostile.send_and_sleep(20, &much).await;
    }
    let lasts = Scale::chosen().seconds(10, 180);
    let overloaded = rate(&mut loads, lasts).await;
    assert!(node.ended().is_none() && group.oom_kills() == 0, "out of memory:\n{}", node.log());
    let (_, most) = memory_mib(node.id());
    let limit_met = group.memory_limit_hits();
    drop(hostile);
    // The disk's speed may vary, so the control is the better of the rates before and after.
    let best = rate(&mut loads, alone).await.max(best);
    let acknowledged = acknowledged(&mut loads).await;
    for load in &mut loads {
        load.stop().await;
    }
    for load in &loads {
        load.check(dir.path(), kept).await;
    }
    // The WAL contains more than half a GiB of offloaded records, which a restart must scan without keeping
    // them in memory.
    node.kill();
    node.start_again().await;
    let (_, most_at_start) = memory_mib(node.id());
    assert!(most_at_start <= most, "{most_at_start} MiB at a start, {most} under load");
    node.stop().await;
    measured(&format!(
        "overload in a memory group of 512 MiB for {lasts:?}: {overloaded:.0} records of 20 kB a second, {:.0} % of the best \
         without consumers; {acknowledged} acknowledged and there; the node held {most} MiB at most, and the group's limit \
         (page cache included) was met {limit_met} times; started again after kill -9 it held {most_at_start} MiB",
        100.0 * overloaded / best
    ));
}
