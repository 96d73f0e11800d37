//! A start that fails under systemd: the exit code, the status, and the priorities in the journal.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;

use tokio::time::{Duration, Instant};

use crate::fixture::{LIMIT, Process, aquifer, configure};

/// An address for documentation, which no host has.
const UNASSIGNED: &str = "listeners=PLAINTEXT://192.0.2.1:9092\nhttp.listen=";

/// Starts a node, and waits until it has sent a status that contains `expected`.
fn failing(options: &str, expected: &str) -> Process {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("the path is free");
    manager.set_read_timeout(Some(LIMIT)).expect("a valid time");
    let process =
        Process::spawn(aquifer("serve").arg(configure(dir.path(), options)).env("NOTIFY_SOCKET", socket));
    let mut message = [0; 4096];
    let length = manager.recv(&mut message).expect("a notification");
    let status = String::from_utf8_lossy(&message[..length]);
    assert!(
        status.starts_with("STATUS=") && status.contains(expected) && status.lines().count() == 1,
        "{status}"
    );
    process
}

#[tokio::test]
async fn only_a_permanent_failure_prevents_the_next_start() {
    assert_eq!(failing("num.partitions=many\nwal.mode=x", "wal.mode").exit_code().await, Some(78));

    let began = Instant::now();
    let late_secret = "config.providers=file\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        store.journal.secret=${file:/nonexistent/secrets:key}";
    for mut node in [failing(UNASSIGNED, "cannot listen"), failing(late_secret, "/nonexistent")] {
        assert_eq!(node.exit_code().await, Some(1));
        assert!(began.elapsed() >= Duration::from_secs(5));
    }

    let mut stopped = failing(UNASSIGNED, "cannot listen");
    stopped.terminate();
    assert_eq!(stopped.exit_code().await, Some(0));
}

#[test]
fn lines_have_priorities_only_if_standard_error_is_the_journal() {
    let prefixes = |options, inode_offset: u64| {
        let (dir, log) =
            (tempfile::tempdir().expect("a directory"), tempfile::NamedTempFile::new().expect("a file"));
        let file = log.as_file().metadata().expect("it exists");
        let mut serve = aquifer("serve");
        serve.arg(configure(dir.path(), options)).env_remove("NOTIFY_SOCKET").env("RUST_LOG", "info");
        serve.env("JOURNAL_STREAM", format!("{}:{}", file.dev(), file.ino() + inode_offset));
        assert_eq!(serve.stderr(log.reopen().expect("it opens")).status().expect("it runs").code(), Some(1));
        let text = std::fs::read_to_string(log).expect("readable");
        text.lines().map(|line| &line[..3]).collect::<String>()
    };
    let late = prefixes(UNASSIGNED, 0);
    assert!(late.starts_with("<6>") && late.ends_with("<3>"), "{late}");
    assert!(prefixes("num.partitions=many\nwal.mode=x", 0).ends_with("<3><3><3>"));
    assert!(!prefixes(UNASSIGNED, 1).contains('<'));
}
