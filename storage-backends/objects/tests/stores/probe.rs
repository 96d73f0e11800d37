//! The probe's report for each store.

use crate::suite::{open_store, options};
use aquifer_objects::{HdfsOptions, Outcome, ProbeReport, S3Options, Secret, StoreOptions, probe};
use aquifer_services::{Hdfs, Minio};

#[expect(clippy::print_stdout, reason = "the report is what a person wants to see of this test")]
async fn report(url: &str, options: &StoreOptions) -> ProbeReport {
    let store = open_store(url, options).await;
    let report = probe(&store).await;
    println!("{report}");
    assert_eq!(store.list("").await.expect("it lists"), [], "the probe tidies up");
    report
}

fn outcome<'a>(report: &'a ProbeReport, name: &str) -> &'a Outcome {
    &report.checks.iter().find(|check| check.name.contains(name)).expect("it is checked").outcome
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_and_memory_can_do_everything() {
    let directory = tempfile::tempdir().expect("a directory");
    for url in [format!("file://{}", directory.path().display()), "memory://".to_owned()] {
        let report = report(&url, &options()).await;
        assert!(report.usable(), "{report}");
        assert_eq!(report.measurements.len(), 6);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn minio_is_usable_unless_a_rule_expires_objects() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let s3 = S3Options {
        endpoint: Some(minio.endpoint()),
        access_key: Some(Minio::ACCESS_KEY.to_owned()),
        secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
        ..S3Options::default()
    };
    let report = report("s3://bucket/p", &StoreOptions { s3: s3.clone(), ..options() }).await;
    assert!(report.usable(), "{report}");
    assert!(
        matches!(outcome(&report, "conditional delete"), Outcome::Limited(why) if why.contains("ignored"))
    );
    assert_eq!(*outcome(&report, "incomplete uploads"), Outcome::Works);
    for name in ["streaming upload", "checksum", "largest upload", "bucket rules", "s3:AbortMultipartUpload"]
    {
        assert_eq!(*outcome(&report, name), Outcome::Works, "{name}");
    }

    minio.mc(&["ilm", "rule", "add", "store/bucket", "--prefix", "p/data/", "--expire-days", "30"]);
    let s3 = S3Options { unsigned_payload: Some(true), ..s3 };
    let report = self::report("s3://bucket/p", &StoreOptions { s3, ..options() }).await;
    assert!(matches!(outcome(&report, "checksum"), Outcome::Limited(why) if why.contains("damaged")));
    assert!(matches!(outcome(&report, "bucket rules"), Outcome::Fails(why) if why.contains("30 days")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS"]
async fn hdfs_is_usable() {
    let hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let hdfs_options = HdfsOptions { replication: Some(3), ..HdfsOptions::default() };
    let options = StoreOptions { hdfs: hdfs_options, ..options() };
    let report = report(&format!("hdfs://{}/aquifer", hdfs.address()), &options).await;
    assert!(report.usable(), "{report}");
    assert_eq!(*outcome(&report, "incomplete uploads"), Outcome::Works);
}

#[tokio::test]
async fn an_unreachable_store_is_reported_as_unusable() {
    let s3 = S3Options {
        endpoint: Some("http://127.0.0.1:1".to_owned()),
        access_key: Some("a".to_owned()),
        secret_key: Some(Secret::new("s")),
        ..S3Options::default()
    };
    let options = StoreOptions { s3, ..options() };
    // Port 1 of loopback: nobody listens there.
    for (url, reason) in
        [("s3://bucket", "cannot connect"), ("hdfs://127.0.0.1:1/aquifer", "refuses connections")]
    {
        let store = open_store(url, &options).await;
        let report = probe(&store).await;
        assert!(!report.usable());
        assert!(report.to_string().contains(reason), "{report}");
        assert_eq!(store.metrics().retries, 0, "it is told at once");
    }
}
