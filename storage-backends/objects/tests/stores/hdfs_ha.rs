//! A real name service of two NameNodes, of which the active one is lost.

use std::time::Duration;

use crate::suite::{Orphans, Subject, open_store, options, pattern, run};
use aquifer_objects::{ErrorKind, HdfsOptions, RetryLimits, StoreOptions, try_out};
use aquifer_services::HaHdfs;

const MIB: usize = 1 << 20;

/// The name service as options describe it, and as Hadoop's own files do.
fn both_ways(hdfs: &HaHdfs) -> [StoreOptions; 2] {
    let named = HdfsOptions { namenodes: hdfs.namenodes(), ..HdfsOptions::default() };
    let filed = HdfsOptions { config_dir: Some(hdfs.config_dir()), ..HdfsOptions::default() };
    [named, filed].map(|hdfs| StoreOptions { hdfs, ..options() })
}

/// The host of the active NameNode loses its power: no connection to it breaks, and the standby takes over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn the_client_fails_over_from_an_unresponsive_namenode() {
    let mut hdfs = HaHdfs::start(1).await.expect("HDFS starts");
    let url = format!("hdfs://{}/aquifer", HaHdfs::NAME_SERVICE);
    let [named, filed] =
        both_ways(&hdfs).map(|options| StoreOptions { time_limit: Duration::from_secs(4), ..options });
    let stores = [open_store(&url, &named).await, open_store(&url, &filed).await];
    stores[0].put_new("before", vec![pattern(1, MIB)]).await.expect("all is well");
    stores[1].head("before").await.expect("all is well");
    hdfs.freeze_namenode(0).expect("it runs");
    hdfs.activate(1).await.expect("the standby takes over");
    for (store, key) in stores.iter().zip(["first", "second"]) {
        assert!(store.get("before").await.expect("the next one answers") == pattern(1, MIB));
        store.put_new(key, vec![pattern(2, MIB)]).await.expect("the next one answers");
    }
}

/// Java programs may read from an Observer, but its state is too stale for Aquifer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn a_write_of_another_broker_is_visible_although_there_is_an_observer_namenode() {
    let hdfs = HaHdfs::start(1).await.expect("HDFS starts");
    hdfs.make_observer(1).expect("a standby can be one");
    let url = format!("hdfs://{}/aquifer", HaHdfs::NAME_SERVICE);
    let [named, filed] = both_ways(&hdfs);
    let [writer, reader] = [open_store(&url, &named).await, open_store(&url, &filed).await];
    for i in 0..5 {
        let key = format!("fresh/{i}");
        writer.put_new(&key, vec![pattern(i, 1000)]).await.expect("all is well");
        assert!(reader.get(&key).await.expect("it was written") == pattern(i, 1000));
    }
    let report = try_out(&reader).await.to_string();
    assert!(report.contains("erasure coding: none"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn an_hdfs_name_service_conforms_and_outlives_its_active_namenode() {
    let mut hdfs = HaHdfs::start(1).await.expect("HDFS starts");
    let url = format!("hdfs://{}/aquifer", HaHdfs::NAME_SERVICE);
    let [named, filed] = both_ways(&hdfs);
    run(&Subject::open(&url, &named, 10, Orphans::All).await).await;

    let [first, second] = [open_store(&url, &named).await, open_store(&url, &filed).await];
    first.put_new("ha/before", vec![pattern(1, MIB)]).await.expect("all is well");
    assert!(second.get("ha/before").await.expect("the same store") == pattern(1, MIB));
    let brief = RetryLimits { attempts: 2, ..RetryLimits::default() };
    let impatient = StoreOptions { time_limit: Duration::from_secs(2), retry: brief, ..named.clone() };
    let impatient = open_store(&url, &impatient).await;

    hdfs.kill_namenode(0);
    let error = impatient.head("ha/before").await.expect_err("nobody is active");
    assert!(matches!(error.kind, ErrorKind::Timeout | ErrorKind::Unavailable), "{error}");

    // Calls that started without an active NameNode succeed after the failover.
    let (put, get, activated) = tokio::join!(
        first.put_new("ha/during", vec![pattern(2, MIB)]),
        second.get("ha/before"),
        hdfs.activate(1),
    );
    activated.expect("the standby takes over");
    put.expect("it waits for the standby");
    assert!(get.expect("it waits for the standby") == pattern(1, MIB));
    // A new client skips the dead NameNode and finds the active one.
    for store in [open_store(&url, &named).await, open_store(&url, &filed).await] {
        assert!(store.get("ha/during").await.expect("it is there") == pattern(2, MIB));
        assert_eq!(store.list("ha").await.expect("it lists").len(), 2);
    }
}
