//! The summary of the cluster's load with which a broker places the partitions of a failed broker.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Broker, Image, Level};
use aquifer_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::PartitionKey;
use crate::balance::NEGLIGIBLE_LOAD;
use crate::placement::is_healthy_taker;

/// This many live brokers with the lowest ids get the whole digest. They are the first to take over a broker without live mirrors.
const FULLY_INFORMED: usize = 3;

/// The other brokers learn the load of this many brokers with the most room.
const LISTED_BROKERS: usize = 32;

/// A summary of the cluster's load. The active controller sends it to the brokers in advance, because it may be the node that
/// fails. An empty digest makes placement follow the number of partitions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadDigest {
    pub(crate) brokers: BTreeMap<NodeId, f64>,
    /// The largest partitions. The other partitions of a broker are assumed to have equal parts of its remaining load.
    pub(crate) partitions: BTreeMap<PartitionKey, f64>,
}

impl LoadDigest {
    /// The load that marks an unstable broker. Earlier releases reject another field, and take this value for an idle broker.
    pub(crate) const UNSTABLE: f64 = -1.0;

    pub(crate) fn is_unstable(&self, node: NodeId) -> bool {
        self.brokers.get(&node).is_some_and(|load| *load < 0.0)
    }

    /// The part of this digest that each reporting broker needs. Most brokers take over only those that they mirror, so the size of
    /// their parts does not depend on the size of the cluster.
    pub(crate) fn divide(&self, image: &Image) -> Vec<(NodeId, Self)> {
        let mut by_leader = BTreeMap::<Option<NodeId>, Vec<(PartitionKey, f64)>>::new();
        for (&(topic, index), &load) in &self.partitions {
            let leader = image.partition(topic, index).and_then(|partition| partition.leader);
            by_leader.entry(leader).or_default().push(((topic, index), load));
        }
        let mut mirrored = BTreeMap::<NodeId, BTreeSet<NodeId>>::new();
        for segment in image.segments() {
            for member in &segment.members {
                mirrored.entry(member.node).or_default().insert(segment.owner);
            }
        }
        let roomiest =
            self.least_loaded_receivers(image).into_iter().map(|(node, _)| node).take(LISTED_BROKERS);
        let unstable = self.brokers.keys().copied().filter(|node| self.is_unstable(*node));
        let listed: Vec<NodeId> = roomiest.chain(unstable).collect();

        let part = |(rank, broker): (usize, &Broker)| {
            // An earlier release would take the brokers that are not listed for idle ones.
            if rank < FULLY_INFORMED || !broker.supports(Level::THROUGHPUT) {
                return (broker.node, self.clone());
            }
            let owners = || mirrored.get(&broker.node).into_iter().flatten();
            let brokers = listed.iter().chain(owners()).filter_map(|it| Some((*it, *self.brokers.get(it)?)));
            let partitions = owners().filter_map(|owner| by_leader.get(&Some(*owner))).flatten().copied();
            (broker.node, Self { brokers: brokers.collect(), partitions: partitions.collect() })
        };
        let reporting = image.brokers().filter(|broker| broker.serves() && broker.supports(Level::BALANCING));
        reporting.enumerate().map(part).collect()
    }

    /// The listed brokers that can receive partitions, with their load per weight.
    fn least_loaded_receivers(&self, image: &Image) -> Vec<(NodeId, f64)> {
        let able = image.brokers().filter(|it| is_healthy_taker(image, it) && !self.is_unstable(it.node));
        let fills =
            able.filter_map(|it| Some((it.node, self.brokers.get(&it.node)? / f64::from(it.weight()))));
        let mut fills: Vec<_> = fills.collect();
        fills.sort_by(|a, b| a.1.total_cmp(&b.1));
        fills
    }

    /// Estimates the load of each broker. One that has partitions and is not listed has no more room than the listed ones.
    pub(crate) fn broker_loads(&self, image: &Image) -> impl Fn(&Broker) -> f64 {
        let listed = self.least_loaded_receivers(image);
        let fill = listed.iter().take(LISTED_BROKERS).next_back().map_or(0.0, |(_, fill)| *fill);
        move |broker| match self.brokers.get(&broker.node) {
            Some(load) if *load >= 0.0 => *load,
            _ if image.led_count(broker.node) == 0 => 0.0,
            _ => fill * f64::from(broker.weight()),
        }
    }

    /// Estimates the load of each partition of `owner`. If its whole load is negligible or unknown, all of them count as idle.
    pub(crate) fn partition_loads(&self, image: &Image, owner: NodeId) -> impl Fn(PartitionKey) -> f64 {
        let total = self.brokers.get(&owner).copied().filter(|load| *load >= NEGLIGIBLE_LOAD);
        let listed: Vec<f64> =
            image.led_by(owner).filter_map(|key| self.partitions.get(&key).copied()).collect();
        let unlisted = (image.led_count(owner) - listed.len()).max(1);
        let each = total.map(|total| (total - listed.iter().sum::<f64>()).max(0.0) / unlisted as f64);
        move |key| each.map_or(0.0, |each| self.partitions.get(&key).copied().unwrap_or(each))
    }
}
