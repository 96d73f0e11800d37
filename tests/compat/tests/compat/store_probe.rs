//! `aquifer store probe` and a node, against realistic stores, including HDFS with Kerberos.

use std::ffi::OsStr;
use std::net::TcpListener;
use std::process::Output;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;
use std::{io::Read, io::Write};

use aquifer_compat::{LIMIT, Node, aquifer, run_script};
use aquifer_services::{Hdfs, Kdc, Minio, Protection};

const NOTHING: &[(&str, &str)] = &[];

/// Runs the probe with `--set` options and an environment.
pub(crate) async fn probe(
    url: &str,
    sets: &[(&str, &str)],
    environment: &[(&str, impl AsRef<OsStr>)],
) -> Output {
    let mut command = tokio::process::Command::new(aquifer());
    command
        .args(["store", "probe", url])
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .kill_on_drop(true);
    for (name, value) in sets {
        command.args(["--set", &format!("{name}={value}")]);
    }
    tokio::time::timeout(LIMIT, command.output()).await.expect("it ends").expect("it starts")
}

pub(crate) fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn assert_usable(output: &Output) {
    let said = said(output);
    assert!(output.status.success() && said.contains("Aquifer can use this store."), "{said}");
    assert!(said.contains("MB/s") && !said.contains("FAILS"), "{said}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_directory_and_minio_are_probed_and_a_bad_store_gives_exit_code_1() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    assert_usable(&probe(&format!("file://{}/new", dir.path().display()), &[], NOTHING).await);

    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let endpoint = minio.endpoint();
    let key = Minio::ACCESS_KEY;
    let sets = [
        ("store.s3.endpoint", endpoint.as_str()),
        ("store.s3.access.key", key),
        ("store.s3.secret.key", key),
    ];
    let output = probe("s3://bucket/prefix", &sets, NOTHING).await;
    assert_usable(&output);
    assert!(said(&output).contains("the store ignored If-Match"), "{}", said(&output));

    for (url, reason) in [("s3://no-such-bucket", "NoSuchBucket"), ("ftp://host/path", "file:///path")] {
        let output = probe(url, &sets, NOTHING).await;
        assert_eq!(output.status.code(), Some(1), "{}", said(&output));
        assert!(said(&output).contains(reason), "{}", said(&output));
    }
}

/// An S3 service and a security token service on loopback, which deny access and report the start of each
/// request.
#[expect(clippy::disallowed_methods, reason = "the service ends with the test's process")]
fn strict_service() -> (String, Receiver<String>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("loopback has ports");
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (heard, requests) = channel();
    thread::spawn(move || {
        for connection in listener.incoming() {
            let mut connection = connection.expect("it comes from here");
            let mut head = vec![0; 16 << 10];
            let length = connection.read(&mut head).expect("it says something");
            let head = String::from_utf8_lossy(&head[..length]).into_owned();
            let (status, body) = match head.contains("Action=AssumeRoleWithWebIdentity") {
                true => ("200 OK", KEYS),
                false => ("403 Forbidden", "<Error><Code>AccessDenied</Code></Error>"),
            };
            let length = body.len();
            let answer =
                format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
            connection.write_all(answer.as_bytes()).expect("it listens");
            if heard.send(head).is_err() {
                return;
            }
        }
    });
    (endpoint, requests)
}

/// The response of a security token service. The keys have expired, so they serve for only one request.
const KEYS: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>exchanged</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
    <SessionToken>of-the-role</SessionToken><Expiration>2001-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

#[tokio::test]
#[ignore = "needs MinIO"]
async fn minio_is_found_by_the_variables_that_aws_tools_share() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("bucket");
    let endpoint = minio.endpoint();
    let keys = [("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", Minio::ACCESS_KEY)];
    let found = [&keys[..], &[("AWS_ENDPOINT_URL", endpoint.as_str()), ("AWS_REGION", "us-east-1")]].concat();
    assert_usable(&probe("s3://bucket", &[], &found).await);

    // An option wins.
    let (strict, _requests) = strict_service();
    let misled = [&keys[..], &[("AWS_ENDPOINT_URL_S3", strict.as_str())]].concat();
    assert_usable(&probe("s3://bucket", &[("store.s3.endpoint", &endpoint)], &misled).await);
    let output = probe("s3://bucket", &[], &misled).await;
    assert!(said(&output).contains("AccessDenied"), "{}", said(&output));
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn temporary_keys_are_shown_with_their_token() {
    let (endpoint, requests) = strict_service();
    let endpoint = ("AWS_ENDPOINT_URL", endpoint.as_str());
    let session = [
        endpoint,
        ("AWS_ACCESS_KEY_ID", "temporary"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_SESSION_TOKEN", "of-the-session"),
    ];
    probe("s3://bucket", &[], &session).await;
    let request = requests.recv().expect("it asked").to_lowercase();
    assert!(request.contains("credential=temporary/"), "{request}");
    assert!(request.contains("x-amz-security-token: of-the-session"), "{request}");

    let dir = tempfile::tempdir().expect("a temporary directory");
    let token = dir.path().join("token");
    std::fs::write(&token, "of-the-platform").expect("written");
    let token = token.to_str().expect("a path of letters");
    let (endpoint, requests) = strict_service();
    let identity = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token),
        ("AWS_ROLE_ARN", "arn:of:a:role"),
    ];
    probe("s3://bucket", &[], &identity).await;
    assert!(requests.recv().expect("it asked").contains("WebIdentityToken=of-the-platform"));
    let request = requests.recv().expect("it went on").to_lowercase();
    assert!(request.contains("credential=exchanged/"), "{request}");
    assert!(request.contains("x-amz-security-token: of-the-role"), "{request}");
    let request = requests.recv().expect("the probe continued");
    assert!(request.contains("WebIdentityToken="), "expired keys were not replaced: {request}");
}

#[tokio::test]
#[ignore = "needs HDFS, Kerberos and librdkafka"]
async fn hdfs_with_kerberos_is_probed_by_keytab_and_by_ticket_and_serves_a_node() {
    let kdc = Kdc::start().await.expect("the KDC starts");
    let started = Hdfs::start_with_kerberos(1, &kdc, Protection::Privacy).await;
    let hdfs = started.expect("HDFS starts");
    let url = format!("hdfs://{}/aquifer", hdfs.address());
    let (config, keytab) = (hdfs.config_dir().display().to_string(), kdc.keytab().display().to_string());
    let environment = [("KRB5_CONFIG", kdc.config())];
    let of_keytab = [
        ("store.hdfs.config.dir", config.as_str()),
        ("store.hdfs.principal", Kdc::USER),
        ("store.hdfs.keytab", &keytab),
    ];
    assert_usable(&probe(&url, &of_keytab, &environment).await);

    let host = tempfile::tempdir().expect("a directory");
    let new = Node::prepare(host.path(), &[&of_keytab[..], &[("store.url", &format!("{url}/new"))]].concat());
    for (keytab, code) in [(kdc.add_service("other").expect("a principal"), 1), (kdc.keytab(), 0)] {
        let mut check = tokio::process::Command::new(aquifer());
        check.args(["check", "--connect", "--config"]).arg(new.properties()).envs(environment);
        let output = check
            .arg(format!("--set=store.hdfs.keytab={}", keytab.display()))
            .output()
            .await
            .expect("it runs");
        assert!(output.status.code() == Some(code) && said(&output).contains("store: "), "{}", said(&output));
    }

    // Without a ticket, access fails with an explanation.
    let output = probe(&url, &[("store.hdfs.config.dir", &config)], &environment).await;
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert!(said(&output).contains("store.hdfs.keytab"), "{}", said(&output));

    let cache = kdc.ticket_cache(30).expect("it can be had");
    let of_cache = [("store.hdfs.config.dir", config.as_str()), ("store.hdfs.ticket.cache", &cache)];
    let output = probe(&url, &of_cache, &environment).await;
    assert_usable(&output);
    for line in ["the ticket expires at 20", "permissions: 750 alice:", "erasure coding: none"] {
        assert!(said(&output).contains(line), "{}", said(&output));
    }
    tokio::time::sleep(Duration::from_secs(32)).await; // the life of the ticket, and the skew
    let output = probe(&url, &of_cache, &environment).await;
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert!(said(&output).contains("the ticket expired at 20"), "{}", said(&output));

    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = [&[("store.url", url.as_str())], of_keytab.as_slice()].concat();
    let mut node = Node::prepare(dir.path(), &settings);
    for (name, path) in environment {
        node.set_environment(name, path.to_str().expect("a path of letters"));
    }
    node.start_again().await;
    let write = ["write", &node.bootstrap(), "kerberos", "1000", "2000"];
    run_script("fill.py", &write, "written", LIMIT).await;
    node.stop().await;
    node.start_again().await;
    let read = run_script("fill.py", &["read", &node.bootstrap(), "kerberos", "0"], "", LIMIT).await;
    assert_eq!(read, ["read 1000"]);
    node.stop().await;
}
