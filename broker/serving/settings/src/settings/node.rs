use std::path::PathBuf;
use std::time::Duration;

use aquifer_options::{Kind, NATURAL, kafka, options, ours};
use aquifer_types::ClusterId;

use crate::problems::OptionError;
use crate::raw::RawConfig;

options! {
    /// What the node is, which others it has, and where it keeps what is its own.
    pub struct NodeOptions {
        /// The id of this node, unique in the cluster. It must not change once the node has run.
        pub(super) id: Option<u32> = kafka("node.id", NATURAL),
        /// Roles of this node: `broker`, `controller`, or both. The controllers form the metadata quorum; run 1, 3 or 5 of them.
        pub(super) roles: Vec<String> = kafka("process.roles", Kind::List).default("broker,controller"),
        /// The id of the cluster, a UUID in Kafka's base64 form. If unset, an id is generated when the cluster is created. A node
        /// refuses to use directories and object stores that belong to another cluster.
        pub(super) cluster_id: Option<String> = ours("cluster.id", Kind::Text),
        /// The rack, room or host group of this broker, as reported to clients.
        pub(super) rack: Option<String> = kafka("broker.rack", Kind::Text),
        /// The capacity of this broker relative to the other brokers. Automatic balancing gives each broker a share of the load in
        /// proportion to its weight: a broker with 200 receives twice the load of a broker with 100. A change requires a restart.
        pub(super) weight: u16 =
            ours("broker.weight", Kind::Int { min: 1, max: aquifer_image::MAX_WEIGHT as i64 }).default("100"),
        /// Addresses of the controllers' internal ports, each as `host:port`. Use the same list on every node. A controller with an
        /// empty `metadata.dir` creates or joins the cluster only after it has queried all of them. If the list is empty, the node
        /// forms a single-node cluster.
        pub(super) bootstrap_servers: Vec<String> = kafka("controller.quorum.bootstrap.servers", Kind::List).default(""),
        /// The older form of `controller.quorum.bootstrap.servers`, each entry as `id@host:port`. The ids are ignored: quorum
        /// membership is dynamic (KIP-853) with either option.
        pub(super) voters: Vec<String> = kafka("controller.quorum.voters", Kind::List).default(""),
        /// Name of the listener that is the internal port. It carries all traffic between nodes, including the metadata quorum,
        /// metadata updates and heartbeats, so brokers need it too. Only the first name is used for the internal port.
        pub(super) internal_listeners: Vec<String> =
            kafka("controller.listener.names", Kind::List).default("CONTROLLER"),
        /// PEM file with this node's private key and certificate for the internal port. The certificate must have the URI
        /// subject alternative name `aquifer://node/ID`. `aquifer certs` creates the file.
        pub(super) internal_keystore: Option<PathBuf> =
            kafka("listener.name.controller.ssl.keystore.location", Kind::Text),
        /// PEM file with the cluster's CA certificate for the internal port.
        pub(super) internal_truststore: Option<PathBuf> =
            kafka("listener.name.controller.ssl.truststore.location", Kind::Text),
        /// File with the revocation lists for the internal port. Default: `ssl.crl.location`.
        pub(super) internal_crl: Option<PathBuf> = ours("listener.name.controller.ssl.crl.location", Kind::Text),
        /// Interval between a broker's heartbeats to the active controller.
        pub(super) heartbeat: Duration =
            kafka("broker.heartbeat.interval.ms", Kind::Int { min: 50, max: 60_000 }).default("250"),
        /// The active controller fences a broker that has sent no heartbeat for this long. A broker process that exits is detected
        /// immediately, because its connections close. Must be at least four times `broker.heartbeat.interval.ms`.
        pub(super) session: Duration =
            kafka("broker.session.timeout.ms", Kind::Int { min: 500, max: 600_000 }).default("2000"),
        /// Whether the active controller moves partitions and mirrors to even out the brokers' load, and empties degraded brokers. A
        /// partition with a user-defined replica assignment moves to its first replica that is in service, as in Kafka's preferred
        /// leader election. Partitions are moved off drained and stopping brokers regardless of this option. Use the same value on
        /// every controller.
        pub(super) rebalance: bool = kafka("auto.leader.rebalance.enable", Kind::Bool).default("true"),
        /// Directory of the metadata quorum's log and snapshots, and of the admin socket `admin.sock`. It must be on a
        /// disk that does not lose synced writes.
        pub(super) metadata_dir: Option<PathBuf> = ours("metadata.dir", Kind::Text),
        /// Directory with the client configuration of each link's source, as `NAME.properties`. A broker reads a file again
        /// within seconds after it has changed.
        pub(super) link_dir: PathBuf = ours("link.config.dir", Kind::Text).default("/etc/aquifer/links"),
        /// Address of the HTTP port, which serves `/livez`, `/readyz`, `/metrics`, the web console and the Iceberg catalog. An empty
        /// value disables it.
        pub(super) http_listen: Option<String> = ours("http.listen", Kind::Text).default("127.0.0.1:9644"),
    }
}

impl NodeOptions {
    /// Whether `controller.listener.names` has this listener, in whatever case.
    pub(super) fn is_internal(&self, listener: &str) -> bool {
        self.internal_listeners.iter().any(|name| name.eq_ignore_ascii_case(listener))
    }
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Serves clients.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

pub(super) fn id(options: &NodeOptions) -> Result<u32, OptionError> {
    let remedy = "set a unique number for this node, such as node.id=1";
    options.id.ok_or(OptionError::Missing { name: "node.id", remedy })
}

pub(super) fn roles(raw: &RawConfig, options: &NodeOptions) -> Result<Roles, OptionError> {
    let has = |name: &str| options.roles.iter().any(|role| role == name);
    let roles = Roles { broker: has("broker"), controller: has("controller") };
    let known = options.roles.iter().all(|role| role == "broker" || role == "controller");
    if options.roles.is_empty() || !known {
        let expected = "'broker', 'controller' or 'broker,controller'".to_owned();
        return Err(raw.invalid("process.roles", expected));
    }
    Ok(roles)
}

pub(super) fn cluster_id(raw: &RawConfig, options: &NodeOptions) -> Result<Option<ClusterId>, OptionError> {
    let parsed = options.cluster_id.as_deref().map(str::parse).transpose();
    let expected = "a UUID in Kafka's base64 form, 22 characters";
    parsed.map_err(|_| raw.invalid("cluster.id", expected.to_owned()))
}

/// The directory of the metadata log and the admin socket. It is the only setting that `aquifer node` needs.
pub fn metadata_dir(raw: &RawConfig) -> Result<PathBuf, OptionError> {
    let dir: Option<PathBuf> = raw.value("metadata.dir")?;
    dir.ok_or(OptionError::Missing {
        name: "metadata.dir",
        remedy: "set the directory of the metadata log and the admin socket, in the --config file or with --set metadata.dir=DIR",
    })
}
