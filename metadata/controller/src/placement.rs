//! Which brokers lead new partitions.

use std::collections::BTreeMap;

use aquifer_image::{Broker, INTERNAL_TOPICS, Image, MAX_PARTITIONS_PER_TOPIC};
use aquifer_types::{NodeId, TopicId};

use crate::spread::limit;

/// Partitions cannot be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// No broker can lead a partition.
    #[error(
        "no broker is in service to lead a partition; start a broker, or return one to service with `aquifer node resume ID`"
    )]
    NoBroker,
    /// More partitions than a topic can have. Checked before the count is used for an allocation.
    #[error("{count} partitions were requested, but a topic can have at most {MAX_PARTITIONS_PER_TOPIC}")]
    TooMany {
        /// The number asked for.
        count: usize,
    },
}

/// Leaders for `count` new partitions. Their load is unknown, so they go round the brokers in proportion to the weights, beginning
/// with the broker that leads the fewest. A broker with few partitions gets no more than others, because its partitions may be busy.
pub fn place(image: &Image, count: usize) -> Result<Vec<NodeId>, PlaceError> {
    place_beside(image, &[], count)
}

/// Like [`place`], for further partitions of a topic. It skips the brokers that would exceed twice their share of that topic.
pub fn place_more(image: &Image, topic: TopicId, count: usize) -> Result<Vec<NodeId>, PlaceError> {
    let leaders = image.partitions_of(topic).filter_map(|(_, it)| it.moving.map(|it| it.to).or(it.leader));
    place_beside(image, &leaders.collect::<Vec<_>>(), count)
}

struct Candidate {
    node: NodeId,
    weight: u64,
    placed: u64,
    room: u64,
}

fn place_beside(image: &Image, leaders: &[NodeId], count: usize) -> Result<Vec<NodeId>, PlaceError> {
    if count > MAX_PARTITIONS_PER_TOPIC {
        return Err(PlaceError::TooMany { count });
    }
    let coordinators = InternalTopics::of(image).leaders(image);
    let mut brokers = takers(image, None);
    let fill = |broker: &Broker| {
        let led = image.led_count(broker.node) - coordinators.get(&broker.node).unwrap_or(&0);
        (led + 1) as f64 / f64::from(broker.weight())
    };
    brokers.sort_by(|a, b| fill(a).total_cmp(&fill(b)));

    let all_weights = brokers.iter().map(|broker| u64::from(broker.weight())).sum();
    let candidate = |broker: &Broker| {
        let (node, weight) = (broker.node, u64::from(broker.weight()));
        let led = leaders.iter().filter(|leader| **leader == node).count() as u64;
        let room = limit((leaders.len() + count) as u64, weight, all_weights).saturating_sub(led);
        Candidate { node, weight, placed: 0, room }
    };
    let mut candidates: Vec<_> = brokers.into_iter().map(candidate).collect();
    let mut next = || {
        let open = candidates.iter_mut().filter(|it| it.placed < it.room);
        let least = open.min_by(|a, b| (a.placed * b.weight).cmp(&(b.placed * a.weight)));
        let least = least.ok_or(PlaceError::NoBroker)?;
        least.placed += 1;
        Ok(least.node)
    };
    (0..count).map(|_| next()).collect()
}

/// Whether a broker is in service and is not degraded.
pub(crate) fn is_healthy_taker(image: &Image, broker: &Broker) -> bool {
    broker.accepts_partitions() && image.degraded(broker.node).is_none()
}

/// The brokers that are in service and are not degraded, by node id.
pub(crate) fn healthy_takers(image: &Image) -> impl Iterator<Item = &Broker> {
    image.brokers().filter(|broker| is_healthy_taker(image, broker))
}

/// The brokers that partitions are given to, by node id: the healthy ones, or the degraded ones if there are no others.
pub(crate) fn takers(image: &Image, without: Option<NodeId>) -> Vec<&Broker> {
    let able = image.brokers().filter(|broker| broker.accepts_partitions() && Some(broker.node) != without);
    let (healthy, degraded): (Vec<_>, Vec<_>) =
        able.partition(|broker| image.degraded(broker.node).is_none());
    if healthy.is_empty() { degraded } else { healthy }
}

/// The internal topics that exist. Their leaders are coordinators, so they are placed apart from other topics.
pub(crate) struct InternalTopics(Vec<TopicId>);

impl InternalTopics {
    pub(crate) fn of(image: &Image) -> Self {
        Self(INTERNAL_TOPICS.iter().filter_map(|name| Some(image.topic_by_name(name)?.id)).collect())
    }

    pub(crate) fn contains(&self, topic: TopicId) -> bool {
        self.0.contains(&topic)
    }

    /// How many of their partitions each broker leads.
    pub(crate) fn leaders(&self, image: &Image) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        let partitions = self.0.iter().flat_map(|topic| image.partitions_of(*topic));
        for leader in partitions.filter_map(|(_, partition)| partition.leader) {
            *counts.entry(leader).or_default() += 1;
        }
        counts
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::ops::Range;

    use aquifer_image::{
        Bootstrap, Command, CreateTopic, DEFAULT_WEIGHT, DrainBroker, Endpoint, FenceBroker, MarkDegraded,
        MovePartition, MovePartitions, RegisterBroker, SecurityProtocol,
    };
    use aquifer_types::{ClusterId, Symptom};
    use uuid::Uuid;

    use super::*;

    pub(crate) fn cluster_of(nodes: u32) -> Image {
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        (1..=nodes).for_each(|node| register(&mut image, node, DEFAULT_WEIGHT, None));
        image
    }

    /// Registers a new process of a broker.
    pub(crate) fn register(image: &mut Image, node: u32, weight: u16, rack: Option<&str>) {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let (incarnation, rack) = (Uuid::from_u128(image.applied().get().into()), rack.map(str::to_owned));
        apply(
            image,
            RegisterBroker::new(NodeId(node), incarnation, vec![endpoint], rack).with_weight(weight),
        );
    }

    pub(crate) fn fence(image: &mut Image, node: u32) {
        let node = NodeId(node);
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(image, FenceBroker { node, broker_epoch });
    }

    pub(crate) fn pin(image: &mut Image, topic: TopicId, partitions: Range<i32>, replicas: &[u32]) {
        let replicas = Some(replicas.iter().copied().map(NodeId).collect::<Vec<_>>());
        let moves =
            partitions.map(|index| MovePartition { topic, index, to: None, replicas: replicas.clone() });
        apply(image, MovePartitions { moves: moves.collect() });
    }

    pub(crate) fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("the test's commands are valid");
    }

    pub(crate) fn create(image: &mut Image, name: &str, leaders: &[u32]) -> TopicId {
        let leaders = leaders.iter().copied().map(NodeId).collect();
        let id = TopicId(Uuid::from_u128(image.applied().get().into()));
        let name = name.to_owned();
        apply(image, CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders });
        id
    }

    fn nodes(leaders: Result<Vec<NodeId>, PlaceError>) -> Vec<u32> {
        leaders.expect("there are brokers").into_iter().map(NodeId::get).collect()
    }

    #[test]
    fn placement_fails_without_brokers_or_with_too_many_partitions() {
        assert_eq!(place(&cluster_of(0), 1), Err(PlaceError::NoBroker));
        assert_eq!(place(&cluster_of(1), usize::MAX), Err(PlaceError::TooMany { count: usize::MAX }));
    }

    #[test]
    fn partitions_are_placed_round_robin_on_equal_brokers() {
        assert_eq!(nodes(place(&cluster_of(3), 7)), [1, 2, 3, 1, 2, 3, 1]);
    }

    #[test]
    fn a_fenced_or_leaving_broker_gets_no_partitions() {
        let mut image = cluster_of(3);
        fence(&mut image, 2);
        assert_eq!(nodes(place(&image, 4)), [1, 3, 1, 3]);
        apply(&mut image, DrainBroker { node: NodeId(3), for_good: false });
        assert_eq!(nodes(place(&image, 2)), [1, 1]);
    }

    #[test]
    fn the_broker_that_leads_least_comes_first() {
        let mut image = cluster_of(3);
        create(&mut image, "busy", &[1, 1, 3]);
        assert_eq!(nodes(place(&image, 4)), [2, 3, 1, 2]);
    }

    #[test]
    fn further_partitions_skip_a_broker_with_twice_its_share_of_the_topic() {
        let mut image = cluster_of(4);
        create(&mut image, "other", &[2, 3, 4].repeat(10));
        let topic = create(&mut image, "t", &[1, 1]);
        assert_eq!(nodes(place_more(&image, topic, 2)), [2, 3]);
        assert_eq!(nodes(place_more(&image, topic, 3)), [1, 2, 3]);
    }

    #[test]
    fn partitions_follow_the_weights_and_avoid_a_degraded_broker() {
        let mut image = cluster_of(2);
        register(&mut image, 3, 2 * DEFAULT_WEIGHT, None);
        assert_eq!(nodes(place(&image, 8)), [3, 1, 2, 3, 3, 1, 2, 3]);
        apply(&mut image, MarkDegraded { node: NodeId(3), symptom: Some(Symptom::SlowDisk) });
        assert_eq!(nodes(place(&image, 3)), [1, 2, 1]);
    }
}
