//! A restore or a table ends while it waits for the store. Readers share such requests, so consumers must still get the object.

use std::time::Duration;

use aquifer_harness::{Cluster, until};
use aquifer_services::{Fault, Minio, Proxy};
use serde_json::json;
use tempfile::TempDir;

use super::cluster::{settings, start_cluster};
use super::records::Records;
use super::stores::{on_minio, start_minio};

/// Longer than the 10 s for which a table waits for records.
const DELAY: Duration = Duration::from_secs(15);

/// One node without a disk cache, whose topic `orders` has two objects in the store.
struct Site {
    cluster: Cluster,
    proxy: Proxy,
    _minio: Minio,
    _dir: TempDir,
}

impl Site {
    async fn start() -> Self {
        let (dir, minio) = (TempDir::new().expect("a temporary directory"), start_minio().await);
        let proxy = Proxy::start(minio.port()).await;
        let own = settings(&[
            ("store.s3.endpoint", &proxy.endpoint()),
            ("store.journal.interval.ms", "1000"),
            ("store.journal.keep.ms", "86400000"),
            ("delete.topic.grace.ms", "86400000"),
            ("cache.disk.bytes", "0"),
            ("table.store.url", &format!("file://{}", dir.path().join("warehouse").display())),
        ]);
        let cluster =
            start_cluster(dir.path(), &[1], &[on_minio("store", &minio, "reads"), own].concat()).await;
        let mut records = Records::connect(&cluster).await;
        records.run("create orders 1").await;
        // The opening of the partition reads the index of the second object, but not that of the first.
        for value in ["old", "new"] {
            records.run(&format!("write orders {value} 0 100")).await;
            cluster.until_restore_point().await;
        }
        Self { cluster, proxy, _minio: minio, _dir: dir }
    }

    fn delay_reads(&self) {
        self.proxy.inject(usize::MAX, "GET", "/data/", Fault::Delay(DELAY));
    }

    async fn until_read_is_delayed(&self) {
        until("the node reads an object", async || (self.proxy.met() > 0).then_some(())).await;
    }

    async fn assert_readable(&self) {
        let mut records = Records::connect(&self.cluster).await;
        assert_eq!(records.run("read orders").await, "0=old:0..100 100=new:0..100");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn the_object_that_a_cancelled_restore_was_reading_stays_readable() {
    let mut site = Site::start().await;
    let point = site.cluster.json(1, "store status").await["restore_point"]["id"].clone();
    // The restarted node does not open a deleted topic, so the restore is the first to read its objects.
    site.cluster.client("topic delete orders --yes").await;
    site.cluster.restart(1).await;

    site.delay_reads();
    site.cluster.json(1, &format!("topic restore orders --point {point} --as copy --no-wait")).await;
    site.until_read_is_delayed().await;
    site.cluster.json(1, "topic cancel-restore copy").await;

    site.proxy.heal();
    site.cluster.json(1, "topic undelete orders").await;
    site.assert_readable().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO and librdkafka"]
async fn the_object_that_a_dropped_table_was_reading_stays_readable() {
    let mut site = Site::start().await;
    site.cluster.restart(1).await;

    site.delay_reads();
    site.cluster.client("config alter topic orders --set table.enable=true").await;
    site.until_read_is_delayed().await;
    site.cluster.client("config alter topic orders --set table.enable=false").await;
    site.cluster.json(1, "table drop orders --yes").await;
    until("the table is gone", async || {
        (site.cluster.json(1, "table status").await == json!([])).then_some(())
    })
    .await;

    site.proxy.heal();
    site.assert_readable().await;
}
