//! The cluster metadata as Kafka clients see it.

use std::collections::BTreeMap;

use aquifer_image::{Broker, Endpoint, INTERNAL_TOPICS, Image, Partition, Topic};
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::errors::{ApiError, unknown_partition};

/// The value of the authorized operations if the client did not request them.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;

/// The name of Kafka's metadata topic. Tools query it by this name, and no client can create it.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// Converts a node id to its wire type.
pub fn broker_id(node: NodeId) -> BrokerId {
    BrokerId(i32::try_from(node.0).unwrap_or(i32::MAX))
}

/// Converts a topic name to its wire type.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Converts a string to its wire type.
pub fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Copies an optional wire string.
pub fn owned(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

/// Whether brokers write the topic themselves.
pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// The live brokers that can be reached through a listener of that name.
pub fn reachable<'a>(
    image: &'a Image,
    listener: &'a str,
) -> impl Iterator<Item = (&'a Broker, &'a Endpoint)> {
    image
        .brokers()
        .filter(|broker| broker.serves())
        .filter_map(move |broker| Some((broker, broker.endpoint(listener)?)))
}

/// The leader of a partition, if it answers clients.
pub fn live_leader<'a>(image: &'a Image, partition: &Partition) -> Option<&'a Broker> {
    image.broker(partition.leader?).filter(|broker| broker.serves())
}

/// The broker that is advertised as the controller on a listener. Any broker accepts the requests that are meant for a controller.
pub fn controller(image: &Image, listener: &str) -> BrokerId {
    reachable(image, listener).next().map_or(BrokerId(-1), |(broker, _)| broker_id(broker.node))
}

/// The replicas that clients see.
///
/// Unless a user assigned them, they are the leader and further brokers up to the nominal replication factor. Dead brokers are
/// included, so that tools detect under-replicated partitions.
pub fn replicas(image: &Image, topic: &Topic, partition: &Partition) -> Vec<BrokerId> {
    let index = image.stream(partition.data).map(|stream| stream.partition);
    if let Some(assigned) = index.and_then(|index| image.assigned_replicas(topic.id, index)) {
        // A leader outside the assignment, for example after a failover, replaces the last assigned replica.
        let stands_in = partition.leader.filter(|leader| !assigned.contains(leader));
        let kept = assigned.len() - usize::from(stands_in.is_some());
        return stands_in.iter().chain(&assigned[..kept]).map(|node| broker_id(*node)).collect();
    }
    nominal(image, topic, partition).into_iter().map(broker_id).collect()
}

/// The replica counts of a partition, as clients see them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    /// The total number of replicas.
    pub all: usize,
    /// The number of replicas on live brokers.
    pub in_sync: usize,
    /// Whether the first replica, the preferred leader, leads the partition.
    pub led_by_first: bool,
}

impl Replicas {
    /// All counts are zero if the partition does not exist.
    pub fn of(image: &Image, topic: TopicId, index: i32) -> Self {
        let (Some(topic), Some(partition)) = (image.topic(topic), image.partition(topic, index)) else {
            return Self::default();
        };
        let all = replicas(image, topic, partition);
        let leader = partition.leader.map(broker_id);
        Self {
            all: all.len(),
            in_sync: in_sync_and_offline(image, &all).0.len(),
            led_by_first: leader.is_some() && all.first().copied() == leader,
        }
    }
}

/// Whether clients see `node` as a replica of the partition. The leader is always one.
pub fn is_replica(image: &Image, topic: &Topic, partition: &Partition, node: NodeId) -> bool {
    replicas(image, topic, partition).contains(&broker_id(node))
}

/// The replicas of a partition without an explicit assignment.
pub fn nominal(image: &Image, topic: &Topic, partition: &Partition) -> Vec<NodeId> {
    let wanted = usize::try_from(topic.replication_factor).unwrap_or(1).max(1);
    partition.leader.map_or_else(Vec::new, |leader| nearest(image, leader, wanted))
}

/// A leader and its followers, up to `count` brokers in total. Followers are in different racks if possible, and are otherwise the
/// brokers with the next ids.
pub fn nearest(image: &Image, leader: NodeId, count: usize) -> Vec<NodeId> {
    if count > 1
        && image.brokers().any(|broker| broker.rack.is_some())
        && let Some(spread) = across_racks(image, leader, count)
    {
        return spread;
    }
    let nodes = || image.brokers().map(|broker| broker.node);
    let after = nodes().filter(|node| *node > leader);
    let before = nodes().filter(|node| *node < leader);
    std::iter::once(leader).chain(after).chain(before).take(count).collect()
}

/// Takes one broker from each rack in turn, starting with the leader's. Within every rack it starts at the position that the leader has
/// in its own, so that followers are spread as evenly as leaders. Brokers without a rack count as one rack.
fn across_racks(image: &Image, leader: NodeId, count: usize) -> Option<Vec<NodeId>> {
    let own = image.broker(leader)?.rack.as_deref();
    let mut racks: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
    for broker in image.brokers() {
        racks.entry(broker.rack.as_deref()).or_default().push(broker.node);
    }
    let position = racks.get(&own)?.iter().position(|node| *node == leader)?;
    let in_turn = racks.range(own..).chain(racks.range(..own)).map(|(_, nodes)| nodes);
    let round = |round: usize| {
        let remaining = in_turn.clone().filter(move |nodes| round < nodes.len());
        remaining.map(move |nodes| nodes[(position + round) % nodes.len()])
    };
    let rounds = racks.values().map(Vec::len).max()?;
    Some((0..rounds).flat_map(round).take(count).collect())
}

/// Splits replicas into live and offline ones. All live replicas count as in sync, because the storage layer keeps the copies.
pub fn in_sync_and_offline(image: &Image, replicas: &[BrokerId]) -> (Vec<BrokerId>, Vec<BrokerId>) {
    let lives = |id: &&BrokerId| {
        NodeId::from_kafka(id.0).and_then(|node| image.broker(node)).is_some_and(Broker::serves)
    };
    replicas.iter().partition(lives)
}

/// The leader epoch that clients see. It rises whenever a leader appears: librdkafka checks its position for truncation only if the
/// same response has both a higher epoch and a leader.
///
/// A starting broker already has the epoch that it will serve with, so that epoch is withheld until it serves. The successor of a
/// fenced broker gets a higher epoch anyway.
pub fn leader_epoch(image: &Image, partition: &Partition) -> i32 {
    let leader = partition.leader.and_then(|node| image.broker(node));
    partition.leader_epoch.0 - i32::from(leader.is_some_and(|broker| broker.is_live() && !broker.serves()))
}

/// Whether a response may name `node` as a partition's leader (KIP-951). See [`leader_epoch`].
pub fn serves(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(Broker::serves)
}

/// A partition by its topic's name.
pub fn find_partition<'a>(
    image: &'a Image,
    name: &str,
    index: i32,
) -> Result<(&'a Topic, &'a Partition), ApiError> {
    let topic = image.topic_by_name(name).ok_or_else(unknown_partition)?;
    let partition = image.partition(topic.id, index).ok_or_else(unknown_partition)?;
    Ok((topic, partition))
}
