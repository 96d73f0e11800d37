//! `aquifer doctor` detects problems that would affect a node, and suggests remedies.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use aquifer_compat::{Node, aquifer};
use aquifer_services::{Minio, free_port};
use serde_json::{Value, json};

/// Runs `aquifer doctor` with the configuration of `node`.
fn look(node: &Node, more: &[&str]) -> (Option<i32>, Value) {
    let mut command = Command::new(aquifer());
    command.args(["doctor", "--format", "json", "--config"]).arg(node.dir().join("node.properties"));
    let output = command.args(more).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{error}")))
}

/// The status and text of the finding for a subject.
fn of<'a>(told: &'a Value, subject: &str) -> Vec<(&'a str, &'a str)> {
    let findings = told["findings"].as_array().expect("a list").iter();
    let of_subject = findings.filter(|finding| finding["subject"] == subject);
    of_subject
        .map(|finding| {
            (finding["state"].as_str().expect("a word"), finding["found"].as_str().expect("a text"))
        })
        .collect()
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn obstacles_to_a_start_are_reported_in_advance() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    let port = format!("port {}", node.port());
    let taken = TcpListener::bind(("127.0.0.1", node.port())).expect("the port is free");
    let (code, told) = look(&node, &[]);
    assert_eq!((code, &told["fit"]), (Some(3), &Value::Bool(false)), "{told}");
    assert!(of(&told, &port).iter().any(|(state, text)| *state == "problem" && text.contains("listeners")));
    drop(taken);
    let (_, told) = look(&node, &[]);
    assert!(of(&told, &port).iter().any(|(state, _)| *state == "ok"), "{told}");
    assert!(of(&told, "store")[0].1.ends_with("a new cluster creates it"), "{told}");
    assert!(!dir.path().join("store").exists(), "it would belong to the wrong user");
    assert!(of(&told, "wal.dir").iter().any(|(_, text)| text.contains("a durable write takes")), "{told}");

    let (code, told) = look(&node, &["--set", "num.partitions=many"]);
    assert_eq!((code, of(&told, "configuration")[0].0), (Some(3), "problem"), "{told}");

    node.start_again().await;
    let (_, told) = look(&node, &[]);
    assert_eq!(of(&told, "node"), [("ok", "running, in service")], "{told}");
    assert!(of(&told, "store")[0].1.ends_with("passed the write and read test"), "{told}");
    assert!(of(&told, &port).iter().all(|(state, _)| *state != "problem"), "a node's own port is no problem");
    node.stop().await;
    let left = walk(dir.path()).into_iter().filter(|name| name.contains("aquifer-doctor"));
    assert_eq!(left.collect::<Vec<_>>(), Vec::<String>::new());
}

/// A unit that starts a node with this file, as systemctl shows it, and a program that everybody may run.
fn installed(dir: &Path, config: &Path) -> (PathBuf, String) {
    let everybody = |path: &Path| fs::set_permissions(path, Permissions::from_mode(0o755)).expect("ours");
    let (program, systemctl) = (dir.join("aquifer"), dir.join("systemctl"));
    fs::copy(aquifer(), &program).expect("copied");
    let unit = format!(
        "LoadState=loaded\nUser=nobody\nGroup=\nExecStart={{ argv[]=/usr/bin/aquifer serve --config {} ; }}",
        config.display()
    );
    fs::write(&systemctl, format!("#!/bin/sh\necho '{unit}'\n")).expect("written");
    [dir, &program, &systemctl].into_iter().for_each(everybody);
    (program, format!("{}:{}", dir.display(), std::env::var("PATH").expect("there is one")))
}

#[tokio::test]
#[ignore = "needs root and the aquifer binary"]
async fn root_checks_the_store_as_the_user_of_the_unit() {
    let user = Command::new("id").arg("-u").output().expect("it runs").stdout;
    assert_eq!(user, b"0\n", "this test needs root");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let node = Node::prepare(dir.path(), &[]);
    let config = node.dir().join("node.properties");
    let (program, path) = installed(dir.path(), &config);
    let store = dir.path().join("store");
    fs::create_dir(&store).expect("made");
    let look = || {
        let mut command = Command::new(&program);
        command.args(["doctor", "--format", "json", "--config"]).arg(&config).env("PATH", &path);
        let output = command.output().expect("it runs");
        serde_json::from_slice::<Value>(&output.stdout).expect("JSON")
    };
    let told = look();
    assert!(of(&told, "user")[0].1.ends_with("as nobody, the user of the systemd unit"), "{told}");
    assert!(
        of(&told, "store")[0].1.contains("access denied"),
        "root may write there, nobody may not: {told}"
    );
    assert!(of(&told, "wal.dir").iter().any(|(_, text)| text.contains("a durable write takes")), "{told}");
    let nobody = Command::new("id").args(["-u", "nobody"]).output().expect("it runs").stdout;
    let nobody = String::from_utf8_lossy(&nobody).trim().parse().expect("a number");
    chown(&store, Some(nobody), None).expect("root may");
    let told = look();
    assert!(of(&told, "store")[0].1.ends_with("passed the write and read test"), "{told}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn wrong_credentials_are_found_before_a_restart_and_reported_after_it() {
    let (dir, minio) =
        (tempfile::tempdir().expect("a directory"), Minio::start().await.expect("MinIO starts"));
    minio.create_bucket("bucket");
    let endpoint = minio.endpoint();
    let settings = |user, secret| {
        vec![
            ("store.url", "s3://bucket/cluster"),
            ("store.s3.endpoint", endpoint.as_str()),
            ("store.s3.access.key", user),
            ("store.s3.secret.key", secret),
        ]
    };
    let mut node = Node::start(dir.path(), &settings(Minio::ACCESS_KEY, Minio::ACCESS_KEY)).await;
    let report = node.admin_command("check", &["--connect"]).await;
    assert!(report.contains("ok: store: ") && report.contains("is valid"), "{report}");
    let is_denied = async |user, secret| {
        node.configure(&settings(user, secret));
        let report = node.admin_command("check", &["--connect"]).await;
        let is_reported = report.lines().any(|line| line.starts_with("store: ") && line.contains("denied"));
        assert!(is_reported && !report.contains(secret), "{user}: {report}");
    };
    is_denied(Minio::ACCESS_KEY, "mistyped").await;
    // Without the last permission, the test objects cannot be removed.
    for action in ["GetObject", "ListBucket", "PutObject", "DeleteObject"] {
        assert!(!minio.keys("bucket").iter().any(|key| key.contains("probe")), "before {action}");
        let rule = |effect, action| json!({"Effect": effect, "Action": [format!("s3:{action}")], "Resource": ["arn:aws:s3:::*"]});
        let policy =
            json!({"Version": "2012-10-17", "Statement": [rule("Allow", "*"), rule("Deny", action)]});
        minio.add_user(action, "restricted", &policy.to_string());
        is_denied(action, "restricted").await;
    }

    node.stop().await;
    let url = format!("ldaps://127.0.0.1:{}", free_port());
    let mut wrong = settings(Minio::ACCESS_KEY, "mistyped");
    wrong.extend([
        ("ldap.url", url.as_str()),
        ("ldap.bind.dn", "cn=a"),
        ("ldap.bind.password", "mistyped"),
        ("ldap.user.base.dn", "dc=a"),
    ]);
    node.configure(&wrong);
    node.start_again().await;
    let conditions = node.node_command(&["conditions", "--format", "json"]).await;
    assert!(
        conditions.contains("store-unavailable") && conditions.contains("directory-unavailable"),
        "{conditions}"
    );
    node.kill();
}

/// All paths below a directory.
fn walk(dir: &std::path::Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        found.push(entry.path().display().to_string());
        if entry.path().is_dir() {
            found.extend(walk(&entry.path()));
        }
    }
    found
}
