//! Three real processes: `aquifer quickstart --nodes 3`, one of them killed; and the same with `--secure`.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The number of polls before a wait fails. Only a bug reaches this limit.
const TRIES: u32 = 600;

/// The command that runs the nodes, or one of them; stopped when the test ends, however it ends.
struct Running(Child);

impl Running {
    fn signal(&self, signal: Signal) {
        send(self.0.id(), signal);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
        let _ = self.0.wait();
    }
}

fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("not 0");
    // The process may have exited already.
    let _ = kill_process(pid, signal);
}

/// Polls until `ask` returns a value.
fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    for _ in 0..TRIES {
        if let Some(answer) = ask() {
            return answer;
        }
        pause();
    }
    panic!("{what}: not within {TRIES} tries");
}

#[expect(clippy::disallowed_methods, reason = "between two looks at other processes")]
fn pause() {
    std::thread::sleep(Duration::from_millis(100));
}

fn get(http: &str, path: &str) -> Option<String> {
    let mut socket = TcpStream::connect(http).ok()?;
    socket.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    write!(socket, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).ok()?;
    Some(answer)
}

/// The value of a metric.
fn metric(http: &str, name: &str) -> Option<u64> {
    let page = get(http, "/metrics")?;
    let line = page.lines().find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')))?;
    line.rsplit(' ').next()?.parse().ok()
}

struct Node {
    pid: u32,
    http: String,
}

fn nodes(dir: &Path) -> Option<Vec<Node>> {
    let written: Value = serde_json::from_slice(&fs::read(dir.join("quickstart.json")).ok()?).ok()?;
    let node = |entry: &Value| Node {
        pid: u32::try_from(entry["pid"].as_u64().expect("a number")).expect("a process id"),
        http: entry["http"].as_str().expect("an address").to_owned(),
    };
    Some(written["nodes"].as_array()?.iter().map(node).collect())
}

fn leader(nodes: &[Node]) -> Option<usize> {
    nodes.iter().position(|node| metric(&node.http, "aquifer_quorum_leader") == Some(1))
}

#[test]
fn three_processes_form_a_cluster_that_outlives_the_leader_of_its_quorum() {
    let dir = tempfile::tempdir().expect("a directory");
    // Below the ephemeral port range. The process id separates these ports from those of other tests.
    let port = 20_000 + std::process::id() % 1_000 * 10;
    let command = || {
        let mut quickstart = Command::new(env!("CARGO_BIN_EXE_aquifer"));
        quickstart.args(["quickstart", "--nodes", "3", "--listen", &format!("127.0.0.1:{port}")]);
        quickstart
            .args(["--set", "wal.io.engine=threads", "--set", "wal.size=64MiB", "--dir"])
            .arg(dir.path());
        quickstart
    };
    let quickstart = Running(command().stdout(Stdio::null()).spawn().expect("the binary runs"));

    let mut nodes = until("the nodes are ready", || nodes(dir.path()));
    assert_eq!(nodes.len(), 3);
    for node in &nodes {
        until("three voters", || metric(&node.http, "aquifer_quorum_voters").filter(|voters| *voters == 3));
    }
    let first_http = nodes[0].http.clone();
    let second = command().output().expect("the binary runs");
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(!second.status.success() && said.contains("a cluster is already running in "), "{said}");

    let lost = nodes.remove(until("a leader", || leader(&nodes)));
    send(lost.pid, Signal::KILL);
    until("another leader", || leader(&nodes));
    for node in &nodes {
        until("ready", || get(&node.http, "/readyz").filter(|answer| answer.starts_with("HTTP/1.1 200")));
    }

    // The quickstart process stops its nodes.
    quickstart.signal(Signal::TERM);
    for node in &nodes {
        until("stopped", || TcpStream::connect(&node.http).is_err().then_some(()));
    }

    // A single node waits for the others. It refuses connections meanwhile, so that clients try another broker.
    let config = dir.path().join("node-1/server.properties");
    let mut serve = Command::new(env!("CARGO_BIN_EXE_aquifer"));
    let _alone = Running(serve.arg("serve").arg("--config").arg(config).spawn().expect("the binary runs"));
    until("it starts", || get(&first_http, "/readyz").filter(|answer| answer.contains("starting")));
    let refused = TcpStream::connect(format!("127.0.0.1:{port}")).expect_err("it cannot answer yet");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

/// The status code of a sign-in to the console.
fn sign_in(http: &str, password: &str) -> String {
    let form = format!("user=admin&password={password}");
    let mut socket = TcpStream::connect(http).expect("the node listens");
    let head = "POST /console/sign-in HTTP/1.1\r\nHost: node\r\nConnection: close";
    write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{form}", form.len()).expect("sent");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a response");
    response.split(' ').nth(1).unwrap_or_default().to_owned()
}

#[test]
fn a_secured_cluster_keeps_its_password_and_topics_across_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    // Separate from the ports of the other test, which may run in the same process.
    let port = 10_000 + std::process::id() % 1_000 * 10;
    let aquifer = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_aquifer"));
        command.current_dir(dir.path()).args(line.split(' '));
        command
    };
    let open = format!(
        "quickstart --nodes 3 --listen 127.0.0.1:{port} --dir . --set wal.size=64MiB --set wal.mirror.size=64MiB"
    );
    let (settings, mut passwords) = (dir.path().join("security/client.properties"), Vec::new());
    for topic_command in ["create", "describe"] {
        let quickstart = aquifer(&format!("{open} --secure")).stdout(Stdio::null()).spawn();
        let _quickstart = Running(quickstart.expect("the binary runs"));
        until("the cluster is ready", || settings.exists().then_some(()));
        let password = fs::read_to_string(dir.path().join("security/password")).expect("a password");
        let nodes = nodes(dir.path()).expect("the nodes are ready");
        assert!(nodes.iter().all(|node| sign_in(&node.http, &password) == "303"));
        assert_eq!(sign_in(&nodes[0].http, "wrong"), "401");
        let line = format!("topic {topic_command} kept --command-config security/client.properties");
        assert!(aquifer(&line).status().expect("the binary runs").success(), "{line}");
        passwords.push(password);
        fs::remove_file(&settings).expect("each start writes the file");
    }
    assert_eq!(passwords[0], passwords[1]);
    let refused = String::from_utf8(aquifer(&open).output().expect("the binary runs").stderr).expect("text");
    assert!(refused.contains("a secured cluster") && refused.contains("--secure --nodes 3"), "{refused}");
}
