//! Uploads to an HDFS whose DataNodes fill up and die. The cases share one cluster, which loses its DataNodes one after another.

use std::time::Duration;

use aquifer_objects::{Effect, ErrorKind, HdfsOptions, Store, StoreError, StoreOptions, Upload, try_out};
use aquifer_services::Hdfs;
use tokio::time::timeout;

use crate::hdfs_site::until;
use crate::suite::{open_store, options, pattern};

const MIB: usize = 1 << 20;
const SETTINGS: [(&str, &str); 3] = [
    ("dfs.namenode.ec.system.default.policy", "RS-3-2-1024k"),
    ("dfs.namenode.redundancy.considerLoad", "false"),
    // A DataNode counts as dead after ten missed heartbeats.
    ("dfs.namenode.heartbeat.recheck-interval", "100"),
];

async fn open(hdfs: &Hdfs, path: &str, own: HdfsOptions) -> Store {
    let options = StoreOptions { hdfs: own, time_limit: Duration::from_secs(9), ..options() };
    open_store(&format!("hdfs://{}{path}", hdfs.address()), &options).await
}

async fn until_datanodes(hdfs: &Hdfs, free: usize, full: usize) {
    let what = format!("{free} DataNodes have free space, and {full} are full");
    until(&what, async || hdfs.free_and_full_datanodes().await == Some((free, full))).await;
}

async fn stream(upload: impl Future<Output = Result<Upload, StoreError>>) -> Result<(), StoreError> {
    let mut upload = upload.await?;
    upload.write(pattern(1, MIB)).await?;
    upload.finish().await
}

fn assert_rejected(written: Result<(), StoreError>, cause: &str) {
    let error = written.expect_err(cause);
    assert_eq!((error.kind, error.effect), (ErrorKind::UnderReplicated, Effect::None), "{error}");
    assert!(error.detail.starts_with(&format!("HDFS stored only {cause}")), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn an_upload_to_hdfs_counts_only_if_it_survives_the_loss_of_a_datanode() {
    let mut hdfs = Hdfs::start_with_settings(4, None, &SETTINGS).await.expect("HDFS starts");
    hdfs.change("/coded", "MKDIRS").await;
    hdfs.change("/coded", "SETECPOLICY&ecpolicy=RS-3-2-1024k").await;
    let coded = open(&hdfs, "/coded", HdfsOptions::default()).await;
    let store = open(&hdfs, "/replicated", HdfsOptions::default()).await;
    for bytes in [100, 4 * MIB] {
        coded.put_new(&bytes.to_string(), vec![pattern(1, bytes)]).await.expect("one parity block suffices");
    }

    hdfs.fill_datanode(3).expect("restarted");
    until_datanodes(&hdfs, 3, 1).await;
    let (small, large) = tokio::join!(
        coded.put_new("small", vec![pattern(1, 100)]),
        coded.put_new("large", vec![pattern(1, 4 * MIB)])
    );
    assert_rejected(small, "1 of the 2 required data and parity blocks");
    assert_rejected(large, "3 of the 4 required data and parity blocks");

    let removed_before = hdfs.removed_datanodes().await;
    hdfs.kill_datanode(2);
    hdfs.fill_datanode(1).expect("restarted");
    until_datanodes(&hdfs, 1, 2).await;
    until("the dead DataNode is removed", async || hdfs.removed_datanodes().await > removed_before).await;
    Box::pin(one_datanode_is_too_few(&hdfs, &store)).await;
    let error =
        coded.put_new("none", vec![pattern(1, 100)]).await.expect_err("the NameNode allocates no group");
    assert_eq!(error.kind, ErrorKind::UnderReplicated, "{error}");

    hdfs.start_datanode(2).expect("started");
    until_datanodes(&hdfs, 2, 2).await;
    store.put_new("put", vec![pattern(1, MIB)]).await.expect("two replicas suffice");
    assert!(store.refusal().is_none() && store.rejection().is_none());
}

async fn one_datanode_is_too_few(hdfs: &Hdfs, store: &Store) {
    let without_spool = HdfsOptions { least_replication: Some(1), ..HdfsOptions::default() };
    let without_spool = open(hdfs, "/without-spool", without_spool).await;
    let single = open(hdfs, "/single", HdfsOptions { replication: Some(1), ..HdfsOptions::default() }).await;
    without_spool.put_new("put", vec![pattern(1, MIB)]).await.expect("one replica is its minimum");
    single.put_new("put", vec![pattern(1, MIB)]).await.expect("one replica was requested");
    stream(single.background_upload("merged", 1)).await.expect("one replica was requested");
    store.create_empty("empty").await.expect("it has no blocks");

    let probed = open(hdfs, "/probed", HdfsOptions::default()).await;
    let (abandoned, put, streamed, merged, report) = tokio::join!(
        timeout(Duration::from_secs(2), store.put_new("abandoned", vec![pattern(1, MIB)])),
        store.put_new("put", vec![pattern(1, MIB)]),
        stream(store.upload("streamed", MIB as u64)),
        stream(without_spool.background_upload("merged", MIB as u64)),
        try_out(&probed),
    );
    for written in [put, streamed, merged] {
        assert_rejected(written, "1 of the 2 required replicas");
    }
    assert!(!report.usable() && report.to_string().contains("1 of the 2 required replicas"), "{report}");
    assert!(abandoned.is_err(), "the upload waits for a second replica");
    let only_empty = Some(vec!["/replicated/empty".to_owned()]);
    until("the rejected files are deleted", async || hdfs.files("/replicated").await == only_empty).await;

    // Reads and deletions work, as they do in a full store.
    store.examine_refusal("empty", Duration::ZERO).await;
    assert_eq!(store.refusal().map(|error| error.kind), Some(ErrorKind::UnderReplicated));
}
