mod aquifer;
mod kafka;
mod keys;
mod model;
mod node;
mod store;

use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use self::aquifer::Aquifer;
use self::model::Model;
use self::node::Node;
pub(crate) use self::store::StoreService;
use crate::BenchError;
use crate::layout::Layout;
use crate::load::Address;
use crate::machine::first_line;
use crate::scenario::{Produce, Scenario, Work};

/// The shortest heartbeat interval that a scenario may give its group.
pub(crate) const MIN_HEARTBEAT_INTERVAL_MS: &str = "100";
/// Every system has these options. The default intervals are unchanged.
const HEARTBEAT_BOUNDS: [(&str, &str); 2] = [
    ("group.consumer.min.heartbeat.interval.ms", MIN_HEARTBEAT_INTERVAL_MS),
    ("group.share.min.heartbeat.interval.ms", MIN_HEARTBEAT_INTERVAL_MS),
];

/// A system under comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// Aquifer with its default configuration, on a store of files.
    Aquifer,
    /// Aquifer with a dedicated MinIO on the same disk.
    AquiferMinio,
    /// The same without the disk cache.
    AquiferMinioNoCache,
    /// One node on MinIO behind a proxy that delays each response by 10 ms.
    AquiferMinioDelayed,
    /// Apache Kafka that syncs before it acknowledges, as Aquifer does.
    KafkaFsync,
    /// Apache Kafka with its defaults, which acknowledges records from the page cache.
    Kafka,
    /// A minimal broker that only makes Produce requests durable, as a baseline for the machine.
    Model,
    /// Several nodes of Aquifer with `wal.mode=mirror`, which share a store of files.
    AquiferMirror,
    /// The same without restore points, which shows their cost.
    AquiferMirrorNoJournal,
    /// Several nodes with a dedicated MinIO.
    AquiferMirrorMinio,
    /// The same without the disk cache.
    AquiferMirrorMinioNoCache,
    /// Several nodes on MinIO behind a proxy that delays each response by 10 ms.
    AquiferMirrorMinioDelayed,
    /// The same with a limit of 200 requests per second, like a store on hard disks.
    AquiferMirrorHdd,
    /// The same without the disk cache.
    AquiferMirrorHddNoCache,
    /// Several nodes with a dedicated HDFS of three DataNodes.
    AquiferMirrorHdfs,
    /// The same without the disk cache.
    AquiferMirrorHdfsNoCache,
    /// An Apache Kafka cluster with three replicas, a minimum of two in sync, and a sync before each
    /// acknowledgement.
    KafkaRf3Fsync,
    /// The same cluster with Kafka's default flush policy, which acknowledges records from three page caches.
    KafkaRf3,
    /// The same with TLS between the brokers. It is the only Kafka cluster that serves TLS clients too.
    KafkaRf3Tls,
}

impl System {
    /// In the order of the reports.
    pub const ALL: [Self; 19] = [
        Self::Aquifer,
        Self::AquiferMinio,
        Self::AquiferMinioNoCache,
        Self::AquiferMinioDelayed,
        Self::KafkaFsync,
        Self::Kafka,
        Self::Model,
        Self::AquiferMirror,
        Self::AquiferMirrorNoJournal,
        Self::AquiferMirrorMinio,
        Self::AquiferMirrorMinioNoCache,
        Self::AquiferMirrorMinioDelayed,
        Self::AquiferMirrorHdd,
        Self::AquiferMirrorHddNoCache,
        Self::AquiferMirrorHdfs,
        Self::AquiferMirrorHdfsNoCache,
        Self::KafkaRf3Fsync,
        Self::KafkaRf3,
        Self::KafkaRf3Tls,
    ];

    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Aquifer => "aquifer",
            Self::AquiferMinio => "aquifer-minio",
            Self::AquiferMinioNoCache => "aquifer-minio-no-cache",
            Self::AquiferMinioDelayed => "aquifer-minio-delayed",
            Self::KafkaFsync => "kafka-fsync",
            Self::Kafka => "kafka",
            Self::Model => "model",
            Self::AquiferMirror => "aquifer-mirror",
            Self::AquiferMirrorNoJournal => "aquifer-mirror-no-journal",
            Self::AquiferMirrorMinio => "aquifer-mirror-minio",
            Self::AquiferMirrorMinioNoCache => "aquifer-mirror-minio-no-cache",
            Self::AquiferMirrorMinioDelayed => "aquifer-mirror-minio-delayed",
            Self::AquiferMirrorHdd => "aquifer-mirror-hdd",
            Self::AquiferMirrorHddNoCache => "aquifer-mirror-hdd-no-cache",
            Self::AquiferMirrorHdfs => "aquifer-mirror-hdfs",
            Self::AquiferMirrorHdfsNoCache => "aquifer-mirror-hdfs-no-cache",
            Self::KafkaRf3Fsync => "kafka-rf3-fsync",
            Self::KafkaRf3 => "kafka-rf3",
            Self::KafkaRf3Tls => "kafka-rf3-tls",
        }
    }

    /// True for all kinds of Apache Kafka.
    pub fn is_kafka(self) -> bool {
        matches!(
            self,
            Self::KafkaFsync | Self::Kafka | Self::KafkaRf3Fsync | Self::KafkaRf3 | Self::KafkaRf3Tls
        )
    }

    /// Whether it takes part in a scenario. A variant of a cluster takes part only where its difference matters.
    pub(crate) fn can(self, scenario: &Scenario) -> bool {
        let only_produces = matches!(
            scenario.work,
            Work::Produce(Produce { commit_every: None, .. }) | Work::Prebuilt { .. }
        );
        let is_bulk =
            matches!(scenario.work, Work::Produce(Produce { rate: None, .. }) | Work::Prebuilt { .. });
        let is_replay = matches!(scenario.work, Work::Backlog { consumers: 1, .. });
        let counts_downloads = matches!(scenario.work, Work::Downloads);
        match self {
            _ if matches!(scenario.work, Work::Restore { .. }) => {
                matches!(self, Self::AquiferMirror | Self::AquiferMirrorMinio | Self::AquiferMirrorHdfs)
            }
            Self::Model => only_produces && !scenario.tls,
            Self::AquiferMirrorMinioDelayed | Self::AquiferMirrorHdd | Self::AquiferMirrorHddNoCache => {
                is_replay
            }
            Self::AquiferMirrorMinioNoCache | Self::AquiferMirrorHdfsNoCache => {
                is_bulk || is_replay || counts_downloads
            }
            Self::KafkaRf3Tls => is_bulk || scenario.tls,
            Self::KafkaRf3 | Self::KafkaRf3Fsync if scenario.tls => false,
            _ => !self.is_kafka() || !matches!(scenario.work, Work::Stutter { .. } | Work::Downloads),
        }
    }

    /// Whether its nodes run the `aquifer` binary.
    pub(crate) fn is_aquifer(self) -> bool {
        !self.is_kafka() && self != Self::Model
    }

    /// Whether its object store is HDFS.
    pub(crate) fn has_hdfs(self) -> bool {
        matches!(self, Self::AquiferMirrorHdfs | Self::AquiferMirrorHdfsNoCache)
    }

    /// Whether its object store is a directory.
    pub(crate) fn has_file_store(self) -> bool {
        matches!(self, Self::Aquifer | Self::AquiferMirror | Self::AquiferMirrorNoJournal)
    }

    /// Whether the system has several nodes.
    pub fn is_cluster(self) -> bool {
        !matches!(
            self,
            Self::Aquifer
                | Self::AquiferMinio
                | Self::AquiferMinioNoCache
                | Self::AquiferMinioDelayed
                | Self::KafkaFsync
                | Self::Kafka
                | Self::Model
        )
    }

    /// The option in which a variant of Aquifer differs from the defaults.
    fn option(self) -> Option<&'static str> {
        match self {
            Self::AquiferMirrorNoJournal => Some("store.journal.enable=false"),
            Self::AquiferMinioNoCache
            | Self::AquiferMirrorMinioNoCache
            | Self::AquiferMirrorHddNoCache
            | Self::AquiferMirrorHdfsNoCache => Some("cache.disk.bytes=0"),
            _ => None,
        }
    }

    /// Copies of each partition.
    pub(crate) fn copies(self) -> i32 {
        if self.is_cluster() { 3 } else { 1 }
    }

    fn is_synced(self) -> bool {
        !matches!(self, Self::Kafka | Self::KafkaRf3 | Self::KafkaRf3Tls)
    }

    /// The system of that name.
    ///
    /// # Errors
    /// If there is none.
    pub fn named(name: &str) -> Result<Self, BenchError> {
        let names = Self::ALL.map(Self::name).join(", ");
        let found = Self::ALL.into_iter().find(|system| system.name() == name);
        found.ok_or_else(|| BenchError::Unknown(format!("there is no system '{name}': one of {names}")))
    }
}

/// The version that the `aquifer` binary reports.
///
/// # Errors
/// The binary is missing.
pub(crate) fn binary_version() -> Result<String, BenchError> {
    let binary = aquifer::find_binary()?;
    let version = first_line(&binary.display().to_string(), &["--version"]);
    if aquifer::is_named() {
        return Ok(format!("{version}, the binary of AQUIFER_BIN"));
    }
    let profile = binary.parent().and_then(Path::file_name).unwrap_or_default();
    let commit = first_line("git", &["describe", "--always", "--dirty"]);
    Ok(format!("{version}, commit {commit}, profile {}", profile.display()))
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The resource limits of a node.
#[derive(Clone, Debug)]
pub struct Sizes {
    /// The heap of a JVM.
    pub heap: String,
    /// The size of each log of an Aquifer node. `None` uses the layout's size.
    pub wal: Option<&'static str>,
    /// Option overrides for each Aquifer node, as `NAME=VALUE`.
    pub set: Vec<String>,
    /// The absolute path under which each system gets a directory for its `file://` store; None: beside its WAL.
    pub stores: Option<PathBuf>,
    /// The binary of a baseline, which Aquifer's nodes run instead of the measured one.
    pub baseline: Option<PathBuf>,
}

/// A running broker, or the nodes of a cluster, with a directory of its own; ended when it is dropped.
#[derive(Debug)]
pub struct Broker {
    runtime: Rc<Runtime>,
    system: System,
    sizes: Sizes,
    directory: PathBuf,
    /// Node 1 comes first.
    nodes: Vec<Node>,
    // Declared after the nodes, so that the store is dropped last.
    service: Option<StoreService>,
    file_store: Option<TempDir>,
}

impl Broker {
    /// Starts a system with its files under `directory`, and waits until each node responds.
    ///
    /// # Errors
    /// If it does not come up.
    pub fn start(
        system: System,
        layout: Layout,
        runtime: &Rc<Runtime>,
        directory: &Path,
        sizes: &Sizes,
    ) -> Result<Self, BenchError> {
        let service = StoreService::start(system, runtime)?;
        let stores = sizes.stores.as_ref().filter(|_| system.has_file_store());
        let store = stores.map(|stores| TempDir::with_prefix_in(format!("{system}-"), stores)).transpose();
        let store = store.map_err(BenchError::io(format!("create a directory for the store of {system}")))?;
        keys::make(directory)?;
        let nodes = if system.is_kafka() {
            let started = kafka::start(system, layout.roles(), directory, &sizes.heap);
            runtime.block_on(started)?.into_iter().map(Node::Kafka).collect()
        } else if system == System::Model {
            vec![Node::Model(runtime.block_on(Model::start(directory))?)]
        } else {
            let wal_size = sizes.wal.or(layout.wal_size());
            let mut set: Vec<_> = service.iter().flat_map(StoreService::settings).collect();
            set.extend(sizes.set.clone());
            if let Some(store) = &store {
                set.push(format!("store.url=file://{}", store.path().join("store").display()));
            }
            set.extend(system.option().map(str::to_owned));
            let binary = sizes.baseline.clone().map_or_else(aquifer::find_binary, Ok)?;
            let started = Aquifer::start(binary, layout.roles(), directory, wal_size, &set);
            runtime.block_on(started)?.into_iter().map(Node::Aquifer).collect()
        };
        Ok(Self {
            runtime: Rc::clone(runtime),
            system,
            sizes: sizes.clone(),
            directory: directory.to_owned(),
            nodes,
            service,
            file_store: store,
        })
    }

    /// The limits and the binary with which it was started.
    pub(crate) fn sizes(&self) -> &Sizes {
        &self.sizes
    }

    /// Where clients find its brokers.
    pub(crate) fn address(&self, tls: bool) -> Address {
        let port = |node: &Node| if tls { node.tls_port() } else { node.port() };
        let brokers: Vec<_> = self.brokers().map(|node| format!("127.0.0.1:{}", port(node))).collect();
        let authority = tls.then(|| keys::authority(&self.directory));
        Address { bootstrap: brokers.join(","), authority }
    }

    fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_broker())
    }

    /// The process id of each node, for `/proc`.
    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().map(Node::process_id).collect()
    }

    /// Its object store, unless that is a directory.
    pub(crate) fn store(&self) -> Option<&StoreService> {
        self.service.as_ref()
    }

    /// The directories of its nodes and of its object store.
    pub(crate) fn directories(&self) -> Vec<PathBuf> {
        let mut directories = vec![self.directory.clone()];
        directories.extend(self.file_store.iter().map(|store| store.path().to_owned()));
        directories.extend(self.service.iter().flat_map(StoreService::directories));
        directories
    }

    /// Removes the mark of a degraded broker of Aquifer.
    pub(crate) fn resume(&self, node: usize) -> Result<(), BenchError> {
        let Node::Aquifer(node) = &self.nodes[node - 1] else { return Ok(()) };
        node.resume()
    }

    /// Runs a command of Aquifer with the configuration of the last node, which is a broker. Returns the standard output.
    pub(crate) fn command(&self, line: &str) -> Result<String, BenchError> {
        match self.nodes.last() {
            Some(Node::Aquifer(node)) => node.command(line),
            _ => Err(BenchError::Wrong(format!("only Aquifer has the command `{line}`"))),
        }
    }

    /// The configuration file of its last node, which is a broker.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn configuration(&self) -> Result<String, BenchError> {
        let mut text = String::new();
        if self.nodes.len() > 1 {
            text.push_str(&format!("# the last of {} nodes; the others are alike\n", self.nodes.len()));
        }
        if self.system.is_kafka() {
            let heap = &self.sizes.heap;
            text.push_str(&format!("# JVM: -Xms{heap} -Xmx{heap} -XX:+UseG1GC\n"));
        }
        let last = self.nodes.last().expect("there is one node at least");
        Ok(text + &last.configuration()?)
    }

    /// From exec to the first answer of the first node, at its last start.
    pub fn start_took(&self) -> Duration {
        self.nodes[0].start_took()
    }

    /// Stops each node in turn as an operator does; gives the time from SIGTERM to the exit.
    ///
    /// # Errors
    /// If one had to be killed.
    pub fn stop(&mut self) -> Result<Duration, BenchError> {
        let mut took = Duration::ZERO;
        for node in &mut self.nodes {
            took += self.runtime.block_on(node.stop())?;
        }
        Ok(took)
    }

    /// Kills a node as a power cut would.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node - 1].kill();
    }

    /// Suspends a node with `SIGSTOP`. Its connections stay open but silent, like those of a dead host.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn freeze(&self, node: usize) -> Result<(), BenchError> {
        self.nodes[node - 1].freeze()
    }

    /// Starts each node that does not run, on the same port with the same files.
    ///
    /// # Errors
    /// If one cannot be started.
    pub fn launch(&mut self) -> Result<(), BenchError> {
        for node in &mut self.nodes {
            if !node.runs() {
                node.launch()?;
            }
        }
        Ok(())
    }

    /// Starts each stopped node, and waits until all nodes respond.
    ///
    /// # Errors
    /// If one does not come up.
    pub fn start_again(&mut self) -> Result<(), BenchError> {
        let started: Vec<bool> = self.nodes.iter_mut().map(|node| !node.runs()).collect();
        self.launch()?;
        for (node, started) in self.nodes.iter_mut().zip(started) {
            if started {
                self.runtime.block_on(node.until_responsive())?;
            }
        }
        Ok(())
    }

    /// Whether every node is healthy: brokers know all others, and Aquifer's write-ahead logs have all their
    /// copies.
    pub(crate) fn is_whole(&self) -> bool {
        let brokers = self.brokers().count();
        let copies = self.system.copies() as u64;
        self.runtime.block_on(async {
            for node in &self.nodes {
                if !node.is_whole(brokers, copies).await {
                    return false;
                }
            }
            true
        })
    }

    /// The node that leads the metadata quorum, if known.
    pub(crate) fn quorum_leader(&self) -> Option<usize> {
        self.runtime.block_on(async {
            let mut newest = None;
            for (node, id) in self.nodes.iter().zip(1..) {
                newest = newest.max(node.elected(id).await);
            }
            newest.map(|(_, leader)| leader)
        })
    }

    /// A metric of each broker. `None` unless all of them are nodes of Aquifer that report it.
    pub(crate) fn metric_by_broker(&self, name: &str) -> Option<Vec<u64>> {
        let values = self.brokers().map(|node| match node {
            Node::Aquifer(node) => self.runtime.block_on(node.metric(name)),
            Node::Kafka(_) | Node::Model(_) => None,
        });
        values.collect()
    }

    /// The sum of a metric over the brokers.
    pub(crate) fn metric(&self, name: &str) -> Option<u64> {
        Some(self.metric_by_broker(name)?.iter().sum())
    }

    /// The number of segment rolls so far, or `None` for a system without mirrors.
    pub(crate) fn rolls(&self) -> Option<u64> {
        self.metric("aquifer_wal_rolls_total")
    }
}
