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
        /// What the node is: `broker`, `controller`, or both. Controllers form the metadata quorum; 1, 3 or 5 of them.
        pub(super) roles: Vec<String> = kafka("process.roles", Kind::List).default("broker,controller"),
        /// The id of the cluster, a UUID in Kafka's base64 form. Without it the first start makes one. A node refuses
        /// directories and stores of another cluster.
        pub(super) cluster_id: Option<String> = ours("cluster.id", Kind::Text),
        /// The rack, room or host group this broker stands in, as clients see it.
        pub(super) rack: Option<String> = kafka("broker.rack", Kind::Text),
        /// Where the controllers' internal ports are, `host:port` each; the same list on every node. A controller with an
        /// empty `metadata.dir` founds or joins the cluster only after it has asked all of them. Without it the node is a
        /// cluster of its own.
        pub(super) bootstrap_servers: Vec<String> = kafka("controller.quorum.bootstrap.servers", Kind::List).default(""),
        /// The older form, `id@host:port` each; only the addresses count. Membership is dynamic (KIP-853) in either form.
        pub(super) voters: Vec<String> = kafka("controller.quorum.voters", Kind::List).default(""),
        /// Which of `listeners` is the internal port: metadata quorum, metadata feed and heartbeats, between all nodes,
        /// brokers too. The first name counts.
        pub(super) internal_listeners: Vec<String> =
            kafka("controller.listener.names", Kind::List).default("CONTROLLER"),
        /// PEM file with this node's private key and certificate for the internal port, whose URI name is
        /// `aquifer://node/ID`. `aquifer certs` makes it.
        pub(super) internal_keystore: Option<PathBuf> =
            kafka("listener.name.controller.ssl.keystore.location", Kind::Text),
        /// PEM file with the cluster's CA for the internal port.
        pub(super) internal_truststore: Option<PathBuf> =
            kafka("listener.name.controller.ssl.truststore.location", Kind::Text),
        /// How often a broker tells the active controller that it is alive.
        pub(super) heartbeat: Duration =
            kafka("broker.heartbeat.interval.ms", Kind::Int { min: 50, max: 60_000 }).default("250"),
        /// A broker that was not heard for so long is fenced. A process that ends is noticed at once, by its connections.
        /// At least four heartbeats.
        pub(super) session: Duration =
            kafka("broker.session.timeout.ms", Kind::Int { min: 500, max: 600_000 }).default("2000"),
        /// Whether the active controller moves partitions so that each broker leads its share, once nothing has happened
        /// for 10 s. A partition whose replicas were assigned by a user goes to the first of them in service, as Kafka
        /// elects the preferred leader; all others are spread by number. Brokers that are drained or stopping are emptied
        /// in any case. The same value on every controller.
        pub(super) rebalance: bool = kafka("auto.leader.rebalance.enable", Kind::Bool).default("true"),
        /// Directory of the metadata quorum's log and snapshots, and of the admin socket `admin.sock`. Give it a disk that
        /// keeps what was flushed.
        pub(super) metadata_dir: Option<PathBuf> = ours("metadata.dir", Kind::Text),
        /// Address of the HTTP port with `/livez`, `/readyz` and `/metrics`. Empty: none.
        pub(super) http_listen: Option<String> = ours("http.listen", Kind::Text).default("127.0.0.1:9644"),
    }
}

impl NodeOptions {
    /// Whether `controller.listener.names` has this listener, in whatever case.
    pub(super) fn is_internal(&self, listener: &str) -> bool {
        self.internal_listeners.iter().any(|name| name.eq_ignore_ascii_case(listener))
    }
}

/// What the node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Serves clients.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

pub(super) fn id(options: &NodeOptions) -> Result<u32, OptionError> {
    let remedy = "give this node a number, such as node.id=1";
    options.id.ok_or(OptionError::Missing { name: "node.id", remedy })
}

pub(super) fn roles(given: &RawConfig, options: &NodeOptions) -> Result<Roles, OptionError> {
    let has = |name: &str| options.roles.iter().any(|role| role == name);
    let roles = Roles { broker: has("broker"), controller: has("controller") };
    let known = options.roles.iter().all(|role| role == "broker" || role == "controller");
    if options.roles.is_empty() || !known {
        let expected = "'broker', 'controller' or 'broker,controller'".to_owned();
        return Err(given.invalid("process.roles", expected));
    }
    Ok(roles)
}

pub(super) fn cluster_id(given: &RawConfig, options: &NodeOptions) -> Result<Option<ClusterId>, OptionError> {
    let parsed = options.cluster_id.as_deref().map(str::parse).transpose();
    let expected = "a UUID in Kafka's base64 form, 22 characters";
    parsed.map_err(|_| given.invalid("cluster.id", expected.to_owned()))
}

/// Where the quorum's log is and the admin socket; all that `aquifer node` needs.
pub fn metadata_dir(given: &RawConfig) -> Result<PathBuf, OptionError> {
    let dir: Option<PathBuf> = given.value("metadata.dir")?;
    dir.ok_or(OptionError::Missing {
        name: "metadata.dir",
        remedy: "name the directory of the quorum's log and of the admin socket, in the file of --config or with --set metadata.dir=DIR",
    })
}
