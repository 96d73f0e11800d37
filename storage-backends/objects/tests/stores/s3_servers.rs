//! An S3 store with several servers and no load balancer, with slow name servers, and without a quorum.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_objects::{ErrorKind, Outcome, RetryLimits, S3Options, Secret, Store, StoreOptions, try_out};
use aquifer_runtime::{Random, Resolver};
use aquifer_services::{Minio, PrivateCa, free_port};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::hdfs_site::until;
use crate::names::{Names, SILENT, SLOW};
use crate::s3_mock::{Deployment, MockServer, Mode};
use crate::suite::{open_store, options, pattern};

const OBJECT_BYTES: usize = 100_000;
/// Half of the requests' own time limit, so that no test passes by waiting for a timeout.
const FAILOVER_LIMIT: Duration = Duration::from_secs(30);

fn s3(endpoint: &str, resolver: Resolver) -> StoreOptions {
    let s3 = S3Options {
        endpoint: Some(endpoint.to_owned()),
        access_key: Some(Minio::ACCESS_KEY.to_owned()),
        secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
        unsigned_payload: Some(true),
        ..S3Options::default()
    };
    let retry = RetryLimits { attempts: 2, ..RetryLimits::default() };
    StoreOptions { s3, resolver, retry, time_limit: 2 * FAILOVER_LIMIT, ..options() }
}

struct Site {
    servers: Vec<MockServer>,
    names: Arc<Names>,
    store: Store,
}

/// How the options name the servers.
#[derive(Clone, Copy, PartialEq)]
enum Naming {
    Urls,
    OneName,
}

impl Site {
    /// Starts one server for each deployment. The store has not contacted them yet.
    async fn start(deployments: &[&Arc<Deployment>], naming: Naming) -> Self {
        let ((names, resolver), port) = (Names::start(), free_port());
        let numbers: Vec<u8> = (1..).take(deployments.len()).collect();
        let starts =
            deployments.iter().zip(&numbers).map(|(it, number)| MockServer::start(it, *number, port));
        let servers = join_all(starts).await;
        names.set("store.test", &numbers);
        let endpoint = match naming {
            Naming::Urls => servers.iter().map(MockServer::url).collect::<Vec<_>>().join(", "),
            Naming::OneName => format!("http://store.test:{port}"),
        };
        Self { servers, names, store: open_store("s3://bucket", &s3(&endpoint, resolver)).await }
    }

    /// Three servers of one store, which are all in use.
    async fn healthy(naming: Naming) -> Self {
        let deployment = Deployment::marked("ours");
        let site = Self::start(&[&deployment; 3], naming).await;
        site.until_used(0..3).await;
        site
    }

    /// Writes and reads a new object.
    async fn work(&self) {
        let (key, bytes) = (format!("data/{}", Random::from_os().next_u64()), pattern(1, OBJECT_BYTES));
        let work = async {
            self.store.put_new(&key, vec![bytes.clone()]).await.expect("written");
            assert!(self.store.get_range(&key, 0..OBJECT_BYTES as u64).await.expect("read") == bytes);
        };
        timeout(FAILOVER_LIMIT, work).await.expect("no request waits for its time limit");
    }

    async fn until_used(&self, servers: std::ops::Range<usize>) {
        let before: Vec<_> = self.servers.iter().map(|server| server.count("/data/")).collect();
        until("the servers receive requests", async || {
            self.work().await;
            servers.clone().all(|index| self.servers[index].count("/data/") > before[index])
        })
        .await;
    }

    /// For each server, why it is avoided.
    fn problems(&self) -> Vec<Option<String>> {
        self.store.servers().into_iter().map(|server| server.problem).collect()
    }

    fn avoided(&self) -> Vec<bool> {
        self.problems().iter().map(Option::is_some).collect()
    }
}

async fn servers_check(store: &Store) -> Outcome {
    let checks = try_out(store).await.checks;
    checks.into_iter().find(|check| check.name.starts_with("servers")).expect("it is checked").outcome
}

async fn fail_and_recover(naming: Naming, mode: Mode) {
    let mut site = Site::healthy(naming).await;
    site.servers[0].set(mode).await;
    until("the server is avoided", async || {
        join_all((0..3).map(|_| site.work())).await;
        site.avoided() == [true, false, false]
    })
    .await;
    let requests = site.servers[0].count("/data/");
    site.until_used(1..3).await;
    if mode != Mode::WithoutWriteQuorum {
        assert_eq!(site.servers[0].count("/data/"), requests, "{mode:?}");
        let Outcome::Limited(problem) = servers_check(&site.store).await else { panic!("{mode:?}") };
        assert!(problem.contains("127.0.0.1"), "{problem}");
    }
    site.servers[0].set(Mode::Healthy).await;
    site.until_used(0..3).await;
    assert_eq!(site.avoided(), [false; 3], "{mode:?}");
}

#[tokio::test]
async fn a_failed_server_is_avoided_until_it_has_recovered() {
    let modes = [Mode::Stopped, Mode::Frozen, Mode::FreezesInBody, Mode::Starting, Mode::WithoutWriteQuorum];
    let cases = modes.into_iter().flat_map(|mode| [Naming::Urls, Naming::OneName].map(|it| (it, mode)));
    join_all(cases.map(|(naming, mode)| fail_and_recover(naming, mode))).await;
}

/// A broker counts the store as unavailable if such a request fails, or takes a second.
#[tokio::test]
async fn a_check_of_the_store_does_not_wait_for_the_detection_of_a_frozen_server() {
    let mut site = Site::healthy(Naming::Urls).await;
    site.store.create_empty("queried").await.expect("written");
    let writes = site.servers[0].count("/queried");
    site.servers[0].set(Mode::Frozen).await;
    site.servers[1].set(Mode::Stopped).await;
    for head in join_all((0..6).map(|_| site.store.head_once("queried"))).await {
        head.expect("the third server responds");
    }
    assert!(site.servers[0].count("/queried") > writes && !site.avoided()[0]);
}

#[tokio::test]
async fn the_store_returns_after_a_restart_although_its_first_server_is_frozen() {
    let mut site = Site::healthy(Naming::OneName).await;
    join_all(site.servers.iter_mut().map(|server| server.set(Mode::Stopped))).await;
    let error = site.store.head("cluster").await.expect_err("no server is running");
    assert!(error.kind == ErrorKind::Unavailable && error.detail.contains("cannot connect"), "{error}");
    site.servers[0].set(Mode::Frozen).await;
    site.servers[1].set(Mode::Healthy).await;
    until("the store responds", async || site.store.head_once("cluster").await.is_ok()).await;
    assert_eq!(site.avoided(), [true, false, true]);
}

#[tokio::test]
async fn servers_with_the_same_trouble_all_stay_in_use() {
    let case = async |mode| {
        let mut site = Site::healthy(Naming::Urls).await;
        let checks = site.servers[0].count("/cluster");
        join_all(site.servers.iter_mut().map(|server| server.set(mode))).await;
        until("a check has ended", async || {
            assert_eq!(site.avoided(), [false; 3], "{mode:?}");
            site.servers[0].count("/cluster") >= checks + 2
        })
        .await;
    };
    tokio::join!(case(Mode::Slow(Duration::from_secs(3))), case(Mode::Starting));
}

#[tokio::test]
async fn a_server_of_another_store_receives_no_data() {
    let (ours, copy, empty) = (Deployment::marked("ours"), Deployment::marked("ours"), Arc::default());
    let new = Arc::default();
    let cases = [
        ([&ours, &ours, &copy], [false, false, true]),
        ([&empty, &ours, &ours], [true, false, false]),
        ([&new, &empty, &new], [false, true, false]),
    ];
    for (deployments, expected) in cases {
        let site = Site::start(&deployments, Naming::Urls).await;
        join_all((0..6).map(|_| site.work())).await;
        let Outcome::Fails(problem) = servers_check(&site.store).await else { panic!("{expected:?}") };
        assert!(problem.contains("another store"), "{problem}");
        assert_eq!(site.avoided(), expected);
    }
    assert_eq!((copy.objects.lock().len(), empty.objects.lock().len()), (1, 0));
    assert!(!ours.objects.lock().keys().any(|key| key.contains("servers")), "the test objects are deleted");
}

#[tokio::test]
async fn a_server_that_returns_with_another_store_is_refused_even_if_no_other_is_left() {
    let mut site = Site::healthy(Naming::Urls).await;
    join_all(site.servers.iter_mut().map(|server| server.set(Mode::Stopped))).await;
    site.store.head("cluster").await.expect_err("no server is running");
    let (empty, checks) = (Arc::default(), site.servers[0].count("/cluster"));
    site.servers[0].join(&empty);
    site.servers[0].set(Mode::Healthy).await;
    until("the server has been checked", async || site.servers[0].count("/cluster") >= checks + 2).await;
    site.store.put_new("data/new", Vec::new()).await.expect_err("the store is unavailable");
    assert!(empty.objects.lock().is_empty());
}

#[tokio::test]
async fn a_store_that_rejects_writes_is_read_through_any_server_with_its_marker() {
    let deployment = Deployment::marked("ours");
    deployment.is_read_only.store(true, Ordering::Relaxed);
    let mut site = Site::start(&[&deployment; 2], Naming::Urls).await;
    site.store.head_once("cluster").await.expect("it is read");
    until("the second server cannot be tested", async || site.avoided() == [false, true]).await;
    site.servers[0].set(Mode::Stopped).await;
    site.store.head_once("cluster").await.expect("the second server takes over");
}

#[tokio::test]
async fn slow_and_silent_name_servers_stop_no_request() {
    let case = async |count| {
        let deployment = Deployment::marked("ours");
        let mut site = Site::start(&vec![&deployment; count], Naming::OneName).await;
        site.names.set_delay(SLOW);
        site.store.head_once("cluster").await.expect("the first request waits for the lookup");
        site.names.set_delay(SILENT);
        sleep(Duration::from_millis(600)).await;
        for server in &mut site.servers {
            server.set(Mode::Stopped).await;
            server.set(Mode::Healthy).await;
        }
        until("a new connection is open", async || site.store.head_once("cluster").await.is_ok()).await;
    };
    tokio::join!(case(1), case(2));
}

#[tokio::test]
async fn requests_follow_the_addresses_of_a_name() {
    let deployment = Deployment::marked("ours");
    let site = Site::start(&[&deployment; 3], Naming::OneName).await;
    site.names.set("store.test", &[1]);
    site.until_used(0..1).await;
    assert!(
        site.store.servers().is_empty() && site.servers[0].count("/cluster") == 0,
        "one server is not checked"
    );
    site.names.set("store.test", &[2, 3]);
    site.until_used(1..3).await;
    assert_eq!(site.avoided(), [false; 2]);
}

#[tokio::test]
async fn a_virtual_hosted_bucket_is_requested_under_the_name_of_each_server() {
    let ((names, resolver), port, deployment) = (Names::start(), free_port(), Deployment::marked("ours"));
    let servers = join_all([1, 2].map(|number| MockServer::start(&deployment, number, port))).await;
    names.set("bucket.a.test", &[1]);
    names.set("bucket.b.test", &[2]);
    let mut options = s3(&format!("http://unknown.test,http://a.test:{port},http://b.test:{port}"), resolver);
    options.s3.path_style = false;
    let site = Site { servers, names, store: open_store("s3://bucket", &options).await };
    site.until_used(0..2).await;
    assert!(site.servers[1].count(&format!("bucket.b.test:{port} /data/")) > 0);
    assert!(site.problems()[0].as_ref().is_some_and(|it| it.contains("could not resolve")));
}

#[tokio::test]
async fn a_minio_without_its_write_quorum_cannot_show_that_an_object_is_missing() {
    for count in [1, 3] {
        let deployment = Deployment::marked("ours");
        deployment.is_minio.store(true, Ordering::Relaxed);
        deployment.objects.lock().insert("unhealed".to_owned(), vec![0; 10]);
        deployment.lacks_quorum.store(true, Ordering::Relaxed);
        let Site { store, servers: _servers, .. } =
            Site::start(&vec![&deployment; count], Naming::Urls).await;
        let errors = [
            store.head_once("unhealed").await.err(),
            store.get_once("unhealed").await.err(),
            store.get_range("unhealed", 0..10).await.err(),
            store.download("unhealed", 0..10).read(10).await.err(),
            store.list("data").await.err(),
        ];
        for error in errors.map(|error| error.expect("it fails")) {
            assert!(error.kind == ErrorKind::Unavailable && error.detail.contains("quorum"), "{error}");
        }
        store.get("cluster").await.expect("other objects remain readable");
        assert!(store.is_degraded());

        // MinIO reports its quorum before all of its servers use the drives that have returned.
        deployment.lacks_quorum.store(false, Ordering::Relaxed);
        until("listings work", async || store.list("data").await.is_ok()).await;
        assert_eq!(store.head_once("other").await.expect_err("unknown").kind, ErrorKind::Unavailable);
    }
}

#[tokio::test]
async fn missing_objects_share_a_check_of_the_quorum_which_only_minio_receives() {
    for is_minio in [false, true] {
        let deployment = Deployment::marked("ours");
        deployment.is_minio.store(is_minio, Ordering::Relaxed);
        let site = Site::start(&[&deployment], Naming::Urls).await;
        for head in join_all((0..50).map(|_| site.store.head_once("missing"))).await {
            assert_eq!(head.expect_err("missing").kind, ErrorKind::NotFound);
        }
        let expected = if is_minio { 1..50 } else { 0..1 };
        assert!(expected.contains(&site.servers[0].count("/minio/health")) && !site.store.is_degraded());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn each_server_has_its_own_signature_and_tls_name() {
    let ca = PrivateCa::naming(&["a.test", "b.test"]);
    let minio = Minio::start_with_tls(&ca).await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let ca_file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&ca_file, &ca.ca).expect("written");
    let (names, resolver) = Names::start();
    // The certificate lacks the first name, so every successful request has been signed again.
    let urls = ["c.test", "a.test", "b.test"].map(|host| {
        names.set(host, &[1]);
        format!("https://{host}:{}", minio.port())
    });
    for (prefix, unsigned_payload) in [("crc", None), ("hash", Some(false))] {
        let mut options = s3(&urls.join(","), resolver.clone());
        (options.s3.ca_file, options.s3.unsigned_payload) = (Some(ca_file.path().into()), unsigned_payload);
        let store = open_store(&format!("s3://bucket/{prefix}"), &options).await;
        until("MinIO is initialized", async || store.list("").await.is_ok()).await;
        let report = try_out(&store).await;
        assert!(report.usable() && report.to_string().contains("2 of 3"), "{report}");

        let whole = pattern(1, 2 * options.part_bytes + 1);
        let mut upload = store.upload("parts", whole.len() as u64).await.expect("it begins");
        upload.write(whole.clone()).await.expect("it is taken");
        upload.finish().await.expect("it is completed");
        assert!(store.get("parts").await.expect("it is there") == whole);
    }
}
