//! Nodes that a test can destroy and replace, and the commands that an operator runs on their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use aquifer_faults::until_metric;
use aquifer_harness::{Node, aquifer};
use aquifer_services::free_ports;
use futures::future::join_all;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

pub(crate) const LIMIT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SHOWN_LOG_LINES: usize = 80;
const MAX_CONTROLLERS: usize = 3;

/// Options as pairs of a name and a value. A later pair overrides an earlier one.
pub(crate) type Settings = Vec<(String, String)>;

pub(crate) fn settings(pairs: &[(&str, &str)]) -> Settings {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Polls a condition until it returns a value.
pub(crate) async fn until<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(start.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends a signal to a child process of the test.
pub(crate) fn signal(name: &str, process: u32) {
    let sent = std::process::Command::new("kill").args([name, &process.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "could not send {name} to process {process}");
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Output {
    command: String,
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Output {
    /// Runs `aquifer` with the words of `line`, and further arguments.
    pub(crate) async fn of(line: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(aquifer());
        command.args(line.split(' ')).args(arguments).kill_on_drop(true);
        let output = timeout(LIMIT, command.output()).await;
        let output = output.unwrap_or_else(|_| panic!("`aquifer {line}` hangs")).expect("the binary runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        Self { command: line.to_owned(), code: output.status.code(), stdout, stderr }
    }

    fn expect_code(&self, code: i32) {
        let Self { command, stdout, stderr, .. } = self;
        assert_eq!(self.code, Some(code), "the exit code of `aquifer {command}`:\n{stdout}\n{stderr}");
    }

    /// The standard output of a command that must succeed.
    pub(crate) fn success(self) -> String {
        self.expect_code(0);
        self.stdout
    }

    /// Both outputs of a command that must fail.
    pub(crate) fn failure(self) -> String {
        self.expect_code(1);
        self.stdout + &self.stderr
    }

    /// The JSON of a command that must exit with `code`.
    pub(crate) fn json(self, code: i32) -> Value {
        self.expect_code(code);
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

struct Host {
    node: Node,
    internal_port: u16,
    sasl_port: u16,
}

/// Nodes on loopback. The first three are brokers and controllers, and the others are only brokers. A failing test prints their logs.
pub(crate) struct Cluster {
    hosts: BTreeMap<u32, Host>,
    running: BTreeSet<u32>,
}

impl Cluster {
    /// Writes the configuration of nodes that do not run yet.
    pub(crate) fn prepare(dir: &Path, ids: &[u32], settings: &Settings) -> Self {
        let host = |&id: &u32| {
            let ([internal_port, sasl_port], dir) = (free_ports(), dir.join(format!("node-{id}")));
            (id, Host { node: Node::prepare(&dir, &[]), internal_port, sasl_port })
        };
        let cluster = Self { hosts: ids.iter().map(host).collect(), running: BTreeSet::new() };
        cluster.configure(settings);
        cluster
    }

    /// Starts a cluster, and waits until each WAL has a copy on every node.
    pub(crate) async fn start(dir: &Path, ids: &[u32], settings: &Settings) -> Self {
        let mut cluster = Self::prepare(dir, ids, settings);
        cluster.start_nodes(ids).await;
        cluster.until_mirrored().await;
        cluster
    }

    /// Replaces the configuration of all nodes, from their next start on.
    pub(crate) fn configure(&self, settings: &Settings) {
        let internal = |host: &Host| format!("127.0.0.1:{}", host.internal_port);
        let controllers: Vec<_> = self.hosts.values().take(MAX_CONTROLLERS).map(internal).collect();
        let controllers = controllers.join(",");
        for (index, (id, host)) in self.hosts.iter().enumerate() {
            let (plain, sasl, id) = (host.node.bootstrap(), self.sasl_address(*id), id.to_string());
            let listeners =
                format!("PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl},CONTROLLER://{}", internal(host));
            let protocols = "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
            let mut all = vec![
                ("node.id", id.as_str()),
                ("process.roles", if index < MAX_CONTROLLERS { "broker,controller" } else { "broker" }),
                ("listeners", &listeners),
                ("listener.security.protocol.map", protocols),
                ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
                ("controller.quorum.bootstrap.servers", &controllers),
                ("auto.create.topics.enable", "false"),
                ("transaction.state.log.num.partitions", "5"),
                // A busy machine must not fence a broker. The death of a process is detected immediately.
                ("broker.session.timeout.ms", "6000"),
            ];
            all.extend(settings.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            host.node.configure(&all);
        }
    }

    pub(crate) fn node(&self, id: u32) -> &Node {
        &self.hosts[&id].node
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        &mut self.hosts.get_mut(&id).expect("the cluster has this node").node
    }

    /// The addresses of the running nodes.
    pub(crate) fn bootstrap(&self) -> String {
        self.running.iter().map(|id| self.node(*id).bootstrap()).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn sasl_address(&self, id: u32) -> String {
        format!("127.0.0.1:{}", self.hosts[&id].sasl_port)
    }

    /// Starts nodes concurrently, and waits until they are ready.
    pub(crate) async fn start_nodes(&mut self, ids: &[u32]) {
        let hosts = self.hosts.iter_mut().filter(|(id, _)| ids.contains(id));
        join_all(hosts.map(|(_, host)| host.node.start_again())).await;
        self.running.extend(ids);
    }

    pub(crate) async fn until_mirrored(&self) {
        let wanted = self.running.len().min(3) as u64;
        for id in &self.running {
            until_metric(self.node(*id), "aquifer_wal_copies", LIMIT, |copies| copies == wanted).await;
        }
    }

    /// Kills nodes at the same moment, so that none of them reacts to the death of another.
    pub(crate) fn kill(&mut self, ids: &[u32]) {
        for &id in ids {
            assert_eq!(self.node_mut(id).ended(), None, "node {id} has exited by itself");
        }
        ids.iter().for_each(|id| self.node(*id).freeze());
        for id in ids {
            self.node_mut(*id).kill();
            self.running.remove(id);
        }
    }

    /// Kills nodes, and deletes their metadata, WALs and spools.
    pub(crate) fn destroy(&mut self, ids: &[u32]) {
        self.kill(ids);
        for id in ids {
            for name in ["metadata", "wal"] {
                fs::remove_dir_all(self.node(*id).dir().join(name)).expect("the directory can be deleted");
            }
        }
    }

    /// Stops a node gracefully, and starts it again.
    pub(crate) async fn restart(&mut self, id: u32) {
        self.node_mut(id).stop().await;
        self.start_nodes(&[id]).await;
    }

    /// How a running node has exited, if it has.
    pub(crate) fn exit_status(&mut self, id: u32) -> Option<ExitStatus> {
        let status = self.node_mut(id).ended()?;
        self.running.remove(&id);
        Some(status)
    }

    /// Runs a command with the configuration of a node.
    pub(crate) async fn run(&self, id: u32, line: &str) -> Output {
        Output::of(line, &["--config", &self.node(id).properties().display().to_string()]).await
    }

    /// Runs a command that must succeed, and returns its JSON.
    pub(crate) async fn json(&self, id: u32, line: &str) -> Value {
        self.run(id, &format!("{line} --json")).await.json(0)
    }

    /// Runs a command that uses the Kafka protocol and must succeed.
    pub(crate) async fn client(&self, line: &str) -> String {
        Output::of(line, &["--bootstrap-server", &self.bootstrap()]).await.success()
    }

    /// Waits for a restore point that contains everything that has been acknowledged so far.
    pub(crate) async fn until_restore_point(&self) {
        let id = *self.running.first().expect("a node runs");
        let newest = async || self.json(id, "store status").await["restore_point"]["id"].as_u64();
        // The first new point may have been cut before this call.
        let mut known = newest().await;
        for _ in 0..2 {
            let newer = async || newest().await.filter(|point| Some(*point) > known);
            known = Some(until("the cluster writes a restore point", newer).await);
        }
    }

    /// Waits until `aquifer cluster status` succeeds, which is the last step of each procedure.
    pub(crate) async fn until_healthy(&self) {
        let is_healthy = async || {
            let status = Output::of("cluster status", &["--bootstrap-server", &self.bootstrap()]).await;
            (status.code == Some(0)).then_some(())
        };
        until("`aquifer cluster status` succeeds", is_healthy).await;
    }

    /// Waits until the nodes are voters of the metadata quorum.
    pub(crate) async fn until_voters(&self, ids: &[u32]) {
        for &id in ids {
            let is_voter = async || {
                let status = self.run(id, &format!("node status {id} --format json")).await;
                status.stdout.contains(r#""voter":true"#).then_some(())
            };
            until(&format!("node {id} becomes a voter"), is_voter).await;
        }
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "the logs explain the failure of a test")]
    fn drop(&mut self) {
        for (id, host) in self.hosts.iter().filter(|_| std::thread::panicking()) {
            let log = host.node.log();
            let lines: Vec<_> = log.lines().collect();
            let shown = lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..].join("\n");
            eprintln!("--- the log of node {id} ---\n{shown}");
        }
    }
}
