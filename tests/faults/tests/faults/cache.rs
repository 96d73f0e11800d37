//! With its default options, the disk cache serves merges and replays. It is never needed, and hides no damage of the store.

use std::fs;
use std::os::unix::fs::symlink;

use aquifer_faults::{Kept, Load, SmallDisk, settled};
use aquifer_harness::{LIMIT, until, until_metric};
use tokio::time::timeout;

use crate::recovery::cluster::{settings, start_cluster};
use crate::recovery::stores::{files, on_minio, start_minio};

const DOWNLOADED: &str = r#"aquifer_store_bytes_total{operation="get"}"#;
/// The records exceed the memory caches, and are merged and sealed within seconds.
const SETTINGS: [(&str, &str); 9] = [
    ("cache.log.bytes", "1MiB"),
    ("cache.block.bytes", "8MiB"),
    ("store.offload.bytes", "1MiB"),
    ("store.offload.interval.ms", "250"),
    ("store.merge.object.bytes", "16MiB"),
    ("store.merge.min.uploads", "4"),
    ("store.merge.age.ms", "1000"),
    ("store.merge.interval.ms", "200"),
    ("store.seal.min.ranges", "2"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn cached_records_are_replayed_while_the_store_is_frozen() {
    let (minio, temporary) = (start_minio().await, tempfile::tempdir().expect("a temporary directory"));
    let (dir, settings) = (temporary.path(), [on_minio("store", &minio, "cached"), settings(&SETTINGS)]);
    let mut cluster = start_cluster(dir, &[1], &settings.concat()).await;
    let options = ["size=20000", "bytes_per_s=8000000"];
    let mut load = Load::start(dir, &cluster.bootstrap(), "events", &options).await;
    load.run(3_000).await;
    for name in ["aquifer_ranges_merged_total", "aquifer_ranges_sealed_total"] {
        until_metric(cluster.node(1), name, LIMIT, |ranges| ranges > 0).await;
    }
    load.stop().await;
    settled(cluster.node(1), LIMIT).await;
    let replay = async |when| timeout(LIMIT, load.check(dir, Kept::All)).await.expect(when);
    let written = replay("a replay with the store").await.acknowledged() as u64 * 10_000;
    let downloaded = cluster.sum(DOWNLOADED).await;
    assert!(downloaded < written / 10, "{downloaded} bytes were downloaded for {written}");

    minio.freeze().expect("MinIO runs");
    replay("a replay without the store").await;
    // A kill loses the objects that have not reached the drive.
    cluster.stop(1).await;
    cluster.start_nodes(&[1]).await;
    replay("a replay without the store, after a restart").await;
    minio.thaw().expect("MinIO runs");
    until_metric(cluster.node(1), "aquifer_store_away_seconds", LIMIT, |seconds| seconds == 0).await;

    // The largest object is not merged again.
    let cache = cluster.node(1).dir().join("wal/cache");
    let finished = files(&cache).into_iter().filter(|path| path.extension().is_none());
    let file = finished.max_by_key(|path| path.metadata().map_or(0, |it| it.len())).expect("a cached object");
    let name = file.file_name().and_then(|name| name.to_str()?.split('-').next()).expect("an object id");
    let key = minio.keys("aquifer").into_iter().find(|key| key.contains("/data/") && key.ends_with(name));
    let (target, copy) = (format!("store/aquifer/{}", key.expect("a stored object")), dir.join("object"));
    let mut bytes = fs::read(file).expect("the file can be read");
    bytes[100_000] ^= 1;
    fs::write(&copy, &bytes).expect("the file can be written");
    minio.mc(&["cp", &copy.display().to_string(), &target]);
    let report = cluster.run(1, "store verify --checksums --json").await.json(1);
    assert_eq!(report["totals"]["bad_objects"], 1, "{report}");
    until_metric(cluster.node(1), "aquifer_objects_healed_total", LIMIT, |objects| objects == 1).await;
    let report = cluster.run(1, "store verify --checksums --json").await.json(0);
    assert_eq!(report["totals"]["bad_objects"], 0, "{report}");

    let mut later = Load::start(dir, &cluster.bootstrap(), "later", &["size=20000", "burst=2"]).await;
    later.run(100).await;
    cluster.node(1).delete_cache();
    replay("a replay without the cache").await;
    assert!(cluster.sum("aquifer_disk_cache_miss_bytes_total").await > written / 2);
    until("the cache fills again", async || files(&cache).pop_first()).await;
    later.stop().await;
    assert_eq!(later.check(dir, Kept::All).await.failed(), 0, "records have failed");
    assert_eq!(cluster.sum("aquifer_disk_cache_damaged_objects_total").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn the_cache_of_a_restarted_broker_serves_the_new_leaders_while_the_store_is_frozen() {
    let (minio, temporary) = (start_minio().await, tempfile::tempdir().expect("a temporary directory"));
    let stay = settings(&[("auto.leader.rebalance.enable", "false")]);
    let (dir, settings) = (temporary.path(), [on_minio("store", &minio, "moved"), settings(&SETTINGS), stay]);
    let mut cluster = start_cluster(dir, &[1, 2, 3], &settings.concat()).await;
    let mut load =
        Load::start(dir, &cluster.bootstrap(), "events", &["size=20000", "bytes_per_s=8000000"]).await;
    load.run(2_000).await;
    load.stop().await;
    // Otherwise the records that a slow store has not received yet are read from the spool.
    settled(cluster.node(2), LIMIT).await;
    minio.freeze().expect("MinIO runs");
    cluster.stop(2).await;
    cluster.start_nodes(&[2]).await;
    timeout(LIMIT, load.check(dir, Kept::All)).await.expect("a replay without the store");
    until_metric(cluster.node(2), "aquifer_disk_cache_hit_bytes_total", LIMIT, |bytes| bytes > 1_000_000)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, librdkafka, root and loop devices"]
async fn a_cache_and_a_spool_on_drives_of_their_own_have_their_own_space_and_are_checked() {
    const GIB: u64 = 1 << 30;
    let (minio, temporary) = (start_minio().await, tempfile::tempdir().expect("a temporary directory"));
    let drives = [6 * GIB, 2 * GIB].map(|bytes| SmallDisk::mount(bytes).expect("a drive"));
    let (dir, settings) = (temporary.path(), [on_minio("store", &minio, "drives"), settings(&SETTINGS)]);
    let mut cluster = start_cluster(dir, &[1], &settings.concat()).await;
    cluster.stop(1).await;
    for (name, drive) in ["cache", "spool"].into_iter().zip(&drives) {
        let directory = cluster.node(1).dir().join("wal").join(name);
        let _ = fs::remove_dir_all(&directory);
        symlink(drive.path(), directory).expect("a link");
    }
    cluster.start_nodes(&[1]).await;
    let node = cluster.node(1);
    // The spool's default size is half of its drive, but the cache takes all of its own drive except 2 GiB.
    until_metric(node, "aquifer_disk_cache_limit_bytes", LIMIT, |bytes| bytes > 3 * GIB).await;
    let room = until_metric(node, "aquifer_spool_room_bytes", LIMIT, |bytes| bytes > 0).await;

    let mut load =
        Load::start(dir, &cluster.bootstrap(), "events", &["size=20000", "bytes_per_s=8000000"]).await;
    until_metric(node, "aquifer_disk_cache_bytes", LIMIT, |bytes| bytes > 30_000_000).await;
    minio.freeze().expect("MinIO runs");
    until_metric(node, "aquifer_spool_room_bytes", LIMIT, |bytes| bytes < room - 1_000_000).await;
    load.stop().await;
    minio.thaw().expect("MinIO runs");
    settled(node, LIMIT).await;
    assert_eq!(load.check(dir, Kept::All).await.failed(), 0, "records have failed");
    assert!(!files(drives[0].path()).is_empty());

    let mut doctor = tokio::process::Command::new(aquifer_harness::aquifer());
    doctor.args(["doctor", "--skip-store", "--config"]).arg(node.dir().join("node.properties"));
    let report = String::from_utf8(doctor.output().await.expect("it runs").stdout).expect("UTF-8");
    assert!(report.contains("wal.dir/cache") && report.contains("wal.dir/spool"), "{report}");

    cluster.stop(1).await;
    for name in ["cache", "spool"] {
        fs::remove_file(cluster.node(1).dir().join("wal").join(name)).expect("it is a link");
    }
    cluster.start_nodes(&[1]).await;
    let conditions = cluster.until_condition("disk-suspect", Some(1)).await["conditions"].to_string();
    assert!(
        conditions.contains("wal/cache and of ") && conditions.contains("wal/spool is not"),
        "{conditions}"
    );
}
