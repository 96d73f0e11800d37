//! Chooses the next leaders for all partitions of a broker that leaves, is degraded or has failed.

use aquifer_image::{Broker, Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::{NodeId, TopicId};

use crate::PartitionKey;
use crate::digest::LoadDigest;
use crate::placement::{is_healthy_taker, takers};
use crate::receivers::Receivers;

/// The next leaders for the partitions of a live broker, apart from those that are already moving to a broker that can take them.
/// The result fits into one command, and is empty if no other broker can lead.
///
/// A broker that leaves or cannot work gives up everything, to degraded brokers if there are no others. A broker that is only slow
/// keeps the pinned partitions that have no other healthy replica.
pub(crate) fn evacuate(
    image: &Image,
    node: NodeId,
    digest: impl FnOnce() -> LoadDigest,
) -> Vec<(PartitionKey, NodeId)> {
    let is_leaving = image.broker(node).is_none_or(|broker| broker.leaving.is_some());
    let must_leave = is_leaving || image.is_unable_to_work(node);
    let is_healthy = |node: &NodeId| image.broker(*node).is_some_and(|it| is_healthy_taker(image, it));
    let stays = |&(topic, index): &PartitionKey| {
        let moving = image.partition(topic, index).and_then(|partition| partition.moving);
        moving.is_none_or(|moving| !image.broker(moving.to).is_some_and(Broker::accepts_partitions))
    };
    let may_leave = |&(topic, index): &PartitionKey| {
        must_leave || image.assigned_replicas(topic, index).is_none_or(|nodes| nodes.iter().any(is_healthy))
    };
    let partitions = image.led_by(node).filter(stays).filter(may_leave).take(MAX_MOVES_PER_COMMAND);
    let mut partitions = partitions.peekable();
    if partitions.peek().is_none() {
        return Vec::new();
    }
    let mut moves = distribute(image, node, partitions, &digest());
    // Two brokers that cannot work must not pass their partitions back and forth.
    moves.retain(|(_, to)| is_leaving || is_healthy(to) || (must_leave && !image.is_unable_to_work(*to)));
    moves
}

/// The next leader of each partition of a failed broker, in the order of the partitions. Empty if no other broker can lead.
pub fn successors(image: &Image, owner: NodeId, digest: &LoadDigest) -> Vec<(TopicId, i32, NodeId)> {
    let moves = distribute(image, owner, image.led_by(owner), digest);
    moves.into_iter().map(|((topic, index), to)| (topic, index, to)).collect()
}

/// Pinned partitions go to their first replica that can lead. Then each other partition, the largest first, goes to the broker that
/// is the least full with it, and may lead more of its topic.
fn distribute(
    image: &Image,
    owner: NodeId,
    partitions: impl Iterator<Item = PartitionKey>,
    digest: &LoadDigest,
) -> Vec<(PartitionKey, NodeId)> {
    let mut receivers = receivers(image, owner, digest);
    let load_of = digest.partition_loads(image, owner);
    let mut partitions: Vec<_> =
        partitions.map(|key| (key, load_of(key), pinned_leader(image, owner, key))).collect();
    partitions.sort_by(|a, b| b.2.is_some().cmp(&a.2.is_some()).then(b.1.total_cmp(&a.1)));

    let mut moves = Vec::with_capacity(partitions.len());
    for (key, load, pinned) in partitions {
        if let Some(to) = pinned.or_else(|| receivers.choose(key.0, load)) {
            receivers.add(to, key.0, load, 1);
            moves.push((key, to));
        }
    }
    moves.sort_unstable();
    moves
}

/// Unstable brokers receive nothing, unless they are the majority and the others could be overloaded.
fn receivers<'a>(image: &'a Image, owner: NodeId, digest: &LoadDigest) -> Receivers<'a> {
    let mut brokers = takers(image, Some(owner));
    if 2 * brokers.iter().filter(|broker| digest.is_unstable(broker.node)).count() <= brokers.len() {
        brokers.retain(|broker| !digest.is_unstable(broker.node));
    }
    let load_of = digest.broker_loads(image);
    Receivers::new(image, brokers.into_iter().map(|broker| (broker, load_of(broker))))
}

/// The first assigned replica that is healthy, or else the first that is in service and merely slow.
fn pinned_leader(image: &Image, owner: NodeId, (topic, index): PartitionKey) -> Option<NodeId> {
    let replicas = image.assigned_replicas(topic, index)?.iter().filter(|node| **node != owner);
    let able = replicas.filter_map(|node| image.broker(*node)).filter(|broker| broker.accepts_partitions());
    let able = able.filter(|broker| !image.is_unable_to_work(broker.node));
    able.min_by_key(|broker| image.degraded(broker.node).is_some()).map(|broker| broker.node)
}

#[cfg(test)]
mod tests {
    use aquifer_image::{DrainBroker, MarkDegraded, MovePartition, MovePartitions};
    use aquifer_types::Symptom;

    use super::*;
    use crate::placement::tests::{apply, cluster_of, create, fence, pin};

    fn with_topic(nodes: u32, leaders: &[u32]) -> (Image, TopicId) {
        let mut image = cluster_of(nodes);
        let topic = create(&mut image, "t", leaders);
        (image, topic)
    }

    /// Drains broker 1, requests its moves, and returns their targets.
    fn drain(image: &mut Image) -> Vec<u32> {
        apply(image, DrainBroker { node: NodeId(1), for_good: false });
        let moves = evacuate(image, NodeId(1), LoadDigest::default);
        let request = |&((topic, index), to)| MovePartition { topic, index, to: Some(to), replicas: None };
        apply(image, MovePartitions { moves: moves.iter().map(request).collect() });
        moves.iter().map(|(_, to)| to.get()).collect()
    }

    fn next_leaders(image: &Image, digest: &LoadDigest) -> Vec<(i32, u32)> {
        successors(image, NodeId(1), digest).iter().map(|(_, index, to)| (*index, to.get())).collect()
    }

    fn degrade(image: &mut Image, node: u32) {
        apply(image, MarkDegraded { node: NodeId(node), symptom: Some(Symptom::Stalls) });
    }

    #[test]
    fn the_partitions_of_a_draining_broker_are_spread_over_the_others() {
        let (mut image, _) = with_topic(3, &[1, 1, 1, 1, 1, 2]);
        assert_eq!(drain(&mut image), [3, 2, 3, 2, 3], "broker 2 leads one already");
        assert_eq!(drain(&mut image), [0; 0], "all of it moves already");
    }

    #[test]
    fn moves_to_a_broker_that_has_died_get_another_target() {
        let (mut image, _) = with_topic(3, &[1, 1, 3, 3]);
        assert_eq!(drain(&mut image), [2, 2]);
        fence(&mut image, 2);
        assert_eq!(drain(&mut image), [3, 3]);
    }

    #[test]
    fn assigned_replicas_are_preferred_and_leaving_brokers_are_excluded() {
        let (mut image, topic) = with_topic(4, &[1, 1, 1]);
        pin(&mut image, topic, 0..2, &[1, 4, 3]);
        apply(&mut image, DrainBroker { node: NodeId(2), for_good: false });
        assert_eq!(drain(&mut image), [4, 4, 3], "two as assigned, then whoever leads the fewest");
    }

    #[test]
    fn nothing_moves_if_the_only_other_broker_is_fenced() {
        let (mut image, _) = with_topic(2, &[1]);
        fence(&mut image, 2);
        assert_eq!(drain(&mut image), [0; 0]);
        assert_eq!(evacuate(&image, NodeId(2), LoadDigest::default), [], "it leads nothing");
    }

    #[test]
    fn partitions_of_a_dead_broker_are_spread_over_the_live_brokers() {
        let (mut image, topic) = with_topic(3, &[1, 1, 2, 1]);
        let unknown = LoadDigest::default();
        fence(&mut image, 1);
        assert_eq!(next_leaders(&image, &unknown), [(0, 3), (1, 2), (3, 3)]);
        pin(&mut image, topic, 0..4, &[1, 2]);
        assert_eq!(next_leaders(&image, &unknown), [(0, 2), (1, 2), (3, 2)], "where a user wants them");
        fence(&mut image, 2);
        fence(&mut image, 3);
        assert_eq!(next_leaders(&image, &unknown), []);
    }

    #[test]
    fn a_takeover_gives_the_busy_partitions_to_the_least_loaded_brokers() {
        let (mut image, topic) = with_topic(3, &[1, 1, 1, 1, 2, 3, 3, 3, 3]);
        fence(&mut image, 1);
        let digest = LoadDigest {
            brokers: [(1, 900e3), (2, 800e3), (3, 100e3)].map(|(node, load)| (NodeId(node), load)).into(),
            partitions: [((topic, 2), 600e3)].into(),
        };
        assert_eq!(next_leaders(&image, &digest), [(0, 3), (1, 2), (2, 3), (3, 3)]);
    }

    #[test]
    fn coordinators_are_spread_by_their_own_number() {
        let (mut image, _) = with_topic(3, &[2; 10]);
        create(&mut image, "__consumer_offsets", &[1, 1, 1, 1]);
        assert_eq!(drain(&mut image), [2, 3, 2, 3]);
    }

    #[test]
    fn a_degraded_broker_receives_partitions_only_if_no_other_can() {
        let (mut image, _) = with_topic(3, &[1, 1, 3, 3, 3]);
        degrade(&mut image, 2);
        assert_eq!(drain(&mut image), [3, 3]);
        fence(&mut image, 3);
        assert_eq!(drain(&mut image), [2, 2]);
    }

    #[test]
    fn a_degraded_broker_keeps_the_partitions_that_are_pinned_to_it_alone() {
        let (mut image, topic) = with_topic(3, &[1, 1, 1]);
        pin(&mut image, topic, 0..1, &[1]);
        pin(&mut image, topic, 1..2, &[1, 3]);
        degrade(&mut image, 1);
        let moves = evacuate(&image, NodeId(1), LoadDigest::default);
        assert_eq!(moves, [((topic, 1), NodeId(3)), ((topic, 2), NodeId(2))]);
    }
}
