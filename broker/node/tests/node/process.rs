//! A running node: its files, its service manager, its exit, and the options that clients may set.

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

use aquifer_kafka_client::{Resource, ResourceKind};

use crate::client::connect;
use crate::fixture::{LIMIT, Process, aquifer, configure, free_address, output, serve_after};

const KAFKA_OPTIONS: &str = include_str!("../../../serving/settings/tests/kafka-4.4.0-broker-options.txt");

struct Node {
    _process: Process,
    address: String,
    dir: tempfile::TempDir,
}

impl Node {
    /// Starts a node under the usual umask, and waits until it reports on an abstract socket that it is ready.
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let address = free_address();
        let name = format!("aquifer-test-manager-{address}");
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).expect("a short name"));
        let manager = manager.expect("the name is free");
        let config = configure(dir.path(), &format!("listeners=PLAINTEXT://{address}\nhttp.listen="));
        let _process =
            Process::spawn(serve_after("umask 022").arg(config).env("NOTIFY_SOCKET", format!("@{name}")));
        manager.set_read_timeout(Some(LIMIT)).expect("a valid time");
        let mut message = [0; 64];
        let length = manager.recv(&mut message).expect("the node notifies its service manager");
        assert_eq!(&message[..length], b"READY=1\n");
        Self { _process, address, dir }
    }
}

fn everything_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| [everything_below(&path), vec![path]].concat()).collect()
}

#[test]
fn the_files_of_a_node_are_private() {
    let node = Node::start();
    fs::remove_file(node.dir.path().join("node.properties")).expect("the test wrote this file");
    let paths = everything_below(node.dir.path());
    let is_shared =
        |path: &&PathBuf| fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0);
    let shared: Vec<_> = paths.iter().filter(is_shared).collect();
    assert!(paths.len() > 5 && shared.is_empty(), "{shared:?} of {paths:?}");
}

/// The destructor of the Kerberos library would abort the process if a background thread were still using the library.
#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "needs the loader of glibc")]
fn the_process_exits_without_running_the_destructors_of_libraries() {
    for (arguments, status) in [("options", 0), ("check --set node.id=none", 1)] {
        let output = aquifer(arguments).env("LD_DEBUG", "libs").output().expect("the binary runs");
        let trace = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(status), "{trace}");
        assert!(trace.contains("calling init") && !trace.contains("calling fini"), "{trace}");
    }
}

#[tokio::test]
async fn a_security_option_without_effect_cannot_be_set_dynamically() {
    let node = Node::start();
    let client = connect(&node.address);
    let broker = Resource { kind: ResourceKind::Broker, name: "1".to_owned() };
    let set = async |name: &str, value: &str| {
        client.alter_configs(&broker, &[(name.to_owned(), Some(value.to_owned()))], true).await
    };
    // These configure the broker as a client of other brokers, or select nothing in Kafka's broker either.
    let unrestrictive = [
        "sasl.kerberos.kinit",
        "relogin",
        ".renew.",
        "sasl.login.",
        "inter.broker",
        "ssl.endpoint.",
        "ssl.protocol",
    ];
    let words = [
        "ssl.",
        "sasl.",
        "security.",
        "auth",
        "principal",
        "super.",
        "acl.",
        "delegation.",
        ".class",
        "max.connection",
    ];
    let names =
        KAFKA_OPTIONS.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split('=').next());
    let has = |name: &str, words: &[&str]| words.iter().any(|word| name.contains(word));
    let mut accepted = Vec::new();
    for base in names.filter(|name| has(name, &words) && !has(name, &unrestrictive)) {
        for scope in ["", "plaintext.", "plaintext.plain.", "PLAINTEXT.", "gone."] {
            let name =
                if scope.is_empty() { base.to_owned() } else { format!("listener.name.{scope}{base}") };
            if set(&name, "7").await.is_ok() {
                accepted.push(name);
            }
        }
    }
    let enforced = [
        "max.connection.creation.rate",
        "listener.name.plaintext.max.connection.creation.rate",
        "max.connections",
        "listener.name.plaintext.max.connections",
        "max.connections.per.ip",
    ];
    assert_eq!(accepted, enforced);
    let locked_out = set("max.connections.per.ip", "0").await.expect_err("no address is listed");
    assert!(locked_out.to_string().contains("no client could connect"), "{locked_out}");
}

#[test]
fn the_binary_and_cluster_status_report_the_same_version_and_commit() {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("AQUIFER_COMMIT"));
    assert_eq!(output(&mut aquifer("--version")), format!("aquifer {version} ({commit})\n"));

    let node = Node::start();
    let status = output(aquifer("cluster status --format json --bootstrap-server").arg(&node.address));
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["nodes"][0]["version"], version, "{status}");
    assert_eq!(status["nodes"][0]["commit"], commit, "{status}");
}
