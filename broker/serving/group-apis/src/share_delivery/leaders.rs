//! Names the current leaders of partitions that have moved, so that clients need not refresh their metadata (KIP-951).

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::{Broker, Endpoint, Image};
use aquifer_server::handler::{ApiError, Call};
use aquifer_server::view;
use aquifer_types::NodeId;

use super::PartitionKey;
use super::errors::is_not_leader;

/// The leaders that one response names.
pub(crate) struct LeaderHints<'a> {
    image: Arc<Image>,
    listener: &'a str,
    named: BTreeSet<NodeId>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) fn new(call: &'a Call) -> Self {
        Self { image: call.image(), listener: call.listener(), named: BTreeSet::new() }
    }

    /// The id and the epoch of the leader for a partition's entry. As in Kafka, they are 0 unless the error concerns the leader.
    pub(crate) fn for_partition(
        &mut self,
        (topic, index): PartitionKey,
        error: Option<&ApiError>,
    ) -> (i32, i32) {
        if !error.is_some_and(is_not_leader) {
            return (0, 0);
        }
        let partition = self.image.partition(topic, index);
        let leader = partition.and_then(|partition| Some((partition.leader?, partition.leader_epoch.get())));
        let leader = leader.filter(|(node, _)| view::serves(&self.image, *node));
        let Some((node, epoch)) = leader else { return (-1, -1) };
        self.named.insert(node);
        (node.to_kafka().unwrap_or(-1), epoch)
    }

    /// The ids and addresses of the leaders that were named.
    pub(crate) fn endpoints(&self) -> Vec<(i32, &Broker, &Endpoint)> {
        let brokers = self.named.iter().filter_map(|node| self.image.broker(*node));
        brokers
            .filter_map(|broker| Some((broker.node.to_kafka()?, broker, broker.endpoint(self.listener)?)))
            .collect()
    }
}
