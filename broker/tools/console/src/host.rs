pub(crate) mod consumers;
pub(crate) mod restores;
pub(crate) mod tables;

use std::collections::{BTreeMap, BTreeSet};

use aquifer_runtime::boxed;
use aquifer_types::BalanceStatus;
use serde::{Deserialize, Serialize};

use self::consumers::{GroupActivity, ReadConditions, ReadQuery};
use crate::history::Point;
use crate::history::topics::TopicPoint;

/// The console's interface to the node that it runs in.
#[boxed]
pub trait Host: Send + Sync + 'static {
    /// Its `node.id`.
    fn node(&self) -> u32;

    /// Its `console.cluster.name`.
    fn cluster_name(&self) -> Option<&str>;

    /// The SCRAM mechanisms for which the cluster has a password of this user.
    fn scram_mechanisms(&self, user: &str) -> Vec<&'static str>;

    /// Whether the node serves clients. The error states why it does not.
    fn ready(&self) -> Result<(), String>;

    /// Other problems that the node reports, one sentence each, without the details that need a permission.
    fn concerns(&self) -> Vec<String>;

    /// Why the node cannot reach a majority of the metadata quorum; `None` if it just did. Returns within a few seconds.
    async fn quorum_lost(&self) -> Option<String>;

    /// The state of a node of the cluster.
    async fn describe(&self, node: u32) -> Result<NodeReport, String>;

    /// The addresses and disks of a node. The caller checks the user's permissions.
    async fn details(&self, node: u32) -> NodeDetails;

    /// The reasons why stopping a node is unsafe now, one sentence each.
    async fn hazards(&self, node: u32) -> Result<Vec<String>, String>;

    /// Drains or resumes a node for `user`, whose browser is at `address`.
    async fn change(&self, node: u32, change: NodeChange, user: &str, address: &str) -> Result<(), String>;

    /// The status of the active controller's balancer. It names topics regardless of any user's permissions.
    async fn balance(&self) -> Result<BalanceStatus, String>;

    /// Pauses or resumes balancing for `user`, whose browser is at `address`.
    async fn pause_balancing(&self, paused: bool, user: &str, address: &str) -> Result<(), String>;

    /// The metrics history of a node since `since_ms`, in milliseconds since 1970.
    async fn history(&self, node: u32, since_ms: i64) -> Result<Vec<Point>, String>;

    /// The history of a group's lag, with times in milliseconds since 1970. Empty if no node has recorded it.
    async fn lags(&self, group: &str) -> Vec<(i64, i64)>;

    /// The current rates of all topics, summed over the brokers. It names topics regardless of any user's permissions.
    async fn topic_rates(&self) -> TopicRates;

    /// The traffic of a topic on each broker since `since_ms`. The caller checks the user's permissions.
    async fn topic_history(&self, topic: &str, since_ms: i64) -> Gathered<Vec<TopicPoint>>;

    /// The measurements of a group's coordinator. The caller checks the user's permissions.
    async fn group_activity(&self, group: &str) -> Result<GroupActivity, String>;

    /// The conditions for a group's consumers on each broker. The caller checks the user's permissions.
    async fn read_conditions(&self, query: ReadQuery) -> Gathered<ReadConditions>;

    /// The clients of all brokers that use protocol versions which Kafka 4 has removed.
    async fn legacy_clients(&self) -> Result<LegacyClients, String>;

    /// The links to other clusters. The caller checks the user's permissions.
    async fn cluster_links(&self) -> Result<Vec<LinkView>, String>;

    /// The site's schema registry, if one is configured.
    fn schemas(&self) -> Option<&crate::Registry> {
        None
    }

    /// The restores of topics, if the node offers them.
    fn restores(&self) -> Option<&dyn restores::Restores> {
        None
    }

    /// The tables of topics, if the node offers them.
    fn tables(&self) -> Option<&dyn tables::Tables> {
        None
    }

    /// Records a rejected sign-in as `user`.
    fn refused(&self, user: &str, address: &str, reason: &str);
}

/// The responses of all brokers to one query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Gathered<T> {
    /// The responses by node id.
    pub responses: BTreeMap<u32, T>,
    /// The brokers that did not respond, by node id, each with the reason.
    pub missing: BTreeMap<u32, String>,
}

impl<T> FromIterator<(u32, Result<T, String>)> for Gathered<T> {
    fn from_iter<I: IntoIterator<Item = (u32, Result<T, String>)>>(results: I) -> Self {
        let (mut responses, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for (node, result) in results {
            match result {
                Ok(response) => responses.extend([(node, response)]),
                Err(reason) => missing.extend([(node, reason)]),
            }
        }
        Self { responses, missing }
    }
}

/// The current rates of the topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicRates {
    /// The rates by topic name. A topic without traffic is absent.
    pub topics: BTreeMap<String, TopicRate>,
    /// The brokers whose traffic is not included, by node id, each with the reason.
    pub missing: BTreeMap<u32, String>,
}

/// The traffic of one topic per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicRate {
    /// Bytes of the record batches that were appended.
    pub bytes_in: f64,
    /// Records that were appended.
    pub records_in: f64,
    /// Bytes of the record batches that were sent to clients.
    pub bytes_out: f64,
}

/// An operation on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// Moves the node's partitions to other brokers, and assigns it no new ones.
    Drain,
    /// Lets the node lead partitions again.
    Resume,
}

/// The state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// The node's service state, in one or two words.
    pub state: String,
    /// Whether it may lead partitions and get new ones.
    pub in_service: bool,
    /// The number of partitions that the node leads.
    pub leads: usize,
    /// The number of its partitions that are moving to other brokers.
    pub moving: usize,
    /// The conditions that a decommission still waits for, one sentence each.
    pub left: Vec<String>,
    /// The symptom for which it is marked as degraded.
    pub degraded: Option<String>,
}

/// The addresses and disks of a node. Nodes exchange it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDetails {
    /// Whether the node has the broker role.
    pub is_broker: bool,
    /// Its listeners.
    pub addresses: Vec<NodeAddress>,
    /// Its data directories, or the reason why they are unknown.
    pub disks: Result<Vec<NodeDisk>, String>,
    /// Its disk cache, if it is a running broker.
    #[serde(default)]
    pub cache: Option<NodeCache>,
}

/// The disk cache of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCache {
    /// The size of its files.
    pub bytes: u64,
    /// Its current limit, which is 0 if it is disabled.
    pub limit_bytes: u64,
    /// The bytes that were read from it since the start.
    pub hit_bytes: u64,
    /// The bytes that were read from the store instead.
    pub miss_bytes: u64,
}

/// The addresses of one listener, as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    /// The listener's name.
    pub listener: String,
    /// The address that it listens on; unknown if the node does not respond.
    pub bound: Option<String>,
    /// The address that clients or other nodes are given.
    pub advertised: Option<String>,
}

/// A data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDisk {
    /// What the node stores there.
    pub content: String,
    /// The directory's path.
    pub path: String,
    /// The total and the free bytes of its file system.
    pub space: Result<(u64, u64), String>,
}

/// The clients of a cluster that use protocol versions which Kafka 4 has removed. The admin API returns it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyClients {
    /// The clients, the most recently seen first.
    pub clients: Vec<LegacyClient>,
    /// The brokers that did not report their clients, by node id, each with the reason.
    pub missing: BTreeMap<u32, String>,
}

/// One combination of client id, principal and address. Nodes exchange it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyClient {
    /// The client id of the requests.
    pub client_id: String,
    /// The authenticated principal, such as `User:alice`.
    pub principal: String,
    /// The client's IP address.
    pub address: String,
    /// The legacy versions that the client has used, by API name.
    pub versions: BTreeMap<String, BTreeSet<i16>>,
    /// The brokers that received the requests.
    pub brokers: BTreeSet<u32>,
    /// The number of requests in these versions.
    pub requests: u64,
    /// When the last one arrived, in milliseconds since 1970.
    pub last_seen_ms: i64,
}

/// The status of a link to another cluster.
#[derive(Clone, Debug)]
pub struct LinkView {
    /// Its name.
    pub name: String,
    /// The cluster id of its source.
    pub source: String,
    /// What the operator should do next.
    pub next_step: String,
    /// The subject, the cause and the remedy of each problem.
    pub problems: Vec<[String; 3]>,
    /// Its topics.
    pub topics: Vec<LinkedTopic>,
    /// The id and the state of each group.
    pub groups: Vec<(String, String)>,
}

/// A topic of a link.
#[derive(Clone, Debug)]
pub struct LinkedTopic {
    /// Its name.
    pub name: String,
    /// Its state in words.
    pub state: &'static str,
    /// Its number of partitions.
    pub partitions: i32,
    /// Its offsets on the cluster that is ahead.
    pub offsets: u64,
    /// The offsets that the other cluster lacks, if they are known.
    pub lag: Option<u64>,
    /// The time since the copy was last complete, if it is known.
    pub lag_seconds: Option<u64>,
    /// The number of producers that still write to the source directly.
    pub source_producers: Option<usize>,
}
