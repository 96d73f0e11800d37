//! `aquifer bundle` has what a report needs, and no secret.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use aquifer_compat::{Node, aquifer};

/// Secret options, each with a value that must not appear in the bundle.
const SECRETS: [(&str, &str); 3] = [
    ("http.password", "http-SECRET-1"),
    ("store.s3.secret.key", "store-SECRET-2"),
    ("cluster.first.users", "SCRAM-SHA-256=[name=admin,password=user-SECRET-3]"),
];

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_bundle_has_everything_of_a_running_node_but_its_secrets() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &SECRETS).await;
    let log = dir.path().join("other.log");
    fs::write(&log, "something went wrong with store-SECRET-2 at http://me:url-SECRET-4@host/\n")
        .expect("written");
    let output = dir.path().join("report.tar.gz");
    let mut bundle = Command::new(aquifer());
    bundle.arg("bundle").arg("--config").arg(node.dir().join("node.properties"));
    bundle.arg("--log").arg(node.dir().join("node.log")).arg("--log").arg(&log).arg("--output").arg(&output);
    let said = bundle.output().expect("it runs");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    assert_eq!(fs::metadata(&output).expect("it is there").permissions().mode() & 0o777, 0o600);

    let unpacked = Command::new("tar").args(["-xzOf"]).arg(&output).output().expect("tar runs");
    assert!(unpacked.status.success(), "{}", String::from_utf8_lossy(&unpacked.stderr));
    let text = String::from_utf8_lossy(&unpacked.stdout);
    for part in [
        "http.password=(hidden)",
        "offsets.topic.num.partitions=5",
        "aquifer_wal_unoffloaded_bytes",
        "\"state\": \"in-service\"",
        "running, in service",
        "MemTotal",
        "something went wrong with (hidden) at http://(hidden)@host/",
    ] {
        assert!(text.contains(part), "'{part}' is missing");
    }
    let secret = text.lines().find(|line| line.contains("SECRET"));
    assert_eq!(secret, None);
    node.stop().await;
}

/// Runs `aquifer bundle` in a directory, and returns its output and the archive's contents.
fn collect(dir: &Path, words: &[&str]) -> (String, String) {
    let output = dir.join("report.tar.gz");
    let _ = fs::remove_file(&output);
    let mut bundle = Command::new(aquifer());
    let said = bundle.current_dir(dir).arg("bundle").args(words).arg("--output").arg(&output).output();
    let said = said.expect("it runs");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    let unpacked = Command::new("tar").args(["-xzOf"]).arg(&output).output().expect("tar runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&said.stdout), text(&unpacked.stdout))
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_bundle_includes_the_log_and_reports_the_parts_that_it_could_not_collect() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (said, _) = collect(dir.path(), &["--set", "node.id=7"]);
    assert!(said.contains("Could not collect") && said.contains("the log: "), "{said}");

    let mut node = Node::start(&dir.path().join("node"), &[]).await;
    let config = node.dir().join("node.properties").display().to_string();
    let (said, text) = collect(dir.path(), &["--config", &config]);
    assert!(!said.contains("Could not collect"), "{said}");
    assert!(text.contains("serving node=1"), "the node's own log");
    node.stop().await;
    let (said, _) = collect(dir.path(), &["--config", &config]);
    assert!(said.contains("the node's state and metrics"), "{said}");
}
