//! A real MinIO behind a proxy that answers 503, hangs, cuts answers off and loses them.

use std::time::Duration;

use crate::suite::{open_store, options, pattern};
use aquifer_objects::{Effect, ErrorKind, RetryLimits, S3Options, Secret, Store, StoreError, StoreOptions};
use aquifer_services::{Fault, Minio, PrivateCa, Proxy};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

struct Site {
    minio: Minio,
    proxy: Proxy,
    store: Store,
    /// The same bucket without the proxy.
    direct: Store,
}

async fn site() -> Site {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let proxy = Proxy::start(minio.port()).await;
    let store = open_store("s3://bucket", &quick(&proxy.endpoint(), Minio::ACCESS_KEY)).await;
    let direct = open_store("s3://bucket", &quick(&minio.endpoint(), Minio::ACCESS_KEY)).await;
    Site { minio, proxy, store, direct }
}

/// Limits that make a test of hanging calls short.
fn quick(endpoint: &str, secret: &str) -> StoreOptions {
    let s3 = S3Options {
        endpoint: Some(endpoint.to_owned()),
        access_key: Some(Minio::ACCESS_KEY.to_owned()),
        secret_key: Some(Secret::new(secret)),
        ..S3Options::default()
    };
    let retry = RetryLimits { attempts: 4, first_wait: Duration::from_millis(20), ..RetryLimits::default() };
    StoreOptions { time_limit: Duration::from_secs(2), retry, s3, ..options() }
}

fn failed(result: Result<(), StoreError>) -> (ErrorKind, Effect, u32) {
    let error = result.expect_err("it fails");
    (error.kind, error.effect, error.attempts)
}

fn throttled(store: &Store) -> u64 {
    let operations = store.metrics().operations;
    operations.iter().map(|operation| operation.failures[ErrorKind::Throttled as usize].1).sum()
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_503_is_retried_until_it_ends() {
    let site = site().await;
    site.proxy.inject(2, "PUT", "/slow", Fault::Answer(503, "SlowDown"));
    site.store.put_new("slow", vec![pattern(1, 1000)]).await.expect("the third attempt succeeds");
    assert_eq!(throttled(&site.store), 2);
    assert!(site.store.metrics().retries == 2);
    assert_eq!(site.store.get("slow").await.expect("it is there"), pattern(1, 1000));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_lasting_503_is_an_error_without_effect() {
    let site = site().await;
    site.proxy.inject(4, "PUT", "/slow", Fault::Answer(503, "SlowDown"));
    let outcome = failed(site.store.put_new("slow", vec![pattern(1, 1000)]).await);
    assert_eq!(outcome, (ErrorKind::Throttled, Effect::None, 4));
    assert_eq!(site.direct.head("slow").await.expect_err("never written").kind, ErrorKind::NotFound);
}

/// MinIO returns this error for an object with too few drives. It must not delay requests for other objects.
#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_503_for_one_object_does_not_throttle_other_requests() {
    let site = site().await;
    site.store.put_new("other", vec![pattern(1, 1000)]).await.expect("it is new");
    for code in ["SlowDownRead", "SlowDownWrite", "RequestTimeout", "XMinioServerNotInitialized"] {
        site.proxy.inject(4, "GET", "/other", Fault::Answer(503, code));
        let error = site.store.get_range("other", 0..10).await.expect_err("it cannot be read");
        assert_eq!((error.kind, error.attempts), (ErrorKind::Unavailable, 4), "{error}");
    }
    assert_eq!(throttled(&site.store), 0);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_request_that_was_cut_off_is_sent_again() {
    let site = site().await;
    for (key, code) in [("/timeout", "RequestTimeout"), ("/body", "IncompleteBody"), ("/digest", "BadDigest")]
    {
        site.proxy.inject(2, "PUT", key, Fault::Answer(400, code));
        site.store.put_new(&key[1..], vec![pattern(1, 1000)]).await.expect("the third attempt succeeds");
    }
    site.proxy.inject(1, "PUT", "/token", Fault::Answer(400, "ExpiredToken"));
    let outcome = failed(site.store.put_new("token", vec![pattern(1, 1000)]).await);
    assert_eq!(outcome, (ErrorKind::Denied, Effect::None, 1));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_call_that_hangs_is_given_up_and_tried_again() {
    let site = site().await;
    site.proxy.inject(1, "PUT", "/hang", Fault::Hang);
    site.store.put_new("hang", vec![pattern(1, 1000)]).await.expect("the second attempt succeeds");
    site.proxy.inject(1, "GET", "/hang", Fault::Hang);
    site.proxy.inject(1, "HEAD", "/hang", Fault::Hang);
    assert_eq!(site.store.get("hang").await.expect("the second attempt succeeds"), pattern(1, 1000));
    assert_eq!(site.proxy.heal(), 0);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_put_that_always_hangs_times_out_with_an_unknown_effect() {
    let site = site().await;
    site.proxy.inject(100, "PUT", "/hang", Fault::Hang);
    site.proxy.inject(100, "HEAD", "/hang", Fault::Hang);
    let outcome = failed(site.store.put_new("hang", vec![pattern(1, 1000)]).await);
    assert_eq!(outcome, (ErrorKind::Timeout, Effect::Unknown, 4));
    let read = site.store.head("hang").await.expect_err("it hangs");
    assert_eq!((read.kind, read.effect), (ErrorKind::Timeout, Effect::None));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn an_answer_that_is_cut_off_is_read_again() {
    let site = site().await;
    site.store.put_new("cut", vec![pattern(1, 1 << 20)]).await.expect("it is new");
    site.proxy.inject(2, "GET", "/cut", Fault::Truncate(70_000));
    let read = site.store.get_range("cut", 1000..1_000_000).await.expect("the third attempt succeeds");
    assert!(read == pattern(1, 1 << 20).slice(1000..1_000_000));
    assert_eq!(site.proxy.heal(), 0);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_download_resumes_at_its_position() {
    let site = site().await;
    let whole = pattern(1, 3 << 20);
    site.store.put_new("resumed", vec![whole.clone()]).await.expect("it is new");
    // There are more interruptions than one read has attempts, because each read starts counting again.
    site.proxy.inject(1, "GET", "/resumed", Fault::Answer(503, "SlowDown"));
    site.proxy.inject(6, "GET", "/resumed", Fault::Truncate(270_001));
    site.proxy.inject(1, "GET", "/resumed", Fault::Hang);
    let mut download = site.store.download("resumed", 1000..3_001_000);
    for start in (1000..3_001_000).step_by(100_000) {
        let read = download.read(100_000).await.expect("it resumes");
        assert!(read == whole.slice(start..start + 100_000), "{start}");
    }
    assert_eq!(site.proxy.heal(), 0);

    site.proxy.inject(4, "GET", "/resumed", Fault::Truncate(10));
    let mut download = site.store.download("resumed", 0..1000);
    let error = download.read(1000).await.expect_err("every response is cut off");
    assert_eq!((error.kind, error.effect, error.attempts), (ErrorKind::Unavailable, Effect::None, 4));
    assert!(download.read(1000).await.expect("a failed read can be repeated") == whole.slice(..1000));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_lost_put_response_is_resolved_by_reading_the_object() {
    let site = site().await;
    site.proxy.inject(1, "PUT", "/lost", Fault::LoseReply);
    site.store.put_new("lost", vec![pattern(1, 3000)]).await.expect("it was a success");
    assert_eq!(site.store.get("lost").await.expect("it is there"), pattern(1, 3000));
    // If all responses are lost, only reading the object reveals the outcome.
    site.proxy.inject(4, "PUT", "/all", Fault::LoseReply);
    site.store.put_new("all", vec![pattern(2, 3000)]).await.expect("it was a success");
    assert_eq!(site.proxy.heal(), 0);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_retried_put_does_not_claim_the_object_of_another_writer() {
    let site = site().await;
    site.direct.put_new("theirs", vec![pattern(1, 3000)]).await.expect("it is new");
    // Same length, other bytes.
    site.proxy.inject(1, "PUT", "/theirs", Fault::LoseRequest);
    let error = site.store.put_new("theirs", vec![pattern(2, 3000)]).await.expect_err("it is theirs");
    assert_eq!((error.kind, error.effect), (ErrorKind::AlreadyExists, Effect::None), "{error}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_streamed_object_survives_faults_at_every_step() {
    let site = site().await;
    let whole = pattern(5, 17 << 20);
    site.proxy.inject(1, "POST", "uploads", Fault::Answer(503, "SlowDown"));
    site.proxy.inject(1, "PUT", "partNumber=1", Fault::LoseReply);
    site.proxy.inject(1, "PUT", "partNumber=2", Fault::Answer(500, "InternalError"));
    site.proxy.inject(1, "PUT", "partNumber=3", Fault::Hang);
    site.proxy.inject(1, "POST", "uploadId", Fault::LoseReply);
    let mut upload = site.store.upload("stream", whole.len() as u64).await.expect("it begins");
    for start in (0..whole.len()).step_by(1 << 20) {
        upload.write(whole.slice(start..start + (1 << 20))).await.expect("it is taken");
    }
    upload.finish().await.expect("it was a success");
    assert_eq!(site.proxy.heal(), 0);
    assert!(site.direct.get("stream").await.expect("it is there") == whole);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_store_is_unavailable_while_it_is_down_and_usable_after_its_restart() {
    let mut site = site().await;
    site.minio.kill();
    let outcome = failed(site.direct.put_new("down", vec![pattern(1, 1000)]).await);
    assert_eq!(outcome, (ErrorKind::Unavailable, Effect::None, 4));
    site.minio.restart().await.expect("it starts again");
    site.direct.put_new("down", vec![pattern(1, 1000)]).await.expect("it is back");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn objects_that_minio_acknowledged_survive_a_kill() {
    let mut site = site().await;
    for seed in 0..8 {
        site.direct
            .put_new(&format!("acknowledged/{seed}"), vec![pattern(seed, 1 << 20)])
            .await
            .expect("new");
    }
    site.minio.kill();
    site.minio.restart().await.expect("it starts again");
    for seed in 0..8 {
        let found = site.direct.get(&format!("acknowledged/{seed}")).await.expect("it was acknowledged");
        assert!(found == pattern(seed, 1 << 20), "{seed}");
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn wrong_credentials_and_missing_buckets_fail_without_a_retry() {
    let site = site().await;
    let wrong = open_store("s3://bucket", &quick(&site.minio.endpoint(), "wrong-secret")).await;
    let error = wrong.put_new("denied", Vec::new()).await.expect_err("denied");
    assert_eq!((error.kind, error.effect, error.attempts), (ErrorKind::Denied, Effect::None, 1));
    assert!(error.to_string().contains("SignatureDoesNotMatch"), "{error}");
    assert!(!error.to_string().contains("wrong-secret"), "{error}");

    let none = open_store("s3://no-such-bucket", &quick(&site.minio.endpoint(), Minio::ACCESS_KEY)).await;
    let error = none.put_new("k", vec![pattern(1, 10)]).await.expect_err("no bucket");
    assert_eq!((error.kind, error.effect, error.attempts), (ErrorKind::Invalid, Effect::None, 1));
    assert!(error.to_string().contains("NoSuchBucket"), "{error}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn an_upload_that_the_store_has_aborted_is_not_a_missing_object() {
    let site = site().await;
    // The store aborts the upload before its part, or before its completion.
    for bytes in [1, options().part_bytes] {
        let mut upload = site.store.background_upload("aborted", 0).await.expect("begun");
        upload.write(pattern(1, bytes)).await.expect("accepted");
        upload.drain().await.expect("sent");
        site.direct.discard("aborted").await.expect("aborted");
        let error = upload.finish().await.expect_err("the upload is gone");
        assert!(error.kind == ErrorKind::Unavailable && error.detail.contains("NoSuchUpload"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn the_store_rejects_damaged_uploads_by_their_crc_once_it_has_confirmed_one() {
    let site = site().await;
    let bytes = pattern(1, 1000);
    site.store.put_new("first", vec![bytes.clone()]).await.expect("the store confirms its CRC");
    site.proxy.inject_one_of(1, "PUT", "/second", Fault::DamageRequest);
    let error = site.store.put_new("second", vec![bytes.clone()]).await.expect_err("each attempt is damaged");
    assert!(error.to_string().contains("XAmzContentChecksumMismatch"), "{error}");
    site.proxy.heal();
    site.store.put_new("second", vec![bytes.clone()]).await.expect("the key is still free");
    for (key, damaged) in [("whole", 0), ("damaged", usize::MAX)] {
        site.proxy.inject(damaged, "PUT", "partNumber", Fault::DamageRequest);
        let mut upload = site.store.upload(key, 1000).await.expect("it begins");
        upload.write(bytes.clone()).await.expect("it is buffered");
        match upload.finish().await {
            Ok(()) => {
                assert_eq!((key, site.direct.get(key).await.expect("it is there")), ("whole", bytes.clone()));
            }
            Err(error) => {
                assert!(key == "damaged" && error.to_string().contains("ChecksumMismatch"), "{error}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn whole_objects_have_a_crc32c_after_the_trial() {
    let site = site().await;
    site.store.put_new("first", vec![pattern(1, 1000)]).await.expect("the store confirms its CRC");
    site.store.put_new("second", vec!["1234".into(), "56789".into()]).await.expect("it is signed");
    // The check value of CRC32C is 0xE3069283.
    let head = site.proxy.last_head();
    assert!(head.contains("x-amz-checksum-crc32c: 4waSgw==") && !head.contains("crc64"), "{head}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_store_that_rejects_the_crc_receives_signed_payloads() {
    let site = site().await;
    site.proxy.inject(1, "PUT", "/first", Fault::Answer(400, "InvalidArgument"));
    site.store.put_new("first", vec![pattern(1, 1000)]).await.expect("it is sent again without the CRC");
    site.proxy.inject_one_of(1, "PUT", "", Fault::DamageRequest);
    let error = site.store.put_new("second", vec![pattern(1, 1000)]).await.expect_err("it is damaged");
    assert!(error.to_string().contains("XAmzContentSHA256Mismatch"), "{error}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_store_that_rejects_the_condition_receives_unconditional_uploads() {
    let site = site().await;
    site.proxy.inject(1, "PUT", "/key", Fault::Answer(501, "NotImplemented"));
    site.proxy.inject(1, "POST", "uploadId", Fault::Answer(501, "NotImplemented"));
    // MinIO would reject every conditional write after the first one.
    for _ in 0..2 {
        site.store.put_new("key", vec![pattern(1, 10)]).await.expect("written");
        let mut upload = site.store.upload("key", 10).await.expect("begun");
        upload.write(pattern(1, 10)).await.expect("buffered");
        upload.finish().await.expect("completed");
    }
    assert_eq!(site.store.metrics().retries, 0);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn large_objects_are_uploaded_in_parts_after_a_request_was_too_large() {
    let (site, whole) = (site().await, pattern(1, 17 << 20));
    let pieces = vec![whole.slice(..10), whole.slice(10..9 << 20), whole.slice(9 << 20..)];
    site.proxy.inject(1, "PUT", "/first", Fault::Answer(413, ""));
    site.store.put_new("first", pieces.clone()).await.expect("it is sent in parts");
    assert!(site.direct.get("first").await.expect("it is there") == whole);
    assert_eq!(failed(site.store.put_new("first", pieces.clone()).await).0, ErrorKind::AlreadyExists);

    site.proxy.inject(1, "PUT", "partNumber", Fault::Answer(413, ""));
    let error = site.store.put_new("second", pieces).await.expect_err("even a part is too large");
    assert!(error.to_string().contains("client_max_body_size"), "{error}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_denied_read_means_a_missing_object_only_if_a_listing_confirms_it() {
    let site = site().await;
    site.store.put_new("key-1", vec![pattern(1, 10)]).await.expect("it is new");
    site.proxy.inject_one_of(1, "", "/key", Fault::Answer(403, "AccessDenied"));
    site.proxy.inject(1, "GET", "list-type", Fault::LoseRequest);
    assert_eq!(site.store.head_once("key").await.expect_err("missing").kind, ErrorKind::NotFound);
    let error = site.store.head("key-1").await.expect_err("denied");
    assert!(error.kind == ErrorKind::Denied && error.detail.contains("s3:GetObject"), "{error}");
    site.proxy.inject_one_of(1, "GET", "list-type", Fault::Answer(403, "AccessDenied"));
    assert_eq!(site.store.head("key").await.expect_err("unknown").kind, ErrorKind::Denied);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_self_signed_certificate_is_trusted_only_if_it_is_named() {
    let [own, other] = [(); 2].map(|()| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("signed").pem();
        PrivateCa { ca: certificate.clone(), certificate, key: key.serialize_pem() }
    });
    let minio = Minio::start_with_tls(&own).await.expect("MinIO starts");
    minio.create_bucket("bucket");
    for (named, host, expected) in [
        (&own, "127.0.0.1", ErrorKind::NotFound),
        (&own, "localhost", ErrorKind::Untrusted),
        (&other, "127.0.0.1", ErrorKind::Untrusted),
    ] {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, &named.ca).expect("written");
        let s3 = quick(&format!("https://{host}:{}", minio.port()), Minio::ACCESS_KEY).s3;
        let options = StoreOptions { s3: S3Options { ca_file: Some(file.path().into()), ..s3 }, ..options() };
        let error = open_store("s3://bucket", &options).await.head("key").await.expect_err("missing");
        assert!(error.kind == expected && !error.to_string().contains("ssl."), "{error}");
    }
}
