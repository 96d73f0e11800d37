//! Tests of hdfs-native's failure modes, against a real HDFS that loses DataNodes and its NameNode.

use std::time::Duration;

use crate::hdfs_site::until;
use crate::suite::{open_store, options, pattern};
use aquifer_objects::{ErrorKind, HdfsOptions, RetryLimits, Store, StoreOptions};
use aquifer_services::Hdfs;
use tracing_log::log;

const MIB: usize = 1 << 20;

/// The options of a broker without a spool, which writes a single replica if necessary.
fn with_limits(time_limit: Duration, retry: RetryLimits) -> StoreOptions {
    let hdfs = HdfsOptions { replication: Some(3), least_replication: Some(1), ..HdfsOptions::default() };
    StoreOptions { time_limit, retry, hdfs, ..options() }
}

async fn open_hdfs(hdfs: &Hdfs, options: &StoreOptions) -> Store {
    open_store(&format!("hdfs://{}/aquifer", hdfs.address()), options).await
}

/// Three DataNodes, three copies, one dies in mid-write: the pipeline has no replacement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_stream_survives_a_datanode_or_fails_without_a_trace() {
    let mut hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let store = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), RetryLimits::default())).await;
    let whole = pattern(1, 40 * MIB);
    let mut upload = store.upload("stream", whole.len() as u64).await.expect("it begins");
    upload.write(whole.slice(..20 * MIB)).await.expect("it is taken");
    hdfs.kill_datanode(1);
    let rest = upload.write(whole.slice(20 * MIB..)).await;
    let finished = match rest {
        Ok(()) => upload.finish().await,
        Err(error) => upload.abort().await.and(Err(error)),
    };
    if finished.is_err() {
        // The object does not exist, and its key is free for the next attempt.
        assert_eq!(store.head("stream").await.expect_err("no trace").kind, ErrorKind::NotFound);
        store.put_new("stream", vec![whole.clone()]).await.expect("it is still free");
    }
    assert!(store.get("stream").await.expect("it is there") == whole);
    store.sweep(Duration::ZERO, |_| true).await.expect("it sweeps");
    assert_eq!(store.list("").await.expect("it lists").len(), 1);
}

/// A DataNode is dead and the NameNode does not know: with three copies on three nodes every new file fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn objects_are_written_and_read_while_a_datanode_is_dead() {
    let mut hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let store = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), RetryLimits::default())).await;
    store.put_new("before", vec![pattern(0, 4 * MIB)]).await.expect("all is well");
    hdfs.kill_datanode(0);
    for i in 0..5 {
        store.put_new(&format!("during/{i}"), vec![pattern(i, 2 * MIB)]).await.expect("with fewer copies");
    }
    let metrics = store.metrics();
    assert!(metrics.retries > 0, "the dead DataNode was never asked");
    for i in 0..5 {
        assert!(store.get(&format!("during/{i}")).await.expect("it is there") == pattern(i, 2 * MIB));
    }
    assert!(store.get("before").await.expect("two copies live") == pattern(0, 4 * MIB));
    assert_eq!(store.list("during").await.expect("it lists").len(), 5);

    // A stream cannot be repeated by the store: its caller begins again, each time with fewer copies.
    let mut streamed = false;
    for _ in 0..20 {
        let mut upload = store.upload("streamed", 6 * MIB as u64).await.expect("it begins");
        let written = upload.write(pattern(9, 6 * MIB)).await;
        streamed = written.is_ok() && upload.finish().await.is_ok();
        if streamed {
            break;
        }
    }
    assert!(streamed, "no stream got through");
    assert!(store.get("streamed").await.expect("it is there") == pattern(9, 6 * MIB));
    assert_eq!(store.sweep(Duration::ZERO, |_| true).await.expect("it sweeps").failed, 0);
}

/// The cluster's default factor is 2 here, and `store.hdfs.replication` is not set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn only_failing_datanodes_lower_the_replication_and_the_clusters_default_is_restored() {
    let mut hdfs = Hdfs::start(2).await.expect("HDFS starts");
    let retry =
        RetryLimits { attempts: 1_000, longest_wait: Duration::from_millis(200), ..RetryLimits::default() };
    let without_spool = HdfsOptions { least_replication: Some(1), ..HdfsOptions::default() };
    let store = open_hdfs(&hdfs, &StoreOptions { retry, hdfs: without_spool, ..options() }).await;
    hdfs.set_safe_mode(true).expect("entered");
    let leave = async {
        while store.metrics().retries < 6 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        hdfs.set_safe_mode(false).expect("left");
    };
    let (written, ()) = tokio::join!(store.put_new("after-safe-mode", vec![pattern(0, MIB)]), leave);
    written.expect("written");
    assert_eq!(store.metrics().reduced_writes, 0);

    hdfs.kill_datanode(0);
    store.put_new("reduced", vec![pattern(1, MIB)]).await.expect("with one replica");
    assert_eq!((store.metrics().reduced_writes, hdfs.replication("/aquifer/reduced").await), (1, Some(2)));
}

/// A DataNode loses power, or its disk hangs. Its connections stay open but silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_silent_datanode_holds_up_neither_reads_nor_writes() {
    let hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let once = RetryLimits { attempts: 1, ..RetryLimits::default() };
    let impatient = open_hdfs(&hdfs, &with_limits(Duration::from_secs(8), once)).await;
    let patient = open_hdfs(&hdfs, &with_limits(Duration::from_secs(8), RetryLimits::default())).await;
    for i in 0..8 {
        patient.put_new(&format!("before/{i}"), vec![pattern(i, MIB)]).await.expect("all is well");
    }
    hdfs.freeze_datanode(0).expect("it runs");
    // One attempt is enough, whichever copy comes first.
    for i in 0..8 {
        let read = impatient.get_range(&format!("before/{i}"), 0..MIB as u64).await;
        assert!(read.expect("there are two more copies") == pattern(i, MIB));
    }
    patient.put_new("after", vec![pattern(9, MIB)]).await.expect("with fewer copies");
    assert!(patient.get("after").await.expect("it is there") == pattern(9, MIB));
}

/// The detection depends on the text of a line that hdfs-native logs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_corrupt_replica_is_reported_and_a_dead_datanode_is_not() {
    let mut hdfs = Hdfs::start_with_encrypted_transfers(2).await.expect("HDFS starts");
    let retry = RetryLimits { attempts: 1, ..RetryLimits::default() };
    let store = open_hdfs(&hdfs, &StoreOptions { retry, ..options() }).await;
    store.put_new("corrupt", vec![pattern(1, MIB)]).await.expect("written");
    store.put_new("intact", vec![pattern(2, 100)]).await.expect("written");
    // As after the operator has turned off the log.
    log::set_max_level(log::LevelFilter::Off);
    // The NameNode decides which replica is read first.
    until("a read meets the corrupt replica", async || {
        for datanode in (0..2).take_while(|_| store.metrics().corrupt_replica_reads == 0) {
            hdfs.corrupt_replicas(datanode, MIB).expect("damaged");
            assert!(store.get("corrupt").await.expect("one replica is intact") == pattern(1, MIB));
            hdfs.corrupt_replicas(datanode, MIB).expect("repaired");
        }
        store.metrics().corrupt_replica_reads > 0
    })
    .await;
    assert_eq!(store.metrics().corrupt_replica_reads, 1);

    hdfs.corrupt_replicas(0, MIB).expect("damaged");
    hdfs.corrupt_replicas(1, MIB).expect("damaged");
    let error = store.download("corrupt", 0..100).read(100).await.expect_err("no replica is intact");
    assert!(error.detail.contains("a block is corrupt"), "{error}");

    let before = store.metrics().corrupt_replica_reads;
    hdfs.kill_datanode(0);
    hdfs.kill_datanode(1);
    let error = store.get("intact").await.expect_err("no DataNode is running");
    assert!(!error.detail.contains("corrupt"), "{error}");
    assert_eq!(store.metrics().corrupt_replica_reads, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_write_without_space_names_the_cause_and_leaves_no_staged_file() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let retry = RetryLimits { attempts: 1, ..RetryLimits::default() };
    // No disk has space for such a block.
    let huge = HdfsOptions { block_size: Some(1 << 47), ..HdfsOptions::default() };
    let store = open_hdfs(&hdfs, &StoreOptions { hdfs: huge, retry, ..options() }).await;
    let full = store.put_new("object", vec![pattern(1, MIB)]).await.expect_err("the DataNode is full");

    hdfs.change("/aquifer", "SETSTORAGEPOLICY&storagepolicy=HOT").await;
    hdfs.change("/aquifer", "SETQUOTABYSTORAGETYPE&storagetype=DISK&storagespacequota=1").await;
    let store = open_hdfs(&hdfs, &StoreOptions { retry, ..options() }).await;
    let quota = store.put_new("object", vec![pattern(1, MIB)]).await.expect_err("the quota is exceeded");
    assert_eq!((full.kind, quota.kind), (ErrorKind::Unavailable, ErrorKind::Full), "{full}; {quota}");
    assert!(full.detail.contains("the DataNodes are full or unavailable"), "{full}");
    assert_eq!(hdfs.files("/aquifer").await, Some(Vec::new()));

    let mut upload = store.upload("stream", MIB as u64).await.expect("it begins");
    upload.write(pattern(1, MIB)).await.expect("buffered");
    upload.finish().await.expect_err("the quota is exceeded");
    until("the staged file is deleted", async || hdfs.files("/aquifer").await == Some(Vec::new())).await;
}

/// A quota counts whole blocks while a file is written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_stream_asks_a_quota_for_no_more_than_it_needs() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    hdfs.limit_space("/aquifer", 32 * MIB as u64).expect("it is limited");
    let hdfs_options = HdfsOptions { replication: Some(1), ..HdfsOptions::default() };
    let store = open_hdfs(&hdfs, &StoreOptions { hdfs: hdfs_options, ..options() }).await;
    let whole = pattern(1, 12 * MIB);
    let mut upload = store.upload("stream", whole.len() as u64).await.expect("it begins");
    upload.write(whole.clone()).await.expect("it is taken");
    upload.finish().await.expect("it fits");
    assert!(store.get("stream").await.expect("it is there") == whole);

    let mut upload = store.upload("large", 64 * MIB as u64).await.expect("it begins");
    let written = match upload.write(pattern(2, 64 * MIB)).await {
        Ok(()) => upload.finish().await,
        failed => failed,
    };
    assert_eq!(written.expect_err("it does not fit").kind, ErrorKind::Full);
}

/// The parent of all folders may have a million of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_folder_is_removed_only_when_it_is_empty() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let store = open_hdfs(&hdfs, &options()).await;
    store.put_new("data/1/a", vec![pattern(1, 10)]).await.expect("it is new");
    store.remove_empty_folder("data/1").await.expect("there is nothing to do");
    store.head("data/1/a").await.expect("it is there still");
    store.delete("data/1/a").await.expect("it goes");
    assert!(hdfs.has("/aquifer/data/1").await);
    for _ in 0..2 {
        store.remove_empty_folder("data/1").await.expect("it goes, or has gone");
        assert!(!hdfs.has("/aquifer/data/1").await);
    }
    store.put_new("data/1/a", vec![pattern(1, 10)]).await.expect("it comes back by itself");
}

/// A call blocks while the NameNode is down, and resumes when the NameNode returns. After a restart of the whole cluster, the
/// DataNodes reject the earlier block tokens and data transfer keys, as they do after their expiry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_namenode_that_restarts_is_waited_for_within_limits() {
    let mut hdfs = Hdfs::start_with_encrypted_transfers(1).await.expect("HDFS starts");
    let brief = RetryLimits { attempts: 2, ..RetryLimits::default() };
    let impatient = open_hdfs(&hdfs, &with_limits(Duration::from_secs(2), brief)).await;
    // The default attempts can be used up in 10 s, and a JVM takes longer to start on a busy machine.
    let timed = RetryLimits { attempts: 100, ..RetryLimits::default() };
    let patient = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), timed)).await;
    patient.put_new("before", vec![pattern(1, MIB)]).await.expect("all is well");
    let reader = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), timed)).await;
    reader.get("before").await.expect("the reader has a key of its own");
    hdfs.kill_namenode();
    hdfs.kill_datanode(0);
    let error = impatient.head("before").await.expect_err("nobody is there");
    assert!(matches!(error.kind, ErrorKind::Timeout | ErrorKind::Unavailable), "{error}");
    assert_eq!(error.attempts, 2);
    hdfs.start_namenode().expect("it starts");
    hdfs.start_datanode(0).expect("it starts");
    patient.put_new("after", vec![pattern(2, MIB)]).await.expect("it waits for the NameNode");
    assert!(reader.get("before").await.expect("it is there") == pattern(1, MIB));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn range_reads_of_an_open_file_need_no_namenode() {
    let mut hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let once = RetryLimits { attempts: 1, ..RetryLimits::default() };
    let store = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), once)).await;
    store.put_new("object", vec![pattern(1, MIB)]).await.expect("written");
    assert!(store.get_range("object", 0..100).await.expect("read") == pattern(1, MIB)[..100]);
    store.delete("object").await.expect("deleted");
    assert_eq!(store.get_range("object", 0..100).await.expect_err("deleted").kind, ErrorKind::NotFound);

    store.put_new("object", vec![pattern(2, MIB)]).await.expect("written");
    assert!(store.get_range("object", 0..100).await.expect("read") == pattern(2, MIB)[..100]);
    hdfs.kill_namenode();
    assert!(store.get_range("object", 100..200).await.expect("read") == pattern(2, MIB)[100..200]);
    hdfs.kill_datanode(0);
    store.get_range("object", 200..300).await.expect_err("the records themselves are not cached");
}

/// Permanent errors, such as permission and quota errors, are not retried. Their Java stack traces are
/// removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn an_invalid_path_fails_without_a_retry() {
    let hdfs = Hdfs::start(1).await.expect("HDFS starts");
    let store = open_hdfs(&hdfs, &with_limits(Duration::from_secs(15), RetryLimits::default())).await;
    store.put_new("file", vec![pattern(1, 10)]).await.expect("it is new");
    let error = store.put_new("file/below", vec![pattern(1, 10)]).await.expect_err("below a file");
    assert_eq!(error.attempts, 1, "{error}");
    assert!(!error.to_string().contains('\n'), "{error}");
}
