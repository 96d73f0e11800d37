//! The conformance suite against every store.

use crate::suite::{Orphans, Subject, open_store, options, run};
use aquifer_objects::{ErrorKind, HdfsOptions, S3Options, Secret, SimulatedStore, StoreFaults, StoreOptions};
use aquifer_runtime::Clock;
use aquifer_services::{Hdfs, Minio, PrivateCa};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_conforms() {
    run(&Subject::open("memory://", &options(), 1100, Orphans::None).await).await;
}

#[tokio::test(start_paused = true)]
async fn the_simulated_store_conforms_with_and_without_faults() {
    let good = StoreFaults::default();
    let bad = StoreFaults { latency_ms: 50, refused_per_mille: 20, unanswered_per_mille: 20, ..good.clone() };
    for (seed, faults) in [(1, good), (2, bad)] {
        let store = SimulatedStore::new(seed, faults, Clock::system());
        run(&Subject::simulated(&store, &options(), 1100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_conforms() {
    let directory = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}/not/yet", directory.path().display());
    run(&Subject::open(&url, &options(), 1100, Orphans::All).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn minio_conforms() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    for (unsigned_payload, url) in
        [(None, "s3://bucket"), (Some(true), "s3://bucket/some/prefix"), (Some(false), "s3://bucket/signed")]
    {
        let s3 = S3Options {
            endpoint: Some(minio.endpoint()),
            access_key: Some(Minio::ACCESS_KEY.to_owned()),
            secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
            unsigned_payload,
            ..S3Options::default()
        };
        let options = StoreOptions { s3, ..options() };
        let many = if unsigned_payload.is_some() { 30 } else { 1100 };
        run(&Subject::open(url, &options, many, Orphans::All).await).await;

        let s3 = S3Options { endpoint: Some(minio.endpoint().replace("http:", "https:")), ..options.s3 };
        let store = open_store(url, &StoreOptions { s3, ..options }).await;
        let error = store.head_once("key").await.expect_err("the port has no TLS");
        assert!(error.to_string().contains("its port does not use TLS"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn minio_with_a_private_ca_conforms() {
    let ca = PrivateCa::new();
    let minio = Minio::start_with_tls(&ca).await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let directory = tempfile::tempdir().expect("a directory");
    let ca_file = directory.path().join("ca.pem");
    std::fs::write(&ca_file, &ca.ca).expect("written");
    let trusting = S3Options {
        endpoint: Some(minio.endpoint()),
        access_key: Some(Minio::ACCESS_KEY.to_owned()),
        secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
        ca_file: Some(ca_file),
        unsigned_payload: Some(true),
        ..S3Options::default()
    };
    let of = |s3: &S3Options| StoreOptions { s3: s3.clone(), ..options() };
    run(&Subject::open("s3://bucket", &of(&trusting), 30, Orphans::All).await).await;

    // An untrusted certificate and a host name mismatch both fail immediately.
    let strange = S3Options { ca_file: None, ..trusting.clone() };
    let misnamed = S3Options {
        endpoint: trusting.endpoint.as_ref().map(|endpoint| endpoint.replace("127.0.0.1", "localhost")),
        ..trusting
    };
    for s3 in [strange, misnamed] {
        let store = open_store("s3://bucket", &of(&s3)).await;
        let error = store.head("key").await.expect_err("not trusted");
        assert_eq!((error.kind, error.attempts), (ErrorKind::Untrusted, 1), "{error}");
        assert!(error.to_string().contains("store.s3.ca.file"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn hdfs_conforms() {
    let hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let options =
        StoreOptions { hdfs: HdfsOptions { replication: Some(2), ..HdfsOptions::default() }, ..options() };
    let url = format!("hdfs://{}/aquifer/objects", hdfs.address());
    run(&Subject::open(&url, &options, 40, Orphans::All).await).await;
}
