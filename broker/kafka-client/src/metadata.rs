use std::fmt;

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use uuid::Uuid;

/// A broker, as clients reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its `node.id`.
    pub id: i32,
    /// The broker's address, as `host:port`.
    pub address: String,
    /// Its `broker.rack`.
    pub rack: Option<String>,
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Its topic.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
}

impl TopicPartition {
    /// A partition by its topic and number.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.partition)
    }
}

/// The state of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The partition index.
    pub index: i32,
    /// The broker that serves it; `None` while there is none.
    pub leader: Option<i32>,
    /// Brokers with a copy.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub in_sync: Vec<i32>,
}

/// A topic with its partitions, sorted by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Distinguishes the topic from earlier topics of the same name. Absent before Kafka 2.8.
    pub id: Option<Uuid>,
    /// Whether this is an internal topic.
    pub is_internal: bool,
    /// Its partitions.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// The partition with this number.
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        let at = self.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        Some(&self.partitions[at])
    }
}

/// The brokers and topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// Live brokers, by id.
    pub nodes: Vec<Node>,
    /// The requested topics that the user may describe, sorted by name.
    pub topics: Vec<Topic>,
}

impl Metadata {
    /// Takes the brokers of a response, and its topics that have no error.
    pub fn from_response(response: &MetadataResponse) -> Self {
        let mut nodes: Vec<_> = response
            .brokers
            .iter()
            .map(|broker| Node {
                id: broker.node_id.0,
                address: address(&broker.host, broker.port),
                rack: broker.rack.as_deref().map(str::to_owned),
            })
            .collect();
        nodes.sort_by_key(|node| node.id);
        let mut topics: Vec<_> = response.topics.iter().filter_map(topic).collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Self { cluster_id: response.cluster_id.as_deref().map(str::to_owned), nodes, topics }
    }
}

/// `host:port`, with brackets around an IPv6 address.
pub(crate) fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn topic(topic: &MetadataResponseTopic) -> Option<Topic> {
    if topic.error_code != 0 {
        return None;
    }
    let mut partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
    partitions.sort_by_key(|partition| partition.index);
    Some(Topic {
        name: topic.name.as_ref()?.to_string(),
        id: Some(topic.topic_id).filter(|id| !id.is_nil()),
        is_internal: topic.is_internal,
        partitions,
    })
}

fn partition(partition: &MetadataResponsePartition) -> Partition {
    let ids = |nodes: &[kafka_protocol::messages::BrokerId]| nodes.iter().map(|node| node.0).collect();
    Partition {
        index: partition.partition_index,
        leader: Some(partition.leader_id.0).filter(|leader| *leader >= 0),
        replicas: ids(&partition.replica_nodes),
        in_sync: ids(&partition.isr_nodes),
    }
}
