//! Puts the nodes of a cluster on hosts and disks that can fail, and restarts nodes that exit, as systemd does.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aquifer_harness::{Cluster, ClusterBuilder, Role, aquifer};
use aquifer_services::Minio;
use tokio::time::{Instant, sleep};

use crate::disk::SmallDisk;
use crate::network::{Network, Place};

/// Several nodes, each a real process on a host and a disk of its own, with mutual TLS between them and MinIO as their store.
#[derive(Debug)]
pub struct HostCluster {
    network: Network,
    _minio: Minio,
    /// The processes are dropped before their disks.
    cluster: Cluster,
    hosts: Vec<Host>,
    /// How often nodes exited by themselves and were started again.
    returns: u32,
}

#[derive(Debug)]
struct Host {
    disk: SmallDisk,
    started: Instant,
}

impl Drop for HostCluster {
    fn drop(&mut self) {
        // A failed test may have left a disk suspended, and a process that waits for that disk cannot be killed.
        self.hosts.iter().for_each(|host| host.disk.unblock_writes());
    }
}

const KAFKA: u16 = 9092;
const INTERNAL: u16 = 9093;
const HTTP: u16 = 9644;
const BUCKET: &str = "aquifer";
/// Just enough for the WAL, the mirrored segments and the metadata.
const DISK_BYTES: u64 = 400 << 20;
/// The delay before an exited process restarts, as in the systemd unit.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The request timeout for a host that may be unavailable.
const ANSWER: Duration = Duration::from_secs(1);
/// How long a node may take to stop: longer than its own limits.
const STOP: Duration = Duration::from_secs(200);

const SETTINGS: &[(&str, &str)] = &[
    ("wal.size", "128MiB"),
    ("wal.mirror.size", "128MiB"),
    ("store.url", "s3://aquifer/cluster"),
    ("store.s3.access.key", Minio::ACCESS_KEY),
    ("store.s3.secret.key", Minio::ACCESS_KEY),
    ("store.offload.interval.ms", "1000"),
    ("wal.retain.after.offload.ms", "1000"),
    ("offsets.topic.num.partitions", "5"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("auto.create.topics.enable", "false"),
];

impl HostCluster {
    /// Starts a node for each role, and waits until all are ready. Only inside
    /// [`aquifer_harness::in_own_namespaces`].
    ///
    /// # Panics
    /// If they do not come up.
    pub async fn start(dir: &Path, roles: &[Role]) -> Self {
        let network = Network::build(u16::try_from(roles.len()).expect("some nodes"));
        let minio = Minio::start_at(Place::Outside.address()).await.expect("MinIO starts");
        minio.create_bucket(BUCKET);
        let builder = ClusterBuilder::with_product_defaults(dir).settings(SETTINGS);
        let mut builder = builder.settings(&[("store.s3.endpoint", &minio.endpoint())]);
        let mut hosts = Vec::new();
        for (id, &role) in network.hosts().zip(roles) {
            let disk = SmallDisk::mount(DISK_BYTES).expect("the disk of a host needs root and loop devices");
            let node = builder.add(id, role);
            node.ip = Place::Host(id).address();
            (node.port, node.internal_port, node.http_port) = (KAFKA, INTERNAL, HTTP);
            node.set("broker.rack", format!("rack-{id}"));
            node.set("metadata.dir", disk.path().join("metadata").display());
            node.set("wal.dir", disk.path().join("wal").display());
            hosts.push(Host { disk, started: Instant::now() });
        }
        let cluster = builder.internal_tls(&aquifer()).expect("the certificates can be created").build();
        let mut started = Self { network, _minio: minio, cluster, hosts, returns: 0 };
        for id in started.nodes() {
            let wrapper = started.network.wrapper(id);
            started.cluster.node_mut(id).start_through(&wrapper.each_ref().map(String::as_str));
            started.launch(id);
        }
        started.until_ready().await;
        started
    }

    fn host(&self, node: u16) -> &Host {
        &self.hosts[usize::from(node) - 1]
    }

    /// The network between the nodes.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = u16> + use<> {
        self.network.hosts()
    }

    /// The bootstrap addresses for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.cluster.bootstrap()
    }

    /// kill -9. It is down until [`Self::launch`].
    ///
    /// # Panics
    /// If it is down already.
    pub fn kill(&mut self, node: u16) {
        self.cluster.node_mut(node).kill();
    }

    /// Starts a node that is down.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn launch(&mut self, node: u16) {
        self.cluster.node_mut(node).launch();
        self.hosts[usize::from(node) - 1].started = Instant::now();
    }

    /// Suspends a node with `SIGSTOP`. Its connections stay open but silent.
    pub fn freeze(&self, node: u16) {
        self.signal(node, "-STOP");
    }

    /// Resumes a suspended node.
    pub fn thaw(&self, node: u16) {
        self.signal(node, "-CONT");
    }

    fn signal(&self, node: u16, signal: &str) {
        // The process may have exited, but it can be signalled until it is reaped.
        let process = self.cluster.node(node);
        if !process.is_running() {
            return;
        }
        let sent = Command::new("kill").args([signal, &process.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "{signal} to node {node}");
    }

    /// Fills a node's disk up to the last block.
    pub fn fill_disk(&self, node: u16) {
        self.host(node).disk.fill();
    }

    /// Frees the space on a node's disk again.
    pub fn free_disk(&self, node: u16) {
        self.host(node).disk.free();
    }

    /// Makes a node's disk hang without an error.
    pub fn silence_disk(&self, node: u16) {
        self.host(node).disk.block_writes();
    }

    /// Resumes a hung disk.
    pub fn wake_disk(&self, node: u16) {
        self.host(node).disk.resume_writes();
    }

    /// For the duration `time`, restarts nodes that exit, for example after being fenced.
    pub async fn supervise(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.restart_exited_nodes();
            sleep(POLL_INTERVAL).await;
        }
    }

    fn restart_exited_nodes(&mut self) {
        for node in self.nodes() {
            if self.host(node).started.elapsed() >= RESTART_AFTER
                && self.cluster.node_mut(node).ended().is_some()
            {
                self.returns += 1;
                self.launch(node);
            }
        }
    }

    /// How often nodes ended by themselves and were started again.
    #[must_use]
    pub fn returns(&self) -> u32 {
        self.returns
    }

    /// Waits until every node is ready.
    ///
    /// # Panics
    /// If they are not within [`aquifer_harness::LIMIT`]; the text has the end of the logs.
    pub async fn until_ready(&mut self) {
        self.until("ready", async |cluster, node| cluster.is_ready(node).await).await;
    }

    /// Waits until every broker's WAL has this many copies.
    ///
    /// # Panics
    /// As [`Self::until_ready`].
    pub async fn until_copies(&mut self, copies: u64) {
        let enough = async |cluster: &Self, node| {
            let controls = cluster.cluster.spec(node).role == Role::Controller;
            controls || cluster.metric(node, "aquifer_wal_copies").await == Some(copies)
        };
        self.until("mirrored", enough).await;
    }

    async fn until(&mut self, what: &str, holds: impl AsyncFn(&Self, u16) -> bool) {
        let deadline = Instant::now() + aquifer_harness::LIMIT;
        for node in self.nodes() {
            while !holds(self, node).await {
                assert!(Instant::now() < deadline, "node {node} is not {what}:\n{}", self.logs());
                self.restart_exited_nodes();
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn is_ready(&self, node: u16) -> bool {
        self.cluster.node(node).get("/readyz", ANSWER).await.is_some_and(|response| response.status == 200)
    }

    /// A metric without labels; `None` while the node does not answer.
    pub async fn metric(&self, node: u16, name: &str) -> Option<u64> {
        self.cluster.node(node).get("/metrics", ANSWER).await?.metric(name)
    }

    /// The leader of the metadata quorum.
    ///
    /// # Panics
    /// If there is no leader.
    pub async fn quorum_leader(&mut self) -> u16 {
        let deadline = Instant::now() + aquifer_harness::LIMIT;
        loop {
            for node in self.nodes() {
                if self.metric(node, "aquifer_quorum_leader").await == Some(1) {
                    return node;
                }
            }
            assert!(Instant::now() < deadline, "nobody leads the quorum:\n{}", self.logs());
            self.supervise(POLL_INTERVAL).await;
        }
    }

    /// The last lines of all logs, for a failure's text.
    #[must_use]
    pub fn logs(&self) -> String {
        let tail = |node| {
            let log = self.cluster.node(node).log();
            let lines: Vec<&str> = log.lines().collect();
            format!("node {node}:\n{}\n", lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        self.nodes().map(tail).collect()
    }

    /// Asks all nodes to stop and waits until they have.
    ///
    /// # Panics
    /// If they do not end in time.
    pub async fn stop(mut self) {
        // Stop all nodes together. If they stopped in turn, the last nodes would have no quorum.
        self.nodes().for_each(|node| self.signal(node, "-TERM"));
        for node in self.nodes() {
            let has_exited = self.cluster.node_mut(node).terminate(STOP).await;
            assert!(has_exited, "node {node} does not stop:\n{}", self.logs());
        }
    }
}
