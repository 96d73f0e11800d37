//! What an administrator does: topics, partitions, configs, offsets, retention.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, Target, run_script};

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn an_administrator_manages_topics_configs_offsets_and_groups() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), &[]).await;
    let said = run_script("admin.py", &[&node.bootstrap()], "done", LIMIT).await;
    assert_eq!(said, ["done"]);
    node.stop().await;
}

/// Settings that make retention and object deletion immediate.
const AT_ONCE: [(&str, &str); 4] = [
    ("log.retention.check.interval.ms", "200"),
    ("store.delete.delay.ms", "0"),
    ("store.offload.bytes", "1MiB"),
    ("wal.retain.after.offload.ms", "0"),
];

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn retention_by_size_removes_objects_from_the_store() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &AT_ONCE).await;
    let bootstrap = node.bootstrap();
    // 20 MB, of which the newest 2 MB are to stay.
    let write = ["write", &bootstrap, "short", "2000", "10000", "retention.bytes=2000000"];
    run_script("fill.py", &write, "written", LIMIT).await;
    // The new start offset depends on the size of the oldest retained object.
    run_script("fill.py", &["await-start", &bootstrap, "short", "1"], "start", LIMIT).await;
    // Like a Kafka segment, an object is deleted only if the remaining objects reach the retention size. So
    // the total without the oldest object is below that size, apart from indexes.
    let data = node.dir().join("store/data");
    eventually(|| {
        let sizes = object_sizes(&data);
        let newer = sizes.iter().skip(1).sum::<u64>();
        let indexes = sizes.len() as u64 * (4 << 10);
        (newer < 2_000_000 + indexes).then_some(()).ok_or(format!("objects of {sizes:?} bytes"))
    })
    .await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn retention_by_time_and_topic_deletion_empty_the_store() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &AT_ONCE).await;
    let bootstrap = node.bootstrap();
    let write = ["write", &bootstrap, "timed", "1000", "10000", "retention.ms=500"];
    run_script("fill.py", &write, "written", LIMIT).await;
    let start = run_script("fill.py", &["await-start", &bootstrap, "timed", "1000"], "start", LIMIT).await;
    assert_eq!(start, ["start 1000"]);
    let write = ["write", &bootstrap, "deleted", "1000", "10000"];
    run_script("fill.py", &write, "written", LIMIT).await;
    let delete = ["delete-topic", &bootstrap, "deleted"];
    run_script("fill.py", &delete, "deleted", LIMIT).await;
    // Of the 20 MB, only the first topic's checkpoint remains, in an object that is too small to be rewritten
    // (64 KiB).
    let data = node.dir().join("store/data");
    eventually(|| {
        let sizes = object_sizes(&data);
        (sizes.len() <= 1 && sizes.iter().sum::<u64>() < 64 << 10)
            .then_some(())
            .ok_or(format!("objects of {sizes:?} bytes"))
    })
    .await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn deleting_records_deletes_their_objects() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &AT_ONCE).await;
    let bootstrap = node.bootstrap();
    // Several objects, of which the first half is deleted, and then all.
    for name in ["gone", "kept"] {
        let write = ["write", &bootstrap, name, "1000", "10000"];
        run_script("fill.py", &write, "written", LIMIT).await;
    }
    let data = node.dir().join("store/data");
    let total = || object_sizes(&data).iter().sum::<u64>();
    let delete = async |offset: &str| {
        let delete = ["delete-records", &bootstrap, "gone", offset];
        run_script("fill.py", &delete, "deleted", LIMIT).await
    };
    // Wait until all records are uploaded before deleting any.
    eventually(|| (total() >= 20_000_000).then_some(()).ok_or(format!("objects of {} bytes", total()))).await;
    let below = |limit: u64| {
        let total = total();
        (total < limit).then_some(()).ok_or(format!("objects of {total} bytes"))
    };
    assert_eq!(delete("500").await, ["deleted up to 500"]);
    // The object in which offset 500 lies stays whole; an object has about 1 MiB here.
    eventually(|| below(15_000_000 + 4 * (1 << 20))).await;
    assert_eq!(delete("-1").await, ["deleted up to 1000"]);
    eventually(|| below(10_000_000 + 4 * (1 << 20))).await;
    let read = run_script("fill.py", &["read", &bootstrap, "kept", "0"], "", LIMIT).await;
    assert_eq!(read, ["read 1000"], "the other topic is whole");
    node.stop().await;
    node.start_again().await;
    let start = run_script("fill.py", &["await-start", &bootstrap, "gone", "1000"], "start", LIMIT).await;
    assert_eq!(start, ["start 1000"], "also after a restart");
    let read = run_script("fill.py", &["read", &bootstrap, "kept", "0"], "", LIMIT).await;
    assert_eq!(read, ["read 1000"], "also after a restart");
    node.stop().await;
}

/// Polls `look` until it succeeds. On a timeout, its error becomes the failure message.
async fn eventually(look: impl Fn() -> Result<(), String>) {
    let found = async {
        while look().is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if tokio::time::timeout(LIMIT, found).await.is_err() {
        look().expect("it comes in time");
    }
}

/// The sizes of all objects in name order, which is oldest first.
fn object_sizes(data: &Path) -> Vec<u64> {
    let mut objects: Vec<(PathBuf, u64)> = files(data);
    objects.sort();
    objects.into_iter().map(|(_, size)| size).collect()
}

fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => found.extend(files(&entry.path())),
            Ok(metadata) => found.push((entry.path(), metadata.len())),
            // Deleted during the scan.
            Err(_) => {}
        }
    }
    found
}
