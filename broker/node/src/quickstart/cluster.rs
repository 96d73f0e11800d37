//! `aquifer quickstart --nodes N`: a cluster of real processes on this machine.
//!
//! ```text
//!   DIR/node-1/{metadata,wal,log,server.properties}  DIR/node-2/…    each node's own
//!   DIR/store/                                                       the object store of all
//!   DIR/quickstart.json                                              ids, process ids and addresses
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use aquifer_cli::{HttpClient, show};
use aquifer_settings::{MEMORY_LIMIT, Origin, RawConfig, is_secret, memory_share, option_of};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::options_file;
use crate::quickstart::security::QuickstartSecurity;

/// The time limit for all nodes to become ready.
const READY_LIMIT: Duration = Duration::from_secs(120);
/// The time limit of a node's immediate shutdown. It is longer than the node's own limits.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// A node that takes longer than this to stop is reported.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// The polling interval while a node starts.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of a node's log that are shown when it does not start.
const LOG_TAIL: usize = 2_000;

/// The lock file of a running cluster.
const LOCK: &str = "quickstart.lock";
/// The file that lists the running nodes. It is written when all of them are ready.
const RECORD: &str = "quickstart.json";
/// Ports that each node takes: Kafka, internal, HTTP.
const PORTS_PER_NODE: u32 = 3;
/// A quorum of three controllers survives the loss of one.
const CONTROLLERS: usize = 3;
/// Options that differ between nodes, and therefore cannot be set for the whole cluster.
const OWN: [&str; 9] = [
    "node.id",
    "process.roles",
    "listeners",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "metadata.dir",
    "wal.dir",
    "http.listen",
    "http.security.protocol",
];

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The errors of a local cluster.
#[derive(Debug, thiserror::Error)]
enum ClusterError {
    #[error(
        "--listen {0}: multiple nodes require an IP address that clients can connect to and a port, such as 127.0.0.1:9092"
    )]
    Listen(String),
    #[error("--listen {listen}: {nodes} nodes need {ports} consecutive ports, which would exceed port {last}", last = u16::MAX)]
    Ports { listen: String, nodes: u32, ports: u32 },
    #[error(
        "option '{name}' ({origin}) cannot be set: `quickstart --nodes` sets it separately for each node"
    )]
    Own { name: String, origin: Origin },
    #[error(
        "{path} is not a valid state file of `quickstart --nodes` ({reason}); choose another directory with --dir"
    )]
    Record { path: String, reason: String },
    #[error("a cluster is already running in {dir}; stop it, or choose another directory with --dir")]
    InUse { dir: String },
    #[error("node {id} in {dir} is already running, possibly in another terminal; stop it first")]
    Runs { id: u32, dir: String },
    #[error("node {id} exited before it was ready; last lines of {log}:\n{tail}")]
    Ended { id: u32, log: String, tail: String },
    #[error("node {id} is not ready after {READY_LIMIT:?}: {reason}; its log is {log}")]
    NotReady { id: u32, reason: String, log: String },
}

/// One node of the file `quickstart.json`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct NodeEntry {
    id: u32,
    pid: u32,
    kafka: String,
    http: String,
}

impl NodeEntry {
    /// The node's address for Kafka clients.
    pub(crate) fn kafka(&self) -> &str {
        &self.kafka
    }

    /// The address of the node's HTTP port.
    pub(crate) fn http(&self) -> &str {
        &self.http
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    pub(crate) fn id(&self) -> u32 {
        self.id
    }
}

impl fmt::Display for NodeEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, pid, kafka, http } = self;
        write!(f, "node {id}    pid {pid:<8} Kafka {kafka:<20} metrics http://{http}/metrics")
    }
}

#[derive(Serialize)]
struct StateFile<'a> {
    nodes: &'a [NodeEntry],
}

/// The fields of `quickstart.json` that a later run reads.
#[derive(Deserialize)]
struct StoredState {
    nodes: Vec<serde_json::Value>,
}

/// The data that earlier runs left in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExistingData {
    Nothing,
    /// A single node.
    One,
    /// A cluster with this number of nodes; `None` if the cluster never became ready.
    Several(Option<u32>),
}

/// Detects the data of earlier runs in `dir`.
pub(crate) fn found(dir: &Path) -> Outcome<ExistingData> {
    let path = dir.join(RECORD);
    let unfit = |reason: String| ClusterError::Record { path: path.display().to_string(), reason };
    match fs::read(&path) {
        Ok(bytes) => {
            let read: StoredState =
                serde_json::from_slice(&bytes).map_err(|error| unfit(error.to_string()))?;
            Ok(ExistingData::Several(u32::try_from(read.nodes.len()).ok()))
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unfit(error.to_string()).into()),
        Err(_) if dir.join("metadata").exists() => Ok(ExistingData::One),
        Err(_) if dir.join("node-1").join("metadata").exists() => Ok(ExistingData::Several(None)),
        Err(_) => Ok(ExistingData::Nothing),
    }
}

/// The settings that all nodes share.
pub(crate) struct Plan {
    /// The cluster's directory.
    pub(crate) dir: PathBuf,
    /// The first node's Kafka address. The next ports are used for the other Kafka listeners, then the internal ports, then the HTTP ports.
    pub(crate) listen: String,
    pub(crate) nodes: u32,
    /// The object store's URL.
    pub(crate) store: String,
    /// The operator's options, which apply to all nodes.
    pub(crate) given: RawConfig,
    /// Present with `--secure`.
    pub(crate) security: Option<QuickstartSecurity>,
    /// The system's memory limit for all nodes together.
    pub(crate) memory_bytes: Option<u64>,
}

/// The running nodes.
pub(crate) struct LocalCluster {
    pub(crate) entries: Vec<NodeEntry>,
    children: Vec<Child>,
    dir: PathBuf,
    /// The internal addresses of the controllers.
    controllers: Vec<String>,
    /// Held while the nodes run. A second quickstart in the directory would mistake these nodes for its own.
    _lock: File,
}

impl LocalCluster {
    /// Starts the nodes and waits until all of them serve.
    pub(crate) async fn start(plan: &Plan) -> Outcome<Self> {
        let lock = File::create(plan.dir.join(LOCK))?;
        lock.try_lock().map_err(|_| ClusterError::InUse { dir: plan.dir.display().to_string() })?;
        if let Some((name, _, origin)) = plan.given.all().find(|(name, ..)| OWN.contains(name)) {
            return Err(ClusterError::Own { name: name.to_owned(), origin: origin.clone() }.into());
        }
        // A node that is already running would respond in place of the new node, which could not start.
        let runs =
            |id: &u32| aquifer_quorum::is_in_use(&plan.dir.join(format!("node-{id}")).join("metadata"));
        if let Some(id) = (1..=plan.nodes).find(runs) {
            return Err(ClusterError::Runs { id, dir: plan.dir.display().to_string() }.into());
        }
        let ports = ports(plan)?;
        if let Some(security) = &plan.security {
            security.certify_nodes(plan.nodes)?;
        }
        let controllers = ports.iter().take(CONTROLLERS).map(|ports| ports.internal.to_string());
        let controllers: Vec<String> = controllers.collect();
        let dir = plan.dir.clone();
        let mut cluster = Self { entries: Vec::new(), children: Vec::new(), dir, controllers, _lock: lock };
        for (id, ports) in (1..).zip(&ports) {
            cluster.launch(plan, id, ports)?;
        }
        let ready = async {
            cluster.until_ready().await?;
            cluster.write()
        };
        match ready.await {
            Ok(()) => Ok(cluster),
            Err(error) => {
                // Starting nodes do not handle signals yet. Killing them is safe, because their addresses have not been printed.
                cluster.kill().await;
                Err(error)
            }
        }
    }

    /// Starts one more broker, and waits until it is ready. The plan must select free ports (port 0).
    pub(crate) async fn add_broker(&mut self, plan: &Plan) -> Outcome<NodeEntry> {
        let id = self.entries.last().map_or(1, |last| last.id + 1);
        self.launch(plan, id, &ports(plan)?[0])?;
        self.until_ready().await?;
        self.write()?;
        Ok(self.entries[self.entries.len() - 1].clone())
    }

    fn launch(&mut self, plan: &Plan, id: u32, ports: &Ports) -> Outcome<()> {
        let child = spawn(plan, id, ports, &self.controllers)?;
        self.entries.push(NodeEntry {
            id,
            pid: child.id().unwrap_or_default(),
            kafka: ports.kafka.to_string(),
            http: ports.http.to_string(),
        });
        self.children.push(child);
        Ok(())
    }

    /// Kills all nodes, and waits until they have exited.
    pub(crate) async fn kill(mut self) {
        for child in &mut self.children {
            // The node may have exited already.
            let _ = child.kill().await;
        }
    }

    /// Waits until all nodes are ready. Fails immediately if a node exits, because the other nodes would wait for it.
    async fn until_ready(&mut self) -> Outcome<()> {
        let deadline = Instant::now() + READY_LIMIT;
        let mut waits = self.entries.clone();
        while let Some(NodeEntry { id, http, .. }) = waits.first().cloned() {
            self.check_all_run()?;
            match readiness(&http).await {
                Ok(()) => drop(waits.remove(0)),
                Err(reason) if Instant::now() >= deadline => {
                    let log = log_path(&self.dir, id).display().to_string();
                    return Err(ClusterError::NotReady { id, reason, log }.into());
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    fn check_all_run(&mut self) -> Outcome<()> {
        for (NodeEntry { id, .. }, child) in self.entries.iter().zip(&mut self.children) {
            if child.try_wait()?.is_some() {
                let log = log_path(&self.dir, *id);
                let text = fs::read_to_string(&log).unwrap_or_default();
                let tail = text.chars().rev().take(LOG_TAIL).collect::<Vec<_>>().into_iter().rev().collect();
                return Err(ClusterError::Ended { id: *id, log: log.display().to_string(), tail }.into());
            }
        }
        Ok(())
    }

    fn write(&self) -> Outcome<()> {
        let staged = self.dir.join(RECORD).with_extension("json.new");
        fs::write(&staged, serde_json::to_vec_pretty(&StateFile { nodes: &self.entries })?)?;
        Ok(fs::rename(staged, self.dir.join(RECORD))?)
    }

    /// Waits without a time limit until a node exits or is killed. Returns its id and its exit status.
    pub(crate) async fn ended(&mut self) -> (u32, String) {
        loop {
            for (entry, child) in self.entries.iter_mut().zip(&mut self.children) {
                if entry.pid != 0
                    && let Ok(Some(status)) = child.try_wait()
                {
                    entry.pid = 0;
                    return (entry.id, status.to_string());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Requests an immediate shutdown of all nodes, because no node remains to take over from another. Waits for them, and reports
    /// the slow ones.
    pub(crate) async fn stop(mut self) {
        for child in &self.children {
            let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
            if let Some(pid) = pid {
                // The process may have exited already.
                let _ = kill_process(pid, Signal::QUIT);
            }
        }
        for (NodeEntry { id, .. }, child) in self.entries.iter().zip(&mut self.children) {
            if timeout(REPORT_AFTER, child.wait()).await.is_ok() {
                continue;
            }
            let log = log_path(&self.dir, *id).display().to_string();
            show(&format!("  Waiting for node {id} to exit; its log is {log}"));
            if timeout(STOP_LIMIT, child.wait()).await.is_err() {
                show(&format!("  Node {id} did not exit within {STOP_LIMIT:?}; killing it."));
                let _ = child.kill().await;
            }
        }
    }
}

struct Ports {
    kafka: SocketAddr,
    internal: SocketAddr,
    http: SocketAddr,
}

fn ports(plan: &Plan) -> Outcome<Vec<Ports>> {
    let unfit = || ClusterError::Listen(plan.listen.clone());
    let first: SocketAddr = plan.listen.parse().map_err(|_| unfit())?;
    if first.ip().is_unspecified() {
        return Err(unfit().into());
    }
    // The internal ports may be plaintext, which nodes allow only on loopback addresses.
    let internal = if first.ip().is_loopback() { first.ip() } else { IpAddr::V4(Ipv4Addr::LOCALHOST) };
    // Passwords for the console must not cross the network, and the HTTP ports have no TLS.
    let http = if plan.security.is_some() { internal } else { first.ip() };
    let count = plan.nodes;
    // Held until all are chosen, so that none is chosen twice.
    let mut held = Vec::new();
    let mut choose = |ip: IpAddr, offset: u32| -> Outcome<SocketAddr> {
        if first.port() == 0 {
            let listener = TcpListener::bind((ip, 0))?;
            let address = listener.local_addr()?;
            if ip.is_loopback() {
                // The port stays in TIME_WAIT, so the kernel assigns it to no other process before the node binds it.
                let _client = TcpStream::connect(address)?;
                drop(listener.accept()?);
            }
            held.push(listener);
            return Ok(address);
        }
        let port = u16::try_from(u32::from(first.port()) + offset).map_err(|_| ClusterError::Ports {
            listen: plan.listen.clone(),
            nodes: count,
            ports: count * PORTS_PER_NODE,
        })?;
        Ok(SocketAddr::new(ip, port))
    };
    (0..count)
        .map(|at| {
            Ok(Ports {
                kafka: choose(first.ip(), at)?,
                internal: choose(internal, count + at)?,
                http: choose(http, 2 * count + at)?,
            })
        })
        .collect()
}

/// The options of one node. The operator's options take precedence.
fn options(plan: &Plan, id: u32, ports: &Ports, controllers: &[String]) -> BTreeMap<String, String> {
    let dir = plan.dir.join(format!("node-{id}"));
    let is_controller = usize::try_from(id).is_ok_and(|id| id <= controllers.len());
    let mut options = [
        ("node.id", id.to_string()),
        ("process.roles", if is_controller { "broker,controller" } else { "broker" }.to_owned()),
        ("listeners", format!("PLAINTEXT://{},CONTROLLER://{}", ports.kafka, ports.internal)),
        ("controller.quorum.bootstrap.servers", controllers.join(",")),
        ("metadata.dir", dir.join("metadata").display().to_string()),
        ("wal.dir", dir.join("wal").display().to_string()),
        ("wal.size", "512MiB".to_owned()),
        ("wal.mirror.size", "512MiB".to_owned()),
        super::cache_option(&plan.store),
        ("store.url", plan.store.clone()),
        ("http.listen", ports.http.to_string()),
        ("broker.rack", format!("rack-{id}")),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ("console.anonymous.changes", plan.security.is_none().to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into_iter()
    .collect::<BTreeMap<_, _>>();
    if let Some(security) = &plan.security {
        let secured = security.node_options(id, ports.kafka, ports.internal);
        options.extend(secured.into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
    if let Some(bytes) = plan.memory_bytes {
        options.insert(MEMORY_LIMIT.to_owned(), memory_share(bytes, plan.nodes).to_string());
    }
    options.extend(options_file::options(&plan.given));
    options
}

/// The path of a node's properties file, with which the node can be started manually.
pub(crate) fn file_of(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("node-{id}")).join(options_file::NAME)
}

fn spawn(plan: &Plan, id: u32, ports: &Ports, controllers: &[String]) -> Outcome<Child> {
    fs::create_dir_all(plan.dir.join(format!("node-{id}")))?;
    let log = File::options().create(true).append(true).open(log_path(&plan.dir, id))?;
    let file = file_of(&plan.dir, id);
    options_file::write(&file, &options(plan, id, ports, controllers))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--end-with-parent", "--config"]).arg(file);
    // The file already has the options from the environment, and the options that override them.
    for (variable, _) in std::env::vars() {
        if option_of(&variable).is_some_and(|name| !is_secret(&name)) {
            command.env_remove(variable);
        }
    }
    let error_log = log.try_clone()?;
    // A separate process group, so that Ctrl-C reaches only the parent, which then stops the nodes in an orderly way.
    command.stdin(Stdio::null()).stdout(log).stderr(error_log).process_group(0).kill_on_drop(true);
    Ok(command.spawn()?)
}

fn log_path(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("node-{id}")).join(options_file::LOG)
}

/// Requests `/readyz`. The error is the reason why the node is not ready.
async fn readiness(http: &str) -> Result<(), String> {
    let (status, reason) = HttpClient::plain(Duration::from_secs(2)).get(http, "/readyz").await?;
    if status.is_success() { Ok(()) } else { Err(reason.trim_end().to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(dir: &Path, listen: &str, nodes: u32, overrides: &[&str]) -> Plan {
        let mut given = RawConfig::default();
        overrides.iter().for_each(|set| given.set(set));
        let (dir, listen, store) = (dir.to_owned(), listen.to_owned(), "file:///s".to_owned());
        Plan { dir, listen, nodes, store, given, security: None, memory_bytes: Some(6 << 30) }
    }

    #[test]
    fn a_chosen_port_is_not_chosen_again_and_a_node_can_bind_it() {
        let plan = plan(Path::new("/d"), "127.0.0.1:0", 3, &[]);
        let mut chosen = std::collections::BTreeSet::new();
        for Ports { kafka, internal, http } in (0..50).flat_map(|_| ports(&plan).expect("free ports")) {
            assert!([kafka, internal, http].into_iter().all(|address| chosen.insert(address)));
            TcpListener::bind(kafka).expect("the port is free");
        }
    }

    #[test]
    fn the_options_file_of_a_node_has_its_own_values_and_the_overrides() {
        let dir = tempfile::tempdir().expect("a directory");
        let overrides = ["wal.size=64MiB", "store.s3.region=a=b c\\d:é"];
        let plan = plan(dir.path(), "127.0.0.1:9092", 3, &overrides);
        let ports = ports(&plan).expect("fit");
        let path = dir.path().join("server.properties");
        options_file::write(&path, &options(&plan, 2, &ports[1], &["a:1".to_owned()])).expect("written");
        let mut read = RawConfig::default();
        read.file(&path).expect("it is a properties file");
        let get = |name: &str| read.get(name).map(|(value, _)| value).unwrap_or_default();
        assert_eq!(get("node.id"), "2");
        assert_eq!(get("process.roles"), "broker", "there is one controller");
        assert_eq!(get("listeners"), "PLAINTEXT://127.0.0.1:9093,CONTROLLER://127.0.0.1:9096");
        assert_eq!((get("wal.size"), get("wal.mirror.size")), ("64MiB", "512MiB"));
        assert_eq!(get("store.s3.region"), "a=b c\\d:é");
        assert_eq!(get(MEMORY_LIMIT), (2_u64 << 30).to_string(), "a third of what is there");
    }

    #[test]
    fn ports_fit_or_are_refused_with_a_reason() {
        let dir = Path::new("/nowhere");
        let refused = |listen| ports(&plan(dir, listen, 3, &[])).err().expect("refused").to_string();
        assert!(refused("localhost:9092").contains("an IP address"));
        assert!(refused("0.0.0.0:9092").contains("that clients can connect to"));
        assert_eq!(
            refused("127.0.0.1:65530"),
            "--listen 127.0.0.1:65530: 3 nodes need 9 consecutive ports, which would exceed port 65535"
        );
        let beyond = ports(&plan(dir, "192.0.2.1:9092", 3, &[])).expect("fit");
        assert_eq!(beyond[2].kafka.to_string(), "192.0.2.1:9094");
        assert_eq!(beyond[2].internal.to_string(), "127.0.0.1:9097", "plain, so on loopback");
    }

    #[tokio::test]
    async fn an_override_of_a_per_node_option_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let started = LocalCluster::start(&plan(dir.path(), "127.0.0.1:0", 3, &["wal.dir=/w"])).await;
        let error = started.err().expect("refused").to_string();
        assert_eq!(
            error,
            "option 'wal.dir' (--set) cannot be set: `quickstart --nodes` sets it separately for each node"
        );
    }

    #[test]
    fn the_data_of_earlier_runs_is_recognised() {
        let dir = tempfile::tempdir().expect("a directory");
        let look = || found(dir.path()).map_err(|error| error.to_string());
        assert_eq!(look(), Ok(ExistingData::Nothing));
        fs::create_dir_all(dir.path().join("node-1/metadata")).expect("made");
        assert_eq!(look(), Ok(ExistingData::Several(None)));
        fs::create_dir(dir.path().join("metadata")).expect("made");
        assert_eq!(look(), Ok(ExistingData::One));
        fs::write(dir.path().join(RECORD), r#"{"nodes":[{"id":1},{"id":2},{"id":3}]}"#).expect("written");
        assert_eq!(look(), Ok(ExistingData::Several(Some(3))));
        fs::write(dir.path().join(RECORD), "{").expect("written");
        assert!(look().expect_err("unreadable").contains("choose another directory with --dir"));
    }
}
