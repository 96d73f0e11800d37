//! S3 services that differ from MinIO, played by a small server that keeps its objects in memory.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use aquifer_objects::{
    ErrorKind, Outcome, ProbeReport, S3Encryption, S3Options, Secret, Store, StoreOptions, VERSIONING_ADVICE,
    try_out,
};

use crate::suite::{open_store, options};

type Answer = (u16, &'static str);

/// Ceph's response for an intact object whose key is missing in the KMS.
const MISSING_KMS_KEY: &str = "<Error><Code>NoSuchKey</Code><Message>Failed to retrieve the actual key, kms-keyid: old</Message></Error>";

/// Answers one request. It ignores conditions and checksums, and announces an expiry without having a rule. Returns false for a connection without a request.
fn serve(mut socket: &TcpStream, objects: &mut BTreeMap<String, String>, versioning: Answer) -> bool {
    let mut reader = BufReader::new(socket);
    let head: Vec<_> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some((method, rest)) = head.first().and_then(|line| line.split_once(' ')) else { return false };
    let target = rest.split(' ').next().expect("a target").to_owned();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut body).expect("text");
    let (status, text) = match (method, objects.get(&target).cloned()) {
        _ if target.contains("?versioning") => (versioning.0, versioning.1.to_owned()),
        _ if target.contains("list-type") => (200, "<ListBucketResult></ListBucketResult>".to_owned()),
        _ if target.contains("?lifecycle") && versioning.0 == 403 => (403, versioning.1.to_owned()),
        _ if target.ends_with("/proxy") => {
            (413, "<html>\n<head><title>413 Too Large</title></head>".to_owned())
        }
        _ if target.ends_with("/locked") => (404, MISSING_KMS_KEY.to_owned()),
        ("PUT", _) => (200, objects.insert(target, body).map(|_| String::new()).unwrap_or_default()),
        ("DELETE", _) => (204, objects.remove(&target).map(|_| String::new()).unwrap_or_default()),
        ("GET", Some(text)) => (206, text),
        (_, Some(text)) => (200, text),
        (_, None) => (404, String::new()),
    };
    let (size, text) = (text.len(), if method == "HEAD" { "" } else { &text });
    let answer = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"0\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         x-amz-expiration: rule-id=\"logs\"\r\ncontent-range: bytes 0-{}/{size}\r\ncontent-length: {size}\r\n\r\n{text}",
        size.saturating_sub(1)
    );
    socket.write_all(answer.as_bytes()).is_ok()
}

async fn report(versioning: Answer) -> ProbeReport {
    report_with(versioning, S3Encryption::None).await
}

async fn report_with(versioning: Answer, encryption: S3Encryption) -> ProbeReport {
    with_store(versioning, encryption, async |store| try_out(store).await).await
}

async fn with_store<T>(
    versioning: Answer,
    encryption: S3Encryption,
    work: impl AsyncFnOnce(&Store) -> T,
) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound");
    let server = tokio::task::spawn_blocking(move || {
        let mut objects = BTreeMap::new();
        while serve(&listener.accept().expect("a connection").0, &mut objects, versioning) {}
    });
    let s3 = S3Options {
        endpoint: Some(format!("http://{address}")),
        access_key: Some("a".to_owned()),
        secret_key: Some(Secret::new("s")),
        encryption,
        ..S3Options::default()
    };
    let result = work(&open_store("s3://bucket", &StoreOptions { s3, ..options() }).await).await;
    drop(TcpStream::connect(address));
    server.await.expect("it ends");
    result
}

fn limit<'a>(report: &'a ProbeReport, name: &str) -> Option<&'a str> {
    assert!(report.usable(), "{report}");
    match &report.checks.iter().find(|check| check.name.contains(name)).expect("it is checked").outcome {
        Outcome::Limited(limit) => Some(limit),
        Outcome::Works | Outcome::Fails(_) => None,
    }
}

#[tokio::test]
async fn a_store_without_a_conditional_put_is_usable() {
    let report = report((200, "<VersioningConfiguration/>")).await;
    assert!(
        limit(&report, "conditional create").is_some_and(|limit| limit.contains("If-None-Match")),
        "{report}"
    );
    assert_eq!(limit(&report, "frees the space"), None);
}

#[tokio::test]
async fn versioning_is_reported_and_so_is_a_store_that_does_not_say() {
    let enabled =
        report((200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")).await;
    assert_eq!(limit(&enabled, "frees the space"), Some(VERSIONING_ADVICE));
    let suspended = (200, "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>");
    assert_eq!(limit(&report(suspended).await, "frees the space"), Some(VERSIONING_ADVICE));
    let warnings = with_store(suspended, S3Encryption::None, async |store| store.warnings("key").await).await;
    assert_eq!(warnings, Some(vec![VERSIONING_ADVICE.to_owned()]));
    let denied = report((403, "<Error><Code>AccessDenied</Code></Error>")).await;
    assert!(
        limit(&denied, "frees the space").is_some_and(|limit| limit.contains("AccessDenied")),
        "{denied}"
    );
}

#[tokio::test]
async fn a_store_that_ignores_the_requested_encryption_is_unusable() {
    let report = report_with((200, "<VersioningConfiguration/>"), S3Encryption::SseS3).await;
    assert!(!report.usable(), "{report}");
    assert!(report.to_string().contains("does not report the requested encryption"), "{report}");
}

#[tokio::test]
async fn a_missing_kms_key_on_ceph_is_not_a_missing_object() {
    let requests = async |store: &Store| {
        let downloaded = store.download("locked", 0..1).read(1).await;
        [store.head("locked").await.err(), store.get_range("locked", 0..1).await.err(), downloaded.err()]
    };
    for error in with_store((200, ""), S3Encryption::None, requests).await {
        let error = error.expect("the key is missing");
        assert!(error.kind == ErrorKind::Invalid && error.detail.contains("kms-keyid: old"), "{error}");
    }
}

#[tokio::test]
async fn an_announced_expiry_counts_if_the_rules_cannot_be_read() {
    assert_eq!(limit(&report((200, "")).await, "bucket rules"), None);
    let denied = (403, "<Error><Code>AccessDenied</Code></Error>");
    assert!(limit(&report(denied).await, "bucket rules").is_some_and(|limit| limit.contains("logs")));
    let warnings = with_store(denied, S3Encryption::None, async |store| {
        store.put_new("key", Vec::new()).await.expect("written");
        store.warnings("key").await.expect("queried")
    });
    assert!(warnings.await[0].contains("a lifecycle rule expires objects"));
}

#[tokio::test]
async fn the_title_of_an_error_page_is_shown() {
    let put =
        with_store((200, ""), S3Encryption::None, async |store| store.put_new("proxy", Vec::new()).await);
    let error = put.await.expect_err("rejected");
    assert!(error.detail.starts_with("413 Too Large; "), "{error}");
}
