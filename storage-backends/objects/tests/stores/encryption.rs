//! Encryption at rest by the store: MinIO with its built-in KMS, and HDFS with Hadoop's KMS.

use std::fs;
use std::path::Path;

use aquifer_objects::{
    ErrorKind, HdfsOptions, Outcome, ProbeReport, RetryLimits, S3Encryption, S3Options, Secret, Store,
    StoreError, StoreOptions, open, try_out,
};
use aquifer_runtime::{Clock, Random};
use aquifer_services::{Hdfs, Minio};
use bytes::Bytes;

use crate::suite::{Orphans, Subject, open_store, options, run};

const KEY: &str = "aquifer-key";
/// The text that the test objects repeat, and that is searched for on the servers' disks.
const SECRET: &str = "the balance of alice is 100; ";

fn secret_text(length: usize) -> Bytes {
    Bytes::from(SECRET.repeat(length.div_ceil(SECRET.len()))).slice(..length)
}

/// Writes a small object, a large one and a streamed one with two parts, and reads ranges that are not aligned to cipher blocks.
async fn write_secrets(store: &Store) {
    let text = secret_text((5 << 20) + 1234);
    store.put_new("secret/small", vec![text.slice(..1000)]).await.expect("it is written");
    store
        .put_new("secret/large", vec![text.slice(..77), text.slice(77..1 << 20)])
        .await
        .expect("it is written");
    let mut upload = store.upload("secret/streamed", text.len() as u64).await.expect("it begins");
    upload.write(text.clone()).await.expect("it is accepted");
    upload.finish().await.expect("it is written");
    for (key, range) in [
        ("secret/small", 3..999),
        ("secret/large", 65_531..200_003),
        ("secret/streamed", (5 << 20) - 7..text.len()),
    ] {
        let read = store.get_range(key, range.start as u64..range.end as u64).await.expect("it is read");
        assert!(read == text.slice(range), "{key}");
    }
}

/// The total size of the files below a directory, and the number of files that contain [`SECRET`].
fn scan(directory: &Path) -> (usize, usize) {
    let (mut bytes, mut readable) = (0, 0);
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        let found = if path.is_dir() {
            scan(&path)
        } else {
            let content = fs::read(&path).expect("a file");
            (content.len(), usize::from(String::from_utf8_lossy(&content).contains(SECRET)))
        };
        (bytes, readable) = (bytes + found.0, readable + found.1);
    }
    (bytes, readable)
}

#[track_caller]
fn assert_encrypted(directory: &Path) {
    let (bytes, readable) = scan(directory);
    assert!(bytes > 6 << 20, "the objects are not in {}", directory.display());
    assert_eq!(readable, 0, "files with plaintext in {}", directory.display());
}

#[track_caller]
fn assert_not_retried(error: &StoreError, kind: ErrorKind, remedy: &str) {
    assert_eq!((error.kind, error.attempts), (kind, 1), "{error}");
    assert!(error.to_string().contains(remedy), "{error}");
}

async fn put_error(store: &Store) -> StoreError {
    store.put_new("rejected", vec![secret_text(100)]).await.expect_err("it is rejected")
}

fn encryption_check(report: &ProbeReport) -> Option<(&str, &Outcome)> {
    let mut checks = report.checks.iter();
    checks.find_map(|check| Some((check.name.strip_prefix("encryption at rest: ")?, &check.outcome)))
}

fn s3(endpoint: String, encryption: S3Encryption, key: Option<&str>) -> StoreOptions {
    let s3 = S3Options {
        endpoint: Some(endpoint),
        access_key: Some(Minio::ACCESS_KEY.to_owned()),
        secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
        unsigned_payload: Some(true),
        encryption,
        kms_key_id: key.map(str::to_owned),
        ..S3Options::default()
    };
    StoreOptions { s3, ..options() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn minio_encrypts_every_kind_of_upload_and_conforms() {
    let minio = Minio::start_with_kms(KEY).await.expect("MinIO starts");
    let mut with_bucket_key = s3(minio.endpoint(), S3Encryption::SseKms, Some(KEY));
    with_bucket_key.s3.kms_bucket_key = true;
    for (bucket, options, reported) in [
        ("sse-s3", s3(minio.endpoint(), S3Encryption::SseS3, None), "the store reports SSE-S3"),
        ("default-key", s3(minio.endpoint(), S3Encryption::SseKms, None), "the store reports SSE-KMS"),
        ("named-key", with_bucket_key.clone(), "the store reports SSE-KMS"),
    ] {
        minio.create_bucket(bucket);
        let store = open_store(&format!("s3://{bucket}/site=a"), &options).await;
        write_secrets(&store).await;
        assert_encrypted(&minio.drive().join(bucket));
        let report = try_out(&store).await;
        assert_eq!(encryption_check(&report), Some((reported, &Outcome::Works)), "{report}");
    }

    // The control shows that the scan finds plaintext: in one file for each object, and one more for the second part.
    minio.create_bucket("plain");
    let plain = s3(minio.endpoint(), S3Encryption::None, None);
    let store = open_store("s3://plain", &plain).await;
    write_secrets(&store).await;
    assert_eq!(scan(&minio.drive().join("plain")).1, 4);
    assert_eq!(encryption_check(&try_out(&store).await), None);

    // The options affect only uploads, so they can be changed while objects exist.
    for (url, options) in [("s3://plain", &with_bucket_key), ("s3://named-key/site=a", &plain)] {
        let read = open_store(url, options).await.get("secret/small").await;
        assert_eq!(read.expect("it is read"), secret_text(1000));
    }

    minio.create_bucket("suite");
    run(&Subject::open("s3://suite", &with_bucket_key, 10, Orphans::All).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_missing_encryption_key_is_not_reported_as_a_missing_object() {
    let mut minio = Minio::start_with_kms(KEY).await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let remedy = "store.s3.encryption.kms.key.id";
    let unknown = open_store("s3://bucket", &s3(minio.endpoint(), S3Encryption::SseKms, Some("other"))).await;
    assert_not_retried(&put_error(&unknown).await, ErrorKind::Invalid, remedy);
    assert_eq!(minio.keys("bucket"), Vec::<String>::new());

    let options = s3(minio.endpoint(), S3Encryption::SseKms, Some(KEY));
    let store = open_store("s3://bucket", &options).await;
    store.put_new("object", vec![secret_text(100)]).await.expect("it is written");
    minio.replace_kms_key("other").await.expect("it restarts");
    let store = open_store("s3://bucket", &options).await;
    assert_not_retried(&store.get("object").await.expect_err("no key"), ErrorKind::Invalid, remedy);
    let head = store.head("object").await;
    assert!(!head.is_err_and(|error| error.kind == ErrorKind::NotFound));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn minio_without_a_kms_rejects_encryption() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    for encryption in [S3Encryption::SseS3, S3Encryption::SseKms] {
        let store = open_store("s3://bucket", &s3(minio.endpoint(), encryption, None)).await;
        assert_not_retried(&put_error(&store).await, ErrorKind::Invalid, "configure a KMS in the store");
        assert!(!try_out(&store).await.usable());
    }
    assert_eq!(minio.keys("bucket"), Vec::<String>::new());
}

#[tokio::test]
async fn contradictory_encryption_options_are_rejected() {
    // Opening a store does not contact it.
    let s3 = |encryption, key| s3("http://127.0.0.1:1".to_owned(), encryption, key);
    let mut bucket_key = s3(S3Encryption::SseS3, None);
    bucket_key.s3.kms_bucket_key = true;
    let hdfs = HdfsOptions { key_provider: Some("http://127.0.0.1:1".to_owned()), ..HdfsOptions::default() };
    for (url, options, expected) in [
        ("s3://bucket", s3(S3Encryption::None, Some(KEY)), "kms.key.id: it requires"),
        ("s3://bucket", s3(S3Encryption::SseS3, Some(KEY)), "kms.key.id: it requires"),
        ("s3://bucket", s3(S3Encryption::SseKms, Some("two words")), "kms.key.id: specify"),
        ("s3://bucket", bucket_key, "kms.bucket.key: it requires"),
        ("hdfs://127.0.0.1:1/a", StoreOptions { hdfs, ..options() }, "hdfs.key.provider: specify"),
    ] {
        let error = open(url, &options, Clock::system(), Random::seeded(1)).await.expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// One test, because starting the servers takes most of the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HDFS and Hadoop's KMS"]
async fn an_hdfs_encryption_zone_conforms_and_kms_errors_name_a_remedy() {
    let mut hdfs = Hdfs::start_with_encryption_zone(1, "/outer/zone", &[]).await.expect("HDFS starts");
    let address = hdfs.address();
    let url = |path: &str| format!("hdfs://{address}{path}");
    let with = |hdfs: HdfsOptions| StoreOptions { hdfs, ..options() };
    let from_files = HdfsOptions { config_dir: Some(hdfs.config_dir()), ..HdfsOptions::default() };
    let in_zone = url("/outer/zone/aquifer");

    let store = open_store(&in_zone, &with(from_files.clone())).await;
    write_secrets(&store).await;
    assert_encrypted(&hdfs.datanode_dir(0));
    // The control shows that the scan finds plaintext, in the block of each object.
    let outside = open_store(&url("/outer"), &with(from_files.clone())).await;
    write_secrets(&outside).await;
    assert_eq!(scan(&hdfs.datanode_dir(0)).1, 3);
    let across = outside.put_new("zone/object", vec![secret_text(100)]).await.expect_err("not renamed");
    assert_not_retried(&across, ErrorKind::Invalid, "inside one encryption zone");

    // The store's directory is the zone itself, and the KMS is named by the option.
    let named = HdfsOptions { key_provider: hdfs.key_provider(), ..HdfsOptions::default() };
    let whole_zone = open_store(&url("/outer/zone"), &with(named.clone())).await;
    assert!(try_out(&whole_zone).await.usable());
    run(&Subject::open(&url("/outer/zone/suite"), &with(named), 10, Orphans::All).await).await;

    let denied = HdfsOptions { user: Some(Hdfs::USER_DENIED_BY_KMS.to_owned()), ..from_files.clone() };
    for (options, kind, remedy) in [
        (HdfsOptions::default(), ErrorKind::Invalid, "set store.hdfs.key.provider"),
        (denied, ErrorKind::Denied, "DECRYPT_EEK"),
    ] {
        let store = open_store(&in_zone, &with(options)).await;
        assert_not_retried(&put_error(&store).await, kind, remedy);
        assert_not_retried(&store.get("secret/small").await.expect_err("no key"), kind, remedy);
    }

    hdfs.kill_kms();
    let retry = RetryLimits { attempts: 2, ..RetryLimits::default() };
    let store = open_store(&in_zone, &StoreOptions { retry, ..with(from_files) }).await;
    for error in [put_error(&store).await, store.get("secret/small").await.expect_err("no KMS")] {
        assert_eq!((error.kind, error.attempts), (ErrorKind::Unavailable, 2), "{error}");
        assert!(error.to_string().contains("the Hadoop KMS cannot be reached"), "{error}");
    }
    assert!(!hdfs.has("/outer/zone/aquifer/rejected").await);
}
