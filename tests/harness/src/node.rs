use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use aquifer_services::{Process, QUICK_JVM, free_ports, http};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::artifacts;
use crate::cluster::NodeSpec;
use crate::target::Target;

/// Time limit for operations that should be quick, with a margin for a busy machine.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Settings for all test nodes, which shorten the production delays.
pub(crate) const QUICK: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "5"),
    ("wal.size", "256MiB"),
    ("store.offload.interval.ms", "500"),
];

pub(crate) const PROPERTIES: &str = "node.properties";

/// How often a starting node is asked whether it is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);

/// One broker process with its directories; restarting keeps directories and ports.
#[derive(Debug)]
pub struct Node {
    dir: PathBuf,
    ip: Ipv4Addr,
    port: u16,
    http_port: u16,
    target: Target,
    /// A wrapper command that execs the program.
    wrapper: Vec<String>,
    environment: Vec<(String, String)>,
    process: Option<Process>,
}

/// A node that did not come up.
#[derive(Debug)]
pub struct NodeFailed {
    /// How it ended.
    pub status: ExitStatus,
    /// What it printed.
    pub output: String,
}

impl Node {
    /// Starts an Aquifer node whose files are below `dir`, and waits until it answers.
    ///
    /// # Panics
    /// If it does not come up; the text has the end of its log.
    pub async fn start(dir: &Path, settings: &[(&str, &str)]) -> Self {
        Self::start_as(Target::Aquifer, dir, settings).await
    }

    /// As [`Node::start`], of the given kind.
    ///
    /// # Panics
    /// If it does not come up.
    pub async fn start_as(target: Target, dir: &Path, settings: &[(&str, &str)]) -> Self {
        let mut node = Self::prepare_as(target, dir, settings);
        node.start_again().await;
        node
    }

    /// Starts a node that may refuse to come up.
    ///
    /// # Errors
    /// If it ended before it was ready.
    pub async fn try_start(dir: &Path, settings: &[(&str, &str)]) -> Result<Self, NodeFailed> {
        let mut node = Self::prepare(dir, settings);
        node.try_start_again().await.map(|()| node)
    }

    /// A node that does not run yet.
    ///
    /// # Panics
    /// If its directory cannot be made.
    #[must_use]
    pub fn prepare(dir: &Path, settings: &[(&str, &str)]) -> Self {
        Self::prepare_as(Target::Aquifer, dir, settings)
    }

    /// Sets a variable of its environment, from its next start on.
    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Makes later starts use a wrapper that execs the node, such as `nice`.
    pub fn start_through(&mut self, wrapper: &[&str]) {
        self.wrapper = wrapper.iter().map(|&word| word.to_owned()).collect();
    }

    /// As [`Node::prepare`], of the given kind.
    ///
    /// # Panics
    /// If its directory cannot be made.
    #[must_use]
    pub fn prepare_as(target: Target, dir: &Path, settings: &[(&str, &str)]) -> Self {
        fs::create_dir_all(dir).expect("the node's directory can be made");
        let [port, http_port] = free_ports();
        let node = Self::new(target, dir, Ipv4Addr::LOCALHOST, port, http_port);
        node.configure(settings);
        node
    }

    /// A node whose configuration the cluster writes.
    pub(crate) fn in_cluster(spec: &NodeSpec) -> Self {
        Self::new(Target::Aquifer, &spec.dir, spec.ip, spec.port, spec.http_port)
    }

    fn new(target: Target, dir: &Path, ip: Ipv4Addr, port: u16, http_port: u16) -> Self {
        let (wrapper, environment) = (Vec::new(), Vec::new());
        Self { dir: dir.to_owned(), ip, port, http_port, target, wrapper, environment, process: None }
    }

    /// Rewrites the node's properties, which take effect at its next start.
    ///
    /// # Panics
    /// If they cannot be written.
    pub fn configure(&self, settings: &[(&str, &str)]) {
        let own = match self.target {
            Target::Aquifer => self.aquifer_settings(),
            Target::Kafka => self.kafka_settings(),
        };
        let ours = |name: &str| ["store.", "wal.", "cache."].iter().any(|prefix| name.starts_with(prefix));
        let explicit =
            QUICK.iter().chain(settings).filter(|(name, _)| !(self.target.is_kafka() && ours(name)));
        let own = own.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let text = properties_text(own.chain(explicit.copied()));
        fs::write(self.properties(), text).expect("the properties file can be written");
    }

    fn aquifer_settings(&self) -> Vec<(String, String)> {
        let under = |name: &str| self.dir.join(name).display().to_string();
        vec![
            ("node.id".into(), "1".into()),
            ("listeners".into(), format!("PLAINTEXT://127.0.0.1:{}", self.port)),
            ("http.listen".into(), format!("127.0.0.1:{}", self.http_port)),
            ("metadata.dir".into(), under("metadata")),
            ("wal.dir".into(), under("wal")),
            ("store.url".into(), format!("file://{}", under("store"))),
        ]
    }

    fn kafka_settings(&self) -> Vec<(String, String)> {
        let controller = self.http_port;
        vec![
            ("node.id".into(), "1".into()),
            ("process.roles".into(), "broker,controller".into()),
            ("controller.quorum.voters".into(), format!("1@127.0.0.1:{controller}")),
            (
                "listeners".into(),
                format!("PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{controller}", self.port),
            ),
            ("advertised.listeners".into(), format!("PLAINTEXT://127.0.0.1:{}", self.port)),
            ("controller.listener.names".into(), "CONTROLLER".into()),
            ("listener.security.protocol.map".into(), "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT".into()),
            ("log.dirs".into(), self.dir.join("kafka").display().to_string()),
            ("transaction.state.log.replication.factor".into(), "1".into()),
            ("transaction.state.log.min.isr".into(), "1".into()),
            ("share.coordinator.state.topic.replication.factor".into(), "1".into()),
            ("share.coordinator.state.topic.min.isr".into(), "1".into()),
        ]
    }

    /// Whether it is Aquifer or Apache Kafka.
    #[must_use]
    pub fn target(&self) -> Target {
        self.target
    }

    /// The path of its configuration file.
    #[must_use]
    pub fn properties(&self) -> PathBuf {
        self.dir.join(PROPERTIES)
    }

    fn log_file(&self) -> PathBuf {
        self.dir.join("node.log")
    }

    /// What it has printed, over all its starts.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read(self.log_file())
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }

    /// The bootstrap address for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        format!("{}:{}", self.ip, self.port)
    }

    /// The port of that address.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its HTTP port on loopback.
    #[must_use]
    pub fn http_port(&self) -> u16 {
        self.http_port
    }

    /// The directory of its files: `store/`, `wal/`, `metadata/`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs `aquifer node WORDS`, and returns both outputs.
    ///
    /// # Panics
    /// If the binary does not run.
    pub async fn node_command(&self, words: &[&str]) -> String {
        self.admin_command("node", words).await
    }

    /// Runs `aquifer GROUP WORDS` with this node's configuration, and returns both outputs.
    ///
    /// # Panics
    /// If the binary does not run.
    pub async fn admin_command(&self, group: &str, words: &[&str]) -> String {
        let mut command = tokio::process::Command::new(artifacts::aquifer());
        command.arg(group).args(words).arg("--config").arg(self.properties()).kill_on_drop(true);
        let output = command.output().await.expect("the binary runs");
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    }

    /// Deletes the disk cache if there is one, so that uploaded records are read from the store.
    ///
    /// # Panics
    /// If the directory cannot be deleted.
    pub fn delete_cache(&self) {
        // A running node may add a file meanwhile.
        while let Err(error) = fs::remove_dir_all(self.dir.join("wal/cache"))
            && error.kind() != ErrorKind::NotFound
        {
            assert_eq!(error.kind(), ErrorKind::DirectoryNotEmpty, "cannot delete the cache: {error}");
        }
    }

    /// Starts a node that was stopped or killed, and waits until it answers.
    ///
    /// # Panics
    /// If it does not come up.
    pub async fn start_again(&mut self) {
        if let Err(failed) = self.try_start_again().await {
            panic!("the node ended while starting ({}):\n{}", failed.status, tail(&failed.output));
        }
    }

    /// As [`Node::start_again`], for a node that may refuse.
    ///
    /// # Errors
    /// If it ended before it was ready.
    ///
    /// # Panics
    /// If it is neither ready nor ended in time.
    pub async fn try_start_again(&mut self) -> Result<(), NodeFailed> {
        assert!(self.process.is_none(), "the node runs already");
        if self.target.is_kafka() {
            self.format_kafka().await;
        }
        let mut process = started("node", &self.wrapped(), &self.log_file());
        let deadline = tokio::time::Instant::now() + LIMIT;
        while !self.answers().await {
            if let Some(status) = process.ended() {
                return Err(NodeFailed { status, output: self.log() });
            }
            assert!(tokio::time::Instant::now() < deadline, "the node is not ready:\n{}", tail(&self.log()));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.process = Some(process);
        Ok(())
    }

    /// Starts the process, and does not wait until it is ready.
    ///
    /// # Panics
    /// If it runs already.
    pub fn launch(&mut self) {
        assert!(self.process.is_none(), "the node runs already");
        self.process = Some(started("node", &self.wrapped(), &self.log_file()));
    }

    /// True from its start until it is stopped or killed, or until [`Node::ended`] has reported its exit.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends `SIGTERM` if the node runs, and returns whether it has exited within `limit`, with any status.
    pub async fn terminate(&mut self, limit: Duration) -> bool {
        let Some(mut process) = self.process.take() else { return true };
        process.stop(limit).await
    }

    /// Asks it to stop and waits until it has.
    ///
    /// # Panics
    /// If it does not exit successfully in time.
    pub async fn stop(&mut self) {
        let mut process = self.process.take().expect("the node runs");
        assert!(process.stop(LIMIT).await, "the node does not stop:\n{}", tail(&self.log()));
        let status = process.ended().expect("a node that stopped has ended");
        // A JVM that was asked to stop ends with 143.
        let well = status.success() || (self.target.is_kafka() && status.code() == Some(143));
        assert!(well, "a graceful stop ended with {status}:\n{}", tail(&self.log()));
    }

    /// kill -9.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self) {
        self.process.take().expect("the node runs").kill();
    }

    /// Pauses the process with `SIGSTOP`.
    ///
    /// # Panics
    /// If it does not run.
    pub fn freeze(&self) {
        self.process.as_ref().expect("the node runs").freeze().expect("the signal is sent");
    }

    /// Resumes the process with `SIGCONT`.
    ///
    /// # Panics
    /// If it does not run.
    pub fn thaw(&self) {
        self.process.as_ref().expect("the node runs").thaw().expect("the signal is sent");
    }

    /// Its process id.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.process.as_ref().expect("the node runs").id()
    }

    /// The exit status, if the process has exited. The node can then be started again.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.ended()?;
        self.process = None;
        Some(status)
    }

    /// Sends a GET request to its HTTP port. Returns `None` if there is no response within `limit`.
    pub async fn get(&self, path: &str, limit: Duration) -> Option<http::Response> {
        tokio::time::timeout(limit, http::get_from((self.ip, self.http_port).into(), path)).await.ok()?.ok()
    }

    /// Its metrics page; `None` while the node does not respond.
    pub async fn metrics(&self) -> Option<String> {
        Some(self.get("/metrics", RESPONSE_LIMIT).await?.body)
    }

    /// One metric without labels; `None` while the node does not respond.
    ///
    /// # Panics
    /// If the page has no such metric.
    pub async fn metric(&self, name: &str) -> Option<u64> {
        let page = self.get("/metrics", RESPONSE_LIMIT).await?;
        Some(page.metric(name).unwrap_or_else(|| panic!("no integer metric {name} in:\n{}", page.body)))
    }

    fn wrapped(&self) -> Command {
        let command = self.command();
        let mut words = self
            .wrapper
            .iter()
            .map(Into::into)
            .chain([command.get_program().to_owned()])
            .chain(command.get_args().map(ToOwned::to_owned));
        let mut wrapped = Command::new(words.next().expect("the program at least"));
        wrapped.args(words);
        if let Some(directory) = command.get_current_dir() {
            wrapped.current_dir(directory);
        }
        // The defaults follow this number, and the bounds of the tests assume those of a small host.
        wrapped.env("TOKIO_WORKER_THREADS", "2");
        wrapped.envs(self.environment.iter().map(|(name, value)| (name, value)));
        wrapped
    }

    fn command(&self) -> Command {
        match self.target {
            Target::Aquifer => {
                let mut command = Command::new(artifacts::aquifer());
                command.args(["serve", "--config"]).arg(self.properties());
                command
            }
            Target::Kafka => {
                let mut command = self.java();
                command.arg("kafka.Kafka").arg(self.properties());
                command
            }
        }
    }

    fn java(&self) -> Command {
        let classes = artifacts::kafka_classes();
        let mut command = Command::new("java");
        command.args(QUICK_JVM).args(["-Xmx768m", "-cp", &classes]).current_dir(&self.dir);
        command.arg(artifacts::log_configuration());
        command
    }

    async fn format_kafka(&self) {
        let mut command = self.java();
        command.args([
            "kafka.tools.StorageTool",
            "format",
            "--ignore-formatted",
            "-t",
            "AquiferPeerKafka43100A",
            "-c",
        ]);
        command.arg(self.properties());
        let output = tokio::process::Command::from(command).output().await.expect("java starts");
        assert!(output.status.success(), "Kafka's storage cannot be formatted: {output:?}");
    }

    /// Whether the node reports that it is ready, and responds to a Kafka request.
    async fn answers(&self) -> bool {
        let ready = async {
            if self.target == Target::Aquifer {
                self.get("/readyz", RESPONSE_LIMIT).await.filter(|response| response.status == 200)?;
            }
            api_versions((self.ip, self.port).into()).await.ok()
        };
        tokio::time::timeout(RESPONSE_LIMIT, ready).await.is_ok_and(|ready| ready.is_some())
    }
}

/// A properties file with the last value of each option.
pub(crate) fn properties_text<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut lines = Vec::new();
    for (name, value) in settings {
        lines.retain(|(earlier, _)| *earlier != name);
        lines.push((name, value));
    }
    lines.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// ApiVersions 0: the smallest request that any broker answers.
async fn api_versions(address: SocketAddr) -> std::io::Result<()> {
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&REQUEST).await?;
    stream.read_u32().await?;
    Ok(())
}

pub(crate) fn started(name: &str, command: &Command, log: &Path) -> Process {
    Process::start(name, command, log).unwrap_or_else(|error| panic!("{error}"))
}

/// The last lines of a log, for a failure's text.
pub(crate) fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(60)..].join("\n")
}
