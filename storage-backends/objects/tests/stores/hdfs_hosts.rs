//! An HDFS whose first DataNode shares the client's host, and whose NameNode has a name. The cases share one cluster.

use aquifer_objects::{HdfsOptions, RetryLimits, Store, StoreOptions};
use aquifer_services::Hdfs;
use tokio::time::Duration;

use crate::hdfs_site::until;
use crate::names::{Names, SILENT, SLOW};
use crate::suite::{open_store, options, pattern};

const MIB: usize = 1 << 20;
/// More than the configured blocks hold, of which only the first could avoid a DataNode.
const BYTES: usize = 3 * MIB + 100;

fn with_two_attempts() -> StoreOptions {
    let hdfs = HdfsOptions { replication: Some(2), block_size: Some(MIB as u64), ..HdfsOptions::default() };
    StoreOptions { hdfs, retry: RetryLimits { attempts: 2, ..RetryLimits::default() }, ..options() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn neither_a_failed_local_datanode_nor_a_failed_name_server_stops_uploads() {
    let mut hdfs = Hdfs::start_on_separate_hosts(3).await.expect("HDFS starts");
    let port = hdfs.address().rsplit_once(':').expect("a port").1.to_owned();
    let store = open_store(&format!("hdfs://{}/aquifer", hdfs.address()), &with_two_attempts()).await;
    let datanodes = async {
        store.put_new("before", vec![pattern(1, 100)]).await.expect("all is well");
        hdfs.freeze_datanode(0).expect("it runs");
        the_local_datanode_fails_one_attempt(&store, "frozen").await;

        hdfs.thaw_datanode(0).expect("it runs");
        let mut keys = (0..).map(|number| format!("thawed/{number}"));
        let received = hdfs.received_bytes()[0];
        while hdfs.received_bytes()[0] == received {
            store.put_new(&keys.next().expect("a key"), vec![pattern(1, 100)]).await.expect("written");
        }

        hdfs.kill_datanode(0);
        the_local_datanode_fails_one_attempt(&store, "dead").await;
    };
    let cases =
        async { tokio::join!(Box::pin(datanodes), Box::pin(names_are_resolved_in_the_background(&port))) };
    tokio::time::timeout(Duration::from_secs(120), cases).await.expect("the cases end");
}

async fn the_local_datanode_fails_one_attempt(store: &Store, folder: &str) {
    let (whole, retries) = (pattern(2, BYTES), store.metrics().retries);
    for key in ["first", "second"].map(|name| format!("{folder}/{name}")) {
        store.put_new(&key, vec![whole.clone()]).await.expect("the other DataNodes take it");
    }
    let key = format!("{folder}/merged");
    let mut upload = store.background_upload(&key, BYTES as u64).await.expect("it begins");
    upload.write(whole.clone()).await.expect("it is taken");
    upload.finish().await.expect("the other DataNodes take it");
    assert_eq!((store.metrics().retries, store.metrics().reduced_writes), (retries + 1, 0), "{folder}");
    assert!(store.get(&key).await.expect("it is there") == whole);
}

async fn names_are_resolved_in_the_background(port: &str) {
    let ((names, resolver), mut options) = (Names::start(), with_two_attempts());
    // No NameNode listens on the other addresses.
    names.set("standby.test", &[8]);
    names.set("active.test", &[9]);
    options.resolver = resolver;
    options.hdfs.namenodes = ["standby", "active"].map(|host| format!("{host}.test:{port}")).into();
    let moved = open_store("hdfs://service/aquifer", &options).await;
    moved.head_once("missing").await.expect_err("the address is outdated");
    names.set("active.test", &[1]);
    until("the new address is used", async || moved.list("missing").await.is_ok()).await;

    names.set("single.test", &[1]);
    names.set_delay(SLOW);
    let single = StoreOptions { hdfs: HdfsOptions::default(), ..options.clone() };
    let single = open_store(&format!("hdfs://single.test:{port}/aquifer"), &single).await;
    single.create_empty("slow").await.expect("the first request waits for the lookup");

    names.set_delay(SILENT);
    let reopened = open_store("hdfs://service/aquifer", &options).await;
    reopened.head_once("slow").await.expect("the last addresses are used");
}
