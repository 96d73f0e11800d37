//! The cluster that `aquifer quickstart --nodes` configures and starts, also with the binary or the data of an earlier release.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use aquifer_services::evidence::Follower;
use aquifer_services::{PORT_BLOCK, Process, free_port, http};

use crate::artifacts;
use crate::node::{LIMIT, started, tail};
use crate::observe::POLL_INTERVAL;

/// Ports that each node takes: Kafka, internal, HTTP.
const PORTS_PER_NODE: u16 = 3;

/// Several nodes as real processes of one `aquifer quickstart --nodes`.
#[derive(Debug)]
pub struct QuickstartCluster {
    dir: PathBuf,
    first_port: u16,
    nodes: u16,
    process: Process,
    /// Restarted nodes, which are not children of the quickstart process.
    again: BTreeMap<u16, Process>,
    _evidence: Vec<Follower>,
}

impl QuickstartCluster {
    /// Starts `nodes` nodes whose files lie under `dir`, and waits until all are ready.
    ///
    /// # Panics
    /// If they do not come up; the text has the end of the log.
    pub async fn start(dir: &Path, nodes: u16) -> Self {
        Self::start_with(dir, nodes, &[]).await
    }

    /// As [`QuickstartCluster::start`], with further options, `name=value` each.
    ///
    /// # Panics
    /// If they do not come up.
    pub async fn start_with(dir: &Path, nodes: u16, options: &[&str]) -> Self {
        Self::start_from(&artifacts::aquifer(), dir, nodes, options).await
    }

    /// The same with another `aquifer` binary.
    ///
    /// # Panics
    /// If they do not come up.
    pub async fn start_from(binary: &Path, dir: &Path, nodes: u16, options: &[&str]) -> Self {
        assert!(nodes * PORTS_PER_NODE <= PORT_BLOCK, "too many nodes for one block of ports");
        let first_port = free_port();
        let mut command = Command::new(binary);
        command.args(["quickstart", "--nodes", &nodes.to_string()]);
        command.args(["--listen", &format!("127.0.0.1:{first_port}"), "--dir"]).arg(dir.join("cluster"));
        command.args(options.iter().flat_map(|option| ["--set", option]));
        let process = started("cluster", &command, &dir.join("cluster.log"));
        let (again, _evidence) = (BTreeMap::new(), follow_quickstart(&dir.join("cluster"), nodes));
        let mut cluster = Self { dir: dir.to_owned(), first_port, nodes, process, again, _evidence };
        let deadline = tokio::time::Instant::now() + LIMIT;
        // Written when all are ready.
        while !cluster.dir.join("cluster/quickstart.json").exists() {
            let ended = cluster.process.ended();
            assert!(ended.is_none(), "the nodes ended while starting ({ended:?}):\n{}", cluster.log());
            assert!(tokio::time::Instant::now() < deadline, "the nodes are not ready:\n{}", cluster.log());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        cluster
    }

    /// The bootstrap addresses of all nodes.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let nodes = (0..self.nodes).map(|node| format!("127.0.0.1:{}", self.first_port + node));
        nodes.collect::<Vec<_>>().join(",")
    }

    /// Kills a node, numbered from 1, with SIGKILL. Returns the command that restarts it.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn kill(&mut self, node: u16) -> Command {
        let command = self.command(node);
        match self.again.remove(&node) {
            Some(mut process) => process.kill(),
            None => self.signal(node, "-KILL"),
        }
        command
    }

    /// Suspends a node with `SIGSTOP`. Its connections stay open but silent.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn freeze(&self, node: u16) {
        self.signal(node, "-STOP");
    }

    /// Resumes a suspended node.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn thaw(&self, node: u16) {
        self.signal(node, "-CONT");
    }

    /// Waits until the cluster has fenced a silent node. A node that resumes earlier continues unaffected.
    ///
    /// # Panics
    /// If it never does.
    pub async fn until_fenced(&self, via: u16, node: u16) {
        let deadline = tokio::time::Instant::now() + LIMIT;
        loop {
            // An error while the quorum has no leader.
            let (_, said) = self.node_command(via, &["status", &node.to_string(), "--format", "json"]).await;
            if said.contains(r#""live":false"#) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "node {node} is never taken for dead: {said}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a node exits, for example after being fenced, and returns its log.
    ///
    /// # Panics
    /// If it does not.
    pub async fn until_ended(&self, node: u16) -> String {
        let stat = format!("/proc/{}/stat", self.pid(node));
        let runs = || fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        let deadline = tokio::time::Instant::now() + LIMIT;
        while runs() {
            assert!(tokio::time::Instant::now() < deadline, "node {node} does not end");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.node_log(node)
    }

    /// The command that would restart a running node.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn command(&self, node: u16) -> Command {
        let words = fs::read(format!("/proc/{}/cmdline", self.pid(node))).expect("the node runs");
        let words = words.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned());
        let mut words = words.filter(|word| !word.is_empty() && word != "--end-with-parent");
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words);
        command
    }

    /// Asks a node to stop, as `systemctl stop` does, and waits until its process has exited. Returns the
    /// command that restarts it.
    ///
    /// # Panics
    /// If it does not end in time.
    pub async fn terminate(&mut self, node: u16) -> Command {
        let command = self.command(node);
        match self.again.remove(&node) {
            Some(mut process) => assert!(process.stop(LIMIT).await, "node {node} does not stop"),
            None => {
                self.signal(node, "-TERM");
                self.until_ended(node).await;
            }
        }
        command
    }

    /// All that a node has logged since its first start.
    #[must_use]
    pub fn node_log(&self, node: u16) -> String {
        let first = fs::read_to_string(self.directory(node).join("log")).unwrap_or_default();
        first + &fs::read_to_string(self.dir.join(format!("node-{node}-again.log"))).unwrap_or_default()
    }

    /// The lines with `word` that the nodes have logged, node by node.
    #[must_use]
    pub fn logged(&self, word: &str) -> String {
        let logs = (1..=self.nodes).map(|node| (node, self.node_log(node)));
        let lines = logs.flat_map(|(node, log)| {
            let found =
                log.lines().filter(|line| line.contains(word)).map(|line| format!("node {node}: {line}\n"));
            found.collect::<Vec<_>>()
        });
        lines.collect()
    }

    /// Runs `aquifer node WORDS` against node `via`, and returns the exit code and the output.
    ///
    /// # Panics
    /// If the binary cannot be run.
    pub async fn node_command(&self, via: u16, words: &[&str]) -> (i32, String) {
        self.admin_command(via, &[&["node"], words].concat()).await
    }

    /// Runs a command of `aquifer` that uses the admin socket of node `via`, and returns its exit code and its output.
    ///
    /// # Panics
    /// If the command cannot be run.
    pub async fn admin_command(&self, via: u16, words: &[&str]) -> (i32, String) {
        let mut command = tokio::process::Command::new(artifacts::aquifer());
        command.args(words);
        command.arg("--set").arg(format!("metadata.dir={}", self.directory(via).join("metadata").display()));
        let output = command.output().await.expect("the binary runs");
        let said =
            String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        (output.status.code().expect("it was not killed"), said)
    }

    /// The description of `node` from the admin socket of node `via`.
    ///
    /// # Panics
    /// If it does not answer.
    pub async fn describe(&self, via: u16, node: u16) -> serde_json::Value {
        let socket = self.directory(via).join("metadata/admin.sock");
        let response = http::get_from_socket(&socket, &format!("/v1/nodes/{node}")).await;
        let response = response.expect("the node serves its admin socket");
        serde_json::from_str(&response.body).unwrap_or_else(|error| panic!("{error}: {response:?}"))
    }

    fn pid(&self, node: u16) -> u32 {
        self.again.get(&node).map_or_else(|| self.first_pid(node), Process::id)
    }

    fn signal(&self, node: u16, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.pid(node).to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "{signal} to node {node}");
    }

    /// Starts a node again that was killed or stopped, and waits until it is ready.
    ///
    /// # Panics
    /// If it does not come up; the text has the end of its log.
    pub async fn start_again(&mut self, node: u16, command: &Command) {
        self.launch(node, command);
        self.until_ready(node).await;
    }

    /// Starts a killed node again.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn launch(&mut self, node: u16, command: &Command) {
        self.again.insert(node, started("node", command, &self.log_again(node)));
    }

    /// Waits until a node that was started again is ready.
    ///
    /// # Panics
    /// If it does not come up; the text has the end of its log.
    pub async fn until_ready(&mut self, node: u16) {
        let log = self.log_again(node);
        let deadline = tokio::time::Instant::now() + LIMIT;
        while !http::is_ok(self.http_port(node), "/readyz").await {
            let log_tail = || tail(&fs::read_to_string(&log).unwrap_or_default());
            let ended = self.again.get_mut(&node).and_then(Process::ended);
            assert!(ended.is_none(), "node {node} ended ({ended:?}):\n{}", log_tail());
            assert!(tokio::time::Instant::now() < deadline, "node {node} is not ready:\n{}", log_tail());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn log_again(&self, node: u16) -> PathBuf {
        self.dir.join(format!("node-{node}-again.log"))
    }

    /// The directory of a node.
    #[must_use]
    pub fn directory(&self, node: u16) -> PathBuf {
        self.dir.join(format!("cluster/node-{node}"))
    }

    /// Waits until every node's WAL has this many copies. After a start, the last mirror may join a few
    /// seconds late.
    ///
    /// # Panics
    /// If they do not.
    pub async fn until_copies(&self, copies: u16) {
        let deadline = tokio::time::Instant::now() + LIMIT;
        for node in 1..=self.nodes {
            loop {
                let page = http::get(self.http_port(node), "/metrics").await;
                if page.is_ok_and(|page| page.metric("aquifer_wal_copies") == Some(copies.into())) {
                    break;
                }
                assert!(
                    tokio::time::Instant::now() < deadline,
                    "node {node} has no {copies} copies of its WAL"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// The HTTP port of a node on loopback.
    #[must_use]
    pub fn http_port(&self, node: u16) -> u16 {
        self.first_port + 2 * self.nodes + node - 1
    }

    fn first_pid(&self, node: u16) -> u32 {
        let file = fs::read(self.dir.join("cluster/quickstart.json")).expect("written when all were ready");
        let file: serde_json::Value = serde_json::from_slice(&file).expect("it is JSON");
        let pid = file["nodes"][usize::from(node) - 1]["pid"].as_u64().expect("a process id");
        u32::try_from(pid).expect("a process id")
    }

    /// Asks all nodes to stop and waits until they have.
    ///
    /// # Panics
    /// If they do not end in time.
    pub async fn stop(mut self) {
        // Stop all nodes together. If they stopped in turn, the last nodes would have no quorum.
        self.again.keys().for_each(|node| self.signal(*node, "-TERM"));
        for (node, mut process) in std::mem::take(&mut self.again) {
            assert!(process.stop(LIMIT).await, "node {node} does not stop");
        }
        assert!(self.process.stop(LIMIT).await, "the nodes do not stop:\n{}", self.log());
    }

    fn log(&self) -> String {
        let log = fs::read(self.dir.join("cluster.log")).unwrap_or_default();
        tail(&String::from_utf8_lossy(&log))
    }
}

/// Keeps the logs and the configuration of the nodes of `aquifer quickstart --nodes NODES --dir DIR` as evidence.
#[must_use]
pub fn follow_quickstart(dir: &Path, nodes: u16) -> Vec<Follower> {
    let files = |node| ["log", "server.properties"].map(|name| dir.join(format!("node-{node}/{name}")));
    (1..=nodes).flat_map(files).map(Follower::start).collect()
}
