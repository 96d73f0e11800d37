//! A running node: its files, its service manager, its exit, and the options that clients may set.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientConfig, Resource, ResourceKind};

const KAFKA_OPTIONS: &str = include_str!("../../../serving/settings/tests/kafka-4.4.0-broker-options.txt");

struct Node {
    process: Child,
    address: String,
    dir: tempfile::TempDir,
}

impl Node {
    /// Starts a node under the usual umask, and waits until it reports on an abstract socket that it is ready.
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let address =
            TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr()).expect("a port").to_string();
        let at = dir.path().display().to_string();
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&at).expect("a short name"));
        let manager = manager.expect("the name is free");
        let sets = [
            "node.id=1".to_owned(),
            format!("listeners=PLAINTEXT://{address}"),
            "http.listen=".to_owned(),
            format!("metadata.dir={at}/metadata"),
            format!("wal.dir={at}/wal"),
            "wal.size=64MiB".to_owned(),
            format!("store.url=file://{at}/store"),
        ];
        let mut command = Command::new("sh");
        command.args(["-c", "umask 022 && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_aquifer"), "serve"]);
        command.args(sets.iter().flat_map(|set| ["--set", set])).env("NOTIFY_SOCKET", format!("@{at}"));
        let node =
            Self { process: command.stdin(Stdio::null()).spawn().expect("the node starts"), address, dir };
        manager.set_read_timeout(Some(Duration::from_secs(120))).expect("a valid time");
        let mut message = [0; 64];
        let length = manager.recv(&mut message).expect("the node notifies its service manager");
        assert_eq!(&message[..length], b"READY=1\n");
        node
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn everything_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| [everything_below(&path), vec![path]].concat()).collect()
}

#[test]
fn the_files_of_a_node_are_private() {
    let node = Node::start();
    let paths = everything_below(node.dir.path());
    let is_shared =
        |path: &&PathBuf| fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0);
    let shared: Vec<_> = paths.iter().filter(is_shared).collect();
    assert!(paths.len() > 5 && shared.is_empty(), "{shared:?} of {paths:?}");
}

/// The destructor of the Kerberos library would abort the process if a background thread were still using the library.
#[test]
fn the_process_exits_without_running_the_destructors_of_libraries() {
    for (arguments, status) in [(&["options"][..], 0), (&["check", "--set", "node.id=none"], 1)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_aquifer"));
        let output = command.args(arguments).env("LD_DEBUG", "libs").output().expect("the binary runs");
        let trace = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(status), "{trace}");
        assert!(trace.contains("calling init") && !trace.contains("calling fini"), "{trace}");
    }
}

#[tokio::test]
async fn a_security_option_without_effect_cannot_be_set_dynamically() {
    let node = Node::start();
    let texts = BTreeMap::from([("bootstrap.servers".to_owned(), node.address.clone())]);
    let client = Client::new(&ClientConfig::from_texts(&texts).expect("valid")).expect("usable");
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
    let output = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_aquifer")).args(arguments).output().expect("it runs");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("AQUIFER_COMMIT"));
    assert_eq!(output(&["--version"]), format!("aquifer {version} ({commit})\n"));

    let node = Node::start();
    let status = output(&["cluster", "status", "--format", "json", "--bootstrap-server", &node.address]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["nodes"][0]["version"], version, "{status}");
    assert_eq!(status["nodes"][0]["commit"], commit, "{status}");
}
