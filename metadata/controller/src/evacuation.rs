//! Chooses the next leaders for all partitions of a broker that leaves, is degraded or has failed.

use std::collections::BTreeMap;

use aquifer_image::{Broker, Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::{NodeId, TopicId};
use serde::{Deserialize, Serialize};

use crate::PartitionKey;
use crate::balance::NEGLIGIBLE_LOAD;
use crate::placement::{InternalTopics, is_healthy_taker, takers};

/// A summary of the cluster's load. The active controller sends it to all brokers, because any of them may perform a takeover, and
/// the controller may be the node that has failed. An empty digest makes placement follow the number of partitions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadDigest {
    pub(crate) brokers: BTreeMap<NodeId, f64>,
    /// The largest partitions. The other partitions of a broker are assumed to have equal parts of its remaining load.
    pub(crate) partitions: BTreeMap<PartitionKey, f64>,
}

/// The next leaders for the partitions of a live broker, apart from those that are already moving to a broker that can take them.
/// The result fits into one command, and is empty if no other broker can lead.
///
/// A broker that leaves gives up everything, to degraded brokers if there are no others. A broker that is only degraded keeps the
/// pinned partitions that have no other healthy replica.
pub(crate) fn evacuate(image: &Image, node: NodeId, digest: &LoadDigest) -> Vec<(PartitionKey, NodeId)> {
    let must_leave = image.broker(node).is_none_or(|broker| broker.leaving.is_some());
    let is_healthy = |node: &NodeId| image.broker(*node).is_some_and(|it| is_healthy_taker(image, it));
    let stays = |&(topic, index): &PartitionKey| {
        let moving = image.partition(topic, index).and_then(|partition| partition.moving);
        moving.is_none_or(|moving| !image.broker(moving.to).is_some_and(Broker::takes_more))
    };
    let may_leave = |&(topic, index): &PartitionKey| {
        must_leave || image.assigned_replicas(topic, index).is_none_or(|nodes| nodes.iter().any(is_healthy))
    };
    let partitions = image.led_by(node).filter(stays).filter(may_leave).take(MAX_MOVES_PER_COMMAND);
    let mut moves = distribute(image, node, partitions, digest);
    moves.retain(|(_, to)| must_leave || is_healthy(to));
    moves
}

/// The next leader of each partition of a failed broker, in the order of the partitions. Empty if no other broker can lead.
pub fn successors(image: &Image, owner: NodeId, digest: &LoadDigest) -> Vec<(TopicId, i32, NodeId)> {
    let moves = distribute(image, owner, image.led_by(owner), digest);
    moves.into_iter().map(|((topic, index), to)| (topic, index, to)).collect()
}

/// What a broker leads, including the partitions that are on their way to it.
struct Receiver {
    node: NodeId,
    weight: f64,
    load: f64,
    internal_partitions: usize,
    other_partitions: usize,
}

impl Receiver {
    fn add(&mut self, is_internal: bool, load: f64) {
        self.load += load;
        *(if is_internal { &mut self.internal_partitions } else { &mut self.other_partitions }) += 1;
    }

    /// How full the broker would be with one more partition. Coordinators and idle partitions are spread by their number.
    fn fill_with(&self, is_internal: bool, load: f64) -> f64 {
        let fill = match is_internal {
            true => (self.internal_partitions + 1) as f64,
            false if load < 1.0 => (self.other_partitions + 1) as f64,
            false => self.load + load,
        };
        fill / self.weight
    }
}

/// Pinned partitions go to their first replica that can lead. Then each other partition, the largest first, goes to the broker that
/// is the least full with it.
fn distribute(
    image: &Image,
    owner: NodeId,
    partitions: impl Iterator<Item = PartitionKey>,
    digest: &LoadDigest,
) -> Vec<(PartitionKey, NodeId)> {
    let internal = InternalTopics::of(image);
    let mut receivers = receivers(image, owner, digest, &internal);
    let load_of = estimator(image, owner, digest);
    let mut partitions: Vec<_> =
        partitions.map(|key| (key, load_of(key), pinned_leader(image, owner, key))).collect();
    partitions.sort_by(|a, b| b.2.is_some().cmp(&a.2.is_some()).then(b.1.total_cmp(&a.1)));

    let mut moves = Vec::with_capacity(partitions.len());
    for (key, load, pinned) in partitions {
        let is_internal = internal.contains(key.0);
        let fill = |receiver: &Receiver| receiver.fill_with(is_internal, load);
        let eligible =
            receivers.iter_mut().filter(|receiver| pinned.is_none_or(|node| node == receiver.node));
        let receiver = eligible.min_by(|a, b| fill(a).total_cmp(&fill(b)));
        moves.extend(pinned.or(receiver.as_ref().map(|receiver| receiver.node)).map(|to| (key, to)));
        if let Some(receiver) = receiver {
            receiver.add(is_internal, load);
        }
    }
    moves.sort_unstable();
    moves
}

fn receivers(image: &Image, owner: NodeId, digest: &LoadDigest, internal: &InternalTopics) -> Vec<Receiver> {
    let coordinators = internal.leaders(image);
    let receiver = |broker: &Broker| {
        let (node, weight) = (broker.node, f64::from(broker.weight()));
        let load = digest.brokers.get(&node).copied().unwrap_or(0.0);
        let internal_partitions = coordinators.get(&node).copied().unwrap_or(0);
        let other_partitions = image.led_count(node) - internal_partitions;
        Receiver { node, weight, load, internal_partitions, other_partitions }
    };
    let mut receivers: Vec<Receiver> = takers(image, Some(owner)).into_iter().map(receiver).collect();
    for ((topic, _), to) in image.moving() {
        if let Ok(at) = receivers.binary_search_by_key(&to, |receiver| receiver.node) {
            receivers[at].add(internal.contains(topic), 0.0);
        }
    }
    receivers
}

/// The first assigned replica that is healthy, or else the first that is in service.
fn pinned_leader(image: &Image, owner: NodeId, (topic, index): PartitionKey) -> Option<NodeId> {
    let replicas = image.assigned_replicas(topic, index)?.iter().filter(|node| **node != owner);
    let able = replicas.filter_map(|node| image.broker(*node)).filter(|broker| broker.takes_more());
    able.min_by_key(|broker| image.degraded(broker.node).is_some()).map(|broker| broker.node)
}

/// Estimates the load of each partition of `owner`. If its whole load is negligible, all of them count as idle.
fn estimator(image: &Image, owner: NodeId, digest: &LoadDigest) -> impl Fn(PartitionKey) -> f64 {
    let total = digest.brokers.get(&owner).copied().filter(|load| *load >= NEGLIGIBLE_LOAD);
    let listed: Vec<f64> =
        image.led_by(owner).filter_map(|key| digest.partitions.get(&key).copied()).collect();
    let unlisted = (image.led_count(owner) - listed.len()).max(1);
    let each = total.map(|total| (total - listed.iter().sum::<f64>()).max(0.0) / unlisted as f64);
    move |key| each.map_or(0.0, |each| digest.partitions.get(&key).copied().unwrap_or(each))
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
        let moves = evacuate(image, NodeId(1), &LoadDigest::default());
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
    fn what_one_broker_leads_is_spread_over_the_others() {
        let (mut image, _) = with_topic(3, &[1, 1, 1, 1, 1, 2]);
        assert_eq!(drain(&mut image), [3, 2, 3, 2, 3], "broker 2 leads one already");
        assert_eq!(drain(&mut image), [0; 0], "all of it moves already");
    }

    #[test]
    fn what_was_on_its_way_to_a_broker_that_died_goes_elsewhere() {
        let (mut image, _) = with_topic(3, &[1, 1, 3, 3]);
        assert_eq!(drain(&mut image), [2, 2]);
        fence(&mut image, 2);
        assert_eq!(drain(&mut image), [3, 3]);
    }

    #[test]
    fn assigned_replicas_come_first_and_who_leaves_does_not_come() {
        let (mut image, topic) = with_topic(4, &[1, 1, 1]);
        pin(&mut image, topic, 0..2, &[1, 4, 3]);
        apply(&mut image, DrainBroker { node: NodeId(2), for_good: false });
        assert_eq!(drain(&mut image), [4, 4, 3], "two as assigned, then whoever leads the fewest");
    }

    #[test]
    fn nobody_takes_over_for_a_fenced_or_missing_broker() {
        let (mut image, _) = with_topic(2, &[1]);
        fence(&mut image, 2);
        assert_eq!(drain(&mut image), [0; 0]);
        assert_eq!(evacuate(&image, NodeId(2), &LoadDigest::default()), [], "it leads nothing");
    }

    #[test]
    fn partitions_of_a_dead_broker_go_round() {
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
    fn a_takeover_gives_the_busy_partitions_to_the_brokers_with_room() {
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
        let moves = evacuate(&image, NodeId(1), &LoadDigest::default());
        assert_eq!(moves, [((topic, 1), NodeId(3)), ((topic, 2), NodeId(2))]);
    }
}
