//! Validated settings of the server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use aquifer_options::{
    FromValue, Kind, MILLIS, NATURAL, Options, POSITIVE, Secret, Spec, Texts, Update, Value, kafka, options,
    ours,
};
use aquifer_partition::config::{BrokerOptions, broker_defaults};
use aquifer_tls::TlsOptions;
use aquifer_types::NodeId;

use crate::quotas::QuotaWindows;

const KIB: i64 = 1 << 10;
const INT: i64 = i32::MAX as i64;

options! {
    /// What the Kafka server needs to know.
    #[derive(Clone, Debug)]
    pub struct ServerConfig {
        /// Partitions of a topic that is created without a number.
        pub default_partitions: i32 = kafka("num.partitions", POSITIVE).default("1"),
        /// Nominal replication factor of a topic that is created without one. Clients see as many replicas as there are
        /// brokers for it; copies are the storage's business.
        pub default_replication_factor: i16 = kafka("default.replication.factor", POSITIVE).default("1"),
        /// Whether a Metadata request may create a topic, if the client also allows it.
        pub auto_create_topics: bool = kafka("auto.create.topics.enable", Kind::Bool).default("true"),
        /// Whether topics can be deleted by clients. DeleteTopics is answered with TOPIC_DELETION_DISABLED if not.
        pub delete_topics: bool = kafka("delete.topic.enable", Kind::Bool).default("true"),
        /// Partitions of `__consumer_offsets`. It must not change once the topic exists.
        pub offsets_topic_partitions: i32 = kafka("offsets.topic.num.partitions", POSITIVE).default("50"),
        /// Nominal replication factor of `__consumer_offsets`.
        pub offsets_topic_replication_factor: i16 =
            kafka("offsets.topic.replication.factor", Kind::Int { min: 1, max: 32767 }).default("3"),
        /// Partitions of `__transaction_state`. It must not change once the topic exists.
        pub transactions_topic_partitions: i32 =
            kafka("transaction.state.log.num.partitions", POSITIVE).default("50"),
        /// Nominal replication factor of `__transaction_state`.
        pub transactions_topic_replication_factor: i16 =
            kafka("transaction.state.log.replication.factor", Kind::Int { min: 1, max: 32767 }).default("3"),
    } and {
        /// Delegation tokens.
        pub tokens: TokenOptions = TokenOptions::default(),
        /// This broker's id.
        pub node: NodeId = NodeId(0),
        /// Names of this broker's listeners for clients.
        pub listeners: Vec<String> = Vec::new(),
        /// Bounds on what clients may use.
        pub limits: Limits = Limits::default(),
        /// Over how long the use of clients is measured that have quotas.
        pub quotas: QuotaWindows = QuotaWindows::default(),
        /// Shown by DescribeLogDirs as the one log directory: where this node's WAL is.
        pub log_dir: String = String::new(),
        /// What the operator set among the broker options that give topics their defaults.
        pub options: BrokerOptions = BrokerOptions::new(),
        /// What DescribeConfigs shows for the broker itself, and what can be changed while it runs. A node has more.
        pub broker_options: Vec<BrokerOption> = changeable().map(BrokerOption::unset).collect(),
    }
}

options! {
    /// Delegation tokens (KIP-48).
    #[derive(Clone, Debug)]
    pub struct TokenOptions {
        /// The secret from which those of delegation tokens are made; the same on every node. Without it there are no such tokens, and with
        /// another one those that are there are void.
        pub secret: Option<Secret> = kafka("delegation.token.secret.key", Kind::Secret),
        /// How long a delegation token lives at most, however often it is renewed.
        pub max_lifetime_ms: i64 = kafka("delegation.token.max.lifetime.ms", MILLIS).default("604800000"),
        /// How long a delegation token lives unless it is renewed.
        pub lifetime_ms: i64 = kafka("delegation.token.expiry.time.ms", MILLIS).default("86400000"),
        /// How often delegation tokens that have ended are removed from the metadata. Nobody can log in with them before that either.
        pub check_interval: Duration =
            kafka("delegation.token.expiry.check.interval.ms", MILLIS).default("3600000"),
    }
}

options! {
    /// Limits on new connections. They can change while the broker runs, so they are read for each connection.
    #[derive(Clone, Debug)]
    pub struct ConnectionLimits {
        /// Connections accepted at once. At the limit a new connection replaces one that has not logged in yet, or is closed if there is
        /// none. A listener may have a lower limit of its own.
        pub all: usize = kafka("max.connections", POSITIVE)
            .default("10000")
            .update(Update::ClusterWide)
            .per_listener(),
        /// Connections accepted at once from one address. With 0, only the addresses of `max.connections.per.ip.overrides` can
        /// connect.
        pub per_ip: usize =
            kafka("max.connections.per.ip", NATURAL).default("2147483647").update(Update::ClusterWide),
        /// Addresses with another limit than `max.connections.per.ip`, such as `192.0.2.7:100,192.0.2.8:200`. Host
        /// names are not resolved: a lower limit for one is refused, and a higher limit causes a warning.
        pub overrides: PerAddress = kafka("max.connections.per.ip.overrides", Kind::List).default(""),
        /// New connections per second; further ones wait until they are accepted. A listener may have a lower limit of its own.
        /// Addresses have quotas as well: `kafka-configs.sh --entity-type ips`.
        pub creation_rate: u32 = kafka("max.connection.creation.rate", POSITIVE)
            .default("2147483647")
            .update(Update::ClusterWide)
            .per_listener(),
    }
}

impl ConnectionLimits {
    /// Whether every client would be locked out, including one that could change the limits back.
    pub fn admits_no_address(&self) -> bool {
        self.per_ip == 0 && self.overrides.0.values().all(|limit| *limit == 0)
    }
}

options! {
    /// Limits on attempts to log in with SASL.
    #[derive(Clone, Copy, Debug)]
    pub struct LoginLimits {
        /// How long the answer to a failed login is delayed, which slows down password guessing.
        pub failure_delay: Duration = kafka("connection.failed.authentication.delay.ms", NATURAL).default("100"),
        /// The largest request accepted from a client that has not logged in yet, in bytes. Values above the default count as
        /// the default.
        pub max_request_bytes: usize =
            kafka("sasl.server.max.receive.size", POSITIVE).default("524288").per_listener(),
    }
}

/// Limits that one listener has beside those of all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListenerLimits {
    /// Connections accepted at once.
    pub(crate) all: Option<usize>,
    /// New connections per second.
    pub(crate) creation_rate: Option<u32>,
}

impl ListenerLimits {
    /// What is set for this listener itself.
    pub(crate) fn read(texts: &dyn Texts, listener: &str) -> Self {
        let own = |name: &str| texts.text(&format!("listener.name.{}.{name}", listener.to_lowercase()));
        // What is stored was checked when it was set.
        Self {
            all: own("max.connections").and_then(|text| text.trim().parse().ok()),
            creation_rate: own("max.connection.creation.rate").and_then(|text| text.trim().parse().ok()),
        }
    }
}

/// A number for each of some addresses.
#[derive(Clone, Debug, Default)]
pub struct PerAddress(BTreeMap<IpAddr, usize>);

impl PerAddress {
    /// The number of this address.
    pub(crate) fn get(&self, ip: IpAddr) -> Option<usize> {
        self.0.get(&ip).copied()
    }
}

impl FromValue for PerAddress {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        // Names of hosts are not looked up.
        let parse = |entry: &String| {
            let (address, number) = entry.rsplit_once(':')?;
            let address = address.trim().trim_start_matches('[').trim_end_matches(']');
            let number = number.trim().parse::<usize>().ok()?;
            Some(address.parse::<IpAddr>().ok().map(|address| (address.to_canonical(), number)))
        };
        let entries = Vec::from_value(value)?;
        let parsed: Result<Vec<_>, _> = entries.iter().map(|entry| parse(entry).ok_or(entry)).collect();
        parsed.map(|known| Self(known.into_iter().flatten().collect())).map_err(|entry| {
            format!("IP addresses, each with a number, such as 192.0.2.7:100; '{entry}' is something else")
        })
    }
}

options! {
    /// Named limits on connections and requests.
    #[derive(Clone, Debug)]
    pub struct Limits {
        /// The largest request accepted, in bytes; a larger one closes the connection.
        pub max_request_bytes: usize =
            kafka("socket.request.max.bytes", Kind::Bytes { min: KIB, max: INT }).default("104857600"),
        /// Memory for requests that are being read or answered, over all connections, in bytes. When it is used up, reading
        /// pauses. At least `socket.request.max.bytes`, to which the default is raised if necessary. This memory is always bounded:
        /// Kafka's -1 selects the default.
        pub request_memory_bytes: usize =
            kafka("queued.max.request.bytes", Kind::Bytes { min: -1, max: i64::MAX }).default("134217728"),
        /// A connection without a request for this long is closed, and one whose client takes nothing of a reply. -1: idle
        /// connections stay open, and a reply may wait for 10 minutes.
        pub idle: Duration = kafka("connections.max.idle.ms", aquifer_options::long(-1)).default("600000"),
        /// Fetch sessions (KIP-227) kept at once.
        pub max_fetch_sessions: usize =
            kafka("max.incremental.fetch.session.cache.slots", NATURAL).default("1000"),
        /// Memory for all fetch sessions, in bytes; a partition in a session takes about 350. One session may use a quarter of it.
        /// A consumer whose session does not fit is served with full fetch requests.
        pub fetch_session_bytes: usize =
            ours("memory.fetch.sessions.bytes", Kind::Bytes { min: 1 << 20, max: i64::MAX }).default("64MiB"),
        /// The most a Fetch response carries, in bytes, whatever the client asks for; the first batch is always sent whole
        /// (KIP-74).
        pub fetch_max_bytes: usize =
            kafka("fetch.max.bytes", Kind::Bytes { min: KIB, max: INT }).default("57671680"),
        /// Memory for fetched records that consumers have not taken yet, over all connections, in bytes. One half is for
        /// what the caches hold, the other for what the object store is asked for. When it is used up, fetches get less or
        /// wait.
        pub fetch_memory_bytes: usize =
            ours("memory.fetch.bytes", Kind::Bytes { min: 16 << 20, max: i64::MAX }).default("128MiB"),
    } and {
        /// A frame of which no further byte arrives for this long closes the connection.
        pub stall: Duration = Duration::from_secs(30),
        /// A connection that has not logged in after this long, or after the idle time if that is shorter, is closed.
        pub login: Duration = Duration::from_secs(30),
    }
}

impl Limits {
    /// How long a client may take nothing of a reply. There is always a limit, because the reply holds memory.
    pub(crate) fn reply_stall(&self) -> Duration {
        if self.idle == aquifer_options::NEVER { Self::default().idle } else { self.idle }
    }
}

/// One option of this node as DescribeConfigs shows it.
#[derive(Clone, Debug)]
pub struct BrokerOption {
    /// As it was given: one option may be there for each listener.
    pub name: String,
    /// Its definition.
    pub spec: Spec,
    /// What the operator set; empty for a secret.
    pub set: Option<String>,
    /// What is in force if nobody sets it.
    pub default: Option<String>,
}

/// What this crate and topics let change while a broker runs.
fn changeable() -> impl Iterator<Item = Spec> {
    let stores = TlsOptions::OPTIONS.iter().filter(|spec| spec.update != Update::ReadOnly);
    ConnectionLimits::OPTIONS.iter().chain(stores).copied().chain(broker_defaults())
}

impl BrokerOption {
    /// An option that the operator did not set.
    pub fn unset(spec: Spec) -> Self {
        Self { name: spec.name.to_owned(), spec, set: None, default: spec.default.map(str::to_owned) }
    }
}

impl ServerConfig {
    /// The defaults, on this node.
    pub fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }
}
