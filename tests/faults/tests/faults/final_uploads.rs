//! Large partitions reach the store once, also across a move, a takeover and an outage of the store.

use aquifer_faults::{Kept, Load, settled};
use aquifer_harness::{Cluster, LIMIT, until, until_metric};

use crate::recovery::cluster::{settings, start_cluster};
use crate::recovery::stores::{on_minio, start_minio};

const RECORD_BYTES: u64 = 100_000;
/// Uploads that are not final would be merged within seconds. Consumers read from the store.
const SETTINGS: [(&str, &str); 9] = [
    ("store.offload.bytes", "12MiB"),
    // Uploads must begin by their size. Within the harness's short interval, a broker receives too little for a final object.
    ("store.offload.interval.ms", "5000"),
    ("store.merge.min.uploads", "4"),
    ("store.merge.age.ms", "1000"),
    ("store.merge.interval.ms", "200"),
    ("store.seal.min.ranges", "4"),
    ("cache.log.bytes", "1MiB"),
    ("cache.disk.bytes", "0"),
    ("wal.unoffloaded.max.bytes", "128MiB"),
];

async fn merged_bytes(cluster: &Cluster) -> u64 {
    cluster.sum("aquifer_merge_written_bytes_total").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn large_partitions_are_not_merged_and_lose_nothing_in_a_move_a_takeover_and_an_outage() {
    let (minio, temporary) = (start_minio().await, tempfile::tempdir().expect("a temporary directory"));
    let (dir, settings) = (temporary.path(), [on_minio("store", &minio, "final"), settings(&SETTINGS)]);
    let mut cluster = start_cluster(dir, &[1, 2, 3], &settings.concat()).await;
    let options = [&format!("size={}", 2 * RECORD_BYTES), "bytes_per_s=40000000", "partitions=6"];
    let mut load = Load::start(dir, &cluster.bootstrap(), "events", &options).await;
    load.run(2_400).await;
    until("ranges are sealed", async || (cluster.sum("aquifer_ranges_sealed_total").await > 0).then_some(()))
        .await;
    let merged = merged_bytes(&cluster).await;
    assert!(merged < 240 * RECORD_BYTES, "merges have written {merged} bytes");

    cluster.restart(1).await;
    load.run_everywhere(50).await;
    cluster.kill(&[2]);
    load.run_everywhere(50).await;
    cluster.start_nodes(&[2]).await;
    minio.freeze().expect("MinIO runs");
    until_metric(cluster.node(3), "aquifer_spool_waiting_objects", LIMIT, |objects| objects > 0).await;
    load.stop().await;
    minio.thaw().expect("MinIO runs");
    settled(cluster.node(3), LIMIT).await;
    assert_eq!(load.check(dir, Kept::All).await.failed(), 0, "records have failed");
    let report = cluster.run(1, "store verify --checksums --json").await.json(0);
    assert_eq!(report["totals"]["bad_objects"], 0, "{report}");
}
