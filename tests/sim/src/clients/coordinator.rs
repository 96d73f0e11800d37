//! A client's connection to the coordinator of its group.

use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::partition_for;
use aquifer_groups::{Groups, OFFSETS_TOPIC};
use aquifer_image::Image;
use aquifer_types::NodeId;

use super::{Guess, call, call_within};
use crate::process::Process;
use crate::world::World;

/// Partitions of `__consumer_offsets`.
pub(super) const OFFSETS_PARTITIONS: u32 = 2;

/// Finds the coordinator of a group, and follows it.
#[derive(Debug)]
pub(crate) struct CoordinatorClient {
    group: &'static str,
    node: Guess,
    /// The highest leader epoch of a coordinator that has answered. No earlier coordinator receives a request again.
    pub(crate) known_epoch: i32,
}

impl CoordinatorClient {
    pub(crate) fn new(world: &World, group: &'static str) -> Self {
        Self { group, node: Guess(world.any_node()), known_epoch: 0 }
    }

    /// Tries another node next, because this node has reported that it does not serve the group.
    pub(crate) fn forget(&mut self, world: &World) {
        self.node.after(world, None);
    }

    /// Sends a request, and returns the coordinator's leader epoch with the response. Without a response, it looks the coordinator up.
    pub(crate) async fn ask<T, F: Future<Output = T>>(
        &mut self,
        world: &World,
        limit: Duration,
        request: impl FnOnce(Groups) -> F,
    ) -> Option<(i32, T)> {
        let (group, known) = (self.group, self.known_epoch);
        let answer = call_within(world, limit, self.node.0, move |process| async move {
            let epoch = served_epoch(&process, group).filter(|epoch| *epoch >= known)?;
            Some((epoch, request(process.groups.clone()).await))
        });
        if let Ok(Some((epoch, answer))) = answer.await {
            self.known_epoch = epoch;
            return Some((epoch, answer));
        }
        let node = world.any_node();
        let found = call(world, node, |process: Arc<Process>| async move {
            coordinator(&process.metadata.image(), group)?.0
        });
        self.node = Guess(found.await.ok().flatten().unwrap_or(node));
        None
    }
}

/// The partition of `__consumer_offsets` that stores the group.
pub(crate) fn offsets_partition(group: &str) -> i32 {
    partition_for(group, OFFSETS_PARTITIONS)
}

/// The leader of the group's partition, and its leader epoch.
pub(crate) fn coordinator(image: &Image, group: &str) -> Option<(Option<NodeId>, i32)> {
    let partition = image.partition(image.topic_by_name(OFFSETS_TOPIC)?.id, offsets_partition(group))?;
    Some((partition.leader, partition.leader_epoch.0))
}

/// The leader epoch in which a process coordinates the group, if it does.
fn served_epoch(process: &Process, group: &str) -> Option<i32> {
    Some(process.partitions.get_by_name(OFFSETS_TOPIC, offsets_partition(group)).ok()?.leader_epoch())
}
