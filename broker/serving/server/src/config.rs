//! Validated settings of the server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_group_configs::GroupOptions;
use aquifer_options::{
    FromValue, Kind, MILLIS, NATURAL, Options, POSITIVE, Secret, Spec, Texts, Update, Value, kafka, options,
    ours,
};
use aquifer_partition::config::{BrokerOptions, broker_defaults};
use aquifer_tls::TlsOptions;
use aquifer_types::NodeId;

use crate::quotas::QuotaWindows;
use crate::remote_access::RemoteAccess;

const KIB: i64 = 1 << 10;
const INT: i64 = i32::MAX as i64;

options! {
    /// The configuration of the Kafka server.
    #[derive(Clone, Debug)]
    pub struct ServerConfig {
        /// Default number of partitions for a new topic.
        pub default_partitions: i32 = kafka("num.partitions", POSITIVE).default("1"),
        /// Default replication factor for a new topic. The factor is nominal: it sets the number of replicas that clients see,
        /// up to the number of brokers, and limits `min.insync.replicas`. It does not affect how data is stored.
        pub default_replication_factor: i16 = kafka("default.replication.factor", POSITIVE).default("1"),
        /// Whether a Metadata request for an unknown topic creates the topic, if the client also allows that.
        pub auto_create_topics: bool = kafka("auto.create.topics.enable", Kind::Bool).default("true"),
        /// Whether clients can delete topics. If false, DeleteTopics fails with TOPIC_DELETION_DISABLED.
        pub delete_topics: bool = kafka("delete.topic.enable", Kind::Bool).default("true"),
        /// How long a deleted topic can be brought back with `aquifer topic undelete`, and how long `aquifer topic restore` can
        /// undo a lower retention, a new cleanup policy or DeleteRecords. The records remain in the object store for this time.
        /// With 0, these changes are final. If `store.delete.delay.ms` is set below its default, the default of this option is
        /// 0. The broker that receives the request applies its own value.
        pub delete_grace_ms: i64 =
            ours("delete.topic.grace.ms", Kind::Int { min: 0, max: i64::MAX }).default("86400000"),
        /// Whether clients can use the API versions that Kafka 4 has removed, and Kerberos without a SASL handshake. Clients
        /// older than Kafka 2.1 may need them. If false, the broker does not advertise these versions, and closes the connection
        /// of a client that sends one.
        pub legacy_protocol: bool = ours("legacy.protocol.enable", Kind::Bool).default("true"),
        /// Which node commands, such as `aquifer node` and `aquifer bundle`, this broker accepts on its client listeners. `none`:
        /// no command. `read`: only queries. `authorized`: also changes and support bundles, if an authorizer is configured and the
        /// client has authenticated. `all`: every command, also from anonymous clients and without an authorizer, including those
        /// that discard data. If an authorizer is configured, its ACLs apply with every value.
        pub remote_access: RemoteAccess =
            ours("admin.remote.access", Kind::Choice(RemoteAccess::NAMES)).default("authorized"),
        /// Number of partitions of `__consumer_offsets`. Must not change after the topic is created.
        pub offsets_topic_partitions: i32 = kafka("offsets.topic.num.partitions", POSITIVE).default("50"),
        /// Nominal replication factor of `__consumer_offsets`.
        pub offsets_topic_replication_factor: i16 =
            kafka("offsets.topic.replication.factor", Kind::Int { min: 1, max: 32767 }).default("3"),
        /// Number of partitions of `__transaction_state`. Must not change after the topic is created.
        pub transactions_topic_partitions: i32 =
            kafka("transaction.state.log.num.partitions", POSITIVE).default("50"),
        /// Nominal replication factor of `__transaction_state`.
        pub transactions_topic_replication_factor: i16 =
            kafka("transaction.state.log.replication.factor", Kind::Int { min: 1, max: 32767 }).default("3"),
    } and {
        /// Delegation tokens.
        pub tokens: TokenOptions = TokenOptions::default(),
        /// The options of consumer, share and streams groups.
        pub groups: Arc<GroupOptions> = Arc::default(),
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
        /// Secret key from which the HMACs of delegation tokens are derived. Must be the same on every node. If it is not set,
        /// delegation tokens are disabled. Changing it invalidates all existing tokens.
        pub secret: Option<Secret> = kafka("delegation.token.secret.key", Kind::Secret),
        /// Maximum lifetime of a delegation token, including renewals.
        pub max_lifetime_ms: i64 = kafka("delegation.token.max.lifetime.ms", MILLIS).default("604800000"),
        /// Time after which a delegation token expires unless it is renewed.
        pub lifetime_ms: i64 = kafka("delegation.token.expiry.time.ms", MILLIS).default("86400000"),
        /// Interval at which expired delegation tokens are removed from the metadata. An expired token cannot be used even
        /// before it is removed.
        pub check_interval: Duration =
            kafka("delegation.token.expiry.check.interval.ms", MILLIS).default("3600000"),
    }
}

options! {
    /// Limits on new connections. They can change while the broker runs, so they are read for each connection.
    #[derive(Clone, Debug)]
    pub struct ConnectionLimits {
        /// Maximum number of client connections. At the limit, a new connection replaces one that has not authenticated yet, or
        /// is closed if there is none. A listener can have a lower limit of its own. The default grows with the host.
        pub all: usize = kafka("max.connections", POSITIVE)
            .default("10000")
            .update(Update::ClusterWide)
            .per_listener(),
        /// Maximum number of connections from one IP address. With 0, only the addresses in `max.connections.per.ip.overrides`
        /// can connect.
        pub per_ip: usize =
            kafka("max.connections.per.ip", NATURAL).default("2147483647").update(Update::ClusterWide),
        /// Per-address overrides of `max.connections.per.ip`, such as `192.0.2.7:100,192.0.2.8:200`. Host names are not
        /// resolved: an entry with a host name is rejected if it would lower the limit, and is ignored with a warning otherwise.
        pub overrides: PerAddress = kafka("max.connections.per.ip.overrides", Kind::List).default(""),
        /// Maximum number of new connections per second; further connections wait to be accepted. A listener can have a lower
        /// limit of its own. For quotas per IP address, use `aquifer quota alter --ip`.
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
        /// Delay before the response to a failed authentication, which slows down password guessing.
        pub failure_delay: Duration = kafka("connection.failed.authentication.delay.ms", NATURAL).default("100"),
        /// Maximum size of a request from a client that has not authenticated yet, in bytes. A value above the default is
        /// treated as the default.
        pub max_request_bytes: usize =
            kafka("sasl.server.max.receive.size", POSITIVE).default("524288").per_listener(),
    }
}

/// The limits of one listener, which apply in addition to the broker's limits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListenerLimits {
    /// The maximum number of open connections.
    pub(crate) all: Option<usize>,
    /// New connections per second.
    pub(crate) creation_rate: Option<u32>,
}

impl ListenerLimits {
    /// Reads the options that have this listener's prefix.
    pub(crate) fn read(texts: &dyn Texts, listener: &str) -> Self {
        let own = |name: &str| texts.text(&format!("listener.name.{}.{name}", listener.to_lowercase()));
        // Stored values were validated when they were set.
        Self {
            all: own("max.connections").and_then(|text| text.trim().parse().ok()),
            creation_rate: own("max.connection.creation.rate").and_then(|text| text.trim().parse().ok()),
        }
    }
}

/// Limits for individual IP addresses.
#[derive(Clone, Debug, Default)]
pub struct PerAddress(BTreeMap<IpAddr, usize>);

impl PerAddress {
    /// The limit for this address, if it has one.
    pub(crate) fn get(&self, ip: IpAddr) -> Option<usize> {
        self.0.get(&ip).copied()
    }
}

impl FromValue for PerAddress {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        // Host names are not resolved.
        let parse = |entry: &String| {
            let (address, number) = entry.rsplit_once(':')?;
            let address = address.trim().trim_start_matches('[').trim_end_matches(']');
            let number = number.trim().parse::<usize>().ok()?;
            Some(address.parse::<IpAddr>().ok().map(|address| (address.to_canonical(), number)))
        };
        let entries = Vec::from_value(value)?;
        let parsed: Result<Vec<_>, _> = entries.iter().map(|entry| parse(entry).ok_or(entry)).collect();
        parsed.map(|known| Self(known.into_iter().flatten().collect())).map_err(|entry| {
            format!("ADDRESS:LIMIT pairs such as 192.0.2.7:100; '{entry}' does not have that form")
        })
    }
}

options! {
    /// Named limits on connections and requests.
    #[derive(Clone, Debug)]
    pub struct Limits {
        /// Maximum size of a request, in bytes. A larger request closes the connection.
        pub max_request_bytes: usize =
            kafka("socket.request.max.bytes", Kind::Bytes { min: KIB, max: INT }).default("104857600"),
        /// Memory for requests that are being read or handled, across all connections, in bytes. When it is exhausted, the
        /// broker pauses reading. Must be at least `socket.request.max.bytes`; the default is raised to that if necessary. This
        /// memory is always bounded: -1, which means unlimited in Kafka, selects the default.
        pub request_memory_bytes: usize =
            kafka("queued.max.request.bytes", Kind::Bytes { min: -1, max: i64::MAX }).default("134217728"),
        /// A connection is closed if the client sends no request, or reads nothing of a pending response, for this long. With
        /// -1, idle connections stay open, and a pending response waits for up to 10 minutes.
        pub idle: Duration = kafka("connections.max.idle.ms", aquifer_options::long(-1)).default("600000"),
        /// Maximum number of incremental fetch sessions (KIP-227).
        pub max_fetch_sessions: usize =
            kafka("max.incremental.fetch.session.cache.slots", NATURAL).default("1000"),
        /// Memory for all fetch sessions, in bytes. Each partition in a session uses about 400 bytes, and one session can use a
        /// quarter of the total. A consumer whose session does not fit falls back to full fetch requests.
        pub fetch_session_bytes: usize =
            ours("memory.fetch.sessions.bytes", Kind::Bytes { min: 1 << 20, max: i64::MAX }).default("64MiB"),
        /// Maximum size of the records in a Fetch response, in bytes, even if the client requests more. The first batch is
        /// always returned in full (KIP-74).
        pub fetch_max_bytes: usize =
            kafka("fetch.max.bytes", Kind::Bytes { min: KIB, max: INT }).default("57671680"),
        /// Memory for fetched records that have not been sent to consumers yet, across all connections, in bytes. Half is for
        /// records from the caches, and half for reads from the object store. When it is exhausted, fetches return less data or
        /// wait. Converting records for clients older than Kafka 0.11 uses up to three quarters of this amount in addition.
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
    /// How long a client may stop reading a reply. There is always a limit, because the reply holds memory.
    pub(crate) fn reply_stall(&self) -> Duration {
        if self.idle == aquifer_options::NEVER { Self::default().idle } else { self.idle }
    }
}

/// One option of this node as DescribeConfigs shows it.
#[derive(Clone, Debug)]
pub struct BrokerOption {
    /// The name as configured. An option can appear once for each listener prefix.
    pub name: String,
    /// Its definition.
    pub spec: Spec,
    /// The configured value; empty for a secret.
    pub set: Option<String>,
    /// The value that applies if the option is not set.
    pub default: Option<String>,
}

/// The server options and topic defaults that can change while a broker runs.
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
    /// The default configuration for `node`.
    pub fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }
}
