//! The moves that do not depend on balance: away from brokers that leave or are degraded, and to where a user wants a partition.

use aquifer_image::{Broker, Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::{Exclusion, MoveReason, NodeId};

use super::loads::{Loads, Period};
use super::members::Members;
use super::round::Transfer;
use crate::PartitionKey;
use crate::digest::LoadDigest;
use crate::evacuation::evacuate;

/// The moves that are due immediately. Brokers that are merely slow are emptied only with `empties_slow`.
pub(super) fn urgent(image: &Image, members: &Members, loads: &Loads, empties_slow: bool) -> Vec<Transfer> {
    let reason = |broker: &Broker| match (broker.leaving, image.degraded(broker.node)) {
        (Some(_), _) => Some(MoveReason::Drain),
        (None, Some(symptom)) if empties_slow || symptom.prevents_work() => Some(MoveReason::Degraded),
        _ => None,
    };
    let holders = image.brokers().filter(|broker| broker.is_live() && image.led_count(broker.node) > 0);
    let mut evacuations = holders.filter_map(|broker| {
        let (from, reason) = (broker.node, reason(broker)?);
        let moves = evacuate(image, from, || digest(image, members, loads, |node| node == from));
        let transfer = |(key, to)| transfer(loads, key, from, to, reason);
        Some(moves.into_iter().map(transfer).collect::<Vec<_>>())
    });
    evacuations.find(|moves| !moves.is_empty()).unwrap_or_else(|| interrupted_reassignments(image, loads))
}

/// Moves for reassignments that have lost their move, or whose next leader has died. They go to the first assigned replica that
/// can lead, and wait if there is none.
fn interrupted_reassignments(image: &Image, loads: &Loads) -> Vec<Transfer> {
    let can_lead = |node: &NodeId| image.broker(*node).is_some_and(Broker::accepts_partitions);
    let stuck = image.reassignments().filter_map(|((topic, index), _)| {
        let partition = image.partition(topic, index)?;
        let from = partition.leader.filter(|leader| image.is_live(*leader))?;
        let continues = partition.moving.is_some_and(|moving| can_lead(&moving.to));
        let to = image.assigned_replicas(topic, index)?.iter().copied().find(can_lead)?;
        (!continues).then(|| transfer(loads, (topic, index), from, to, MoveReason::Assignment))
    });
    stuck.take(MAX_MOVES_PER_COMMAND).collect()
}

/// Moves pinned partitions to their first healthy replica, like Kafka's automatic election of preferred leaders.
pub(super) fn preferred_leaders(image: &Image, members: &Members, loads: &Loads) -> Vec<Transfer> {
    let healthy: Vec<NodeId> = members.brokers(image).map(|broker| broker.node).collect();
    let is_healthy = |node: &NodeId| healthy.binary_search(node).is_ok();
    let misplaced = image.assigned_partitions().filter_map(|(topic, index)| {
        let from = image.partition(topic, index)?.leader?;
        let to = image.assigned_replicas(topic, index)?.iter().copied().find(is_healthy)?;
        (from != to && members.is_reliable(image, from))
            .then(|| transfer(loads, (topic, index), from, to, MoveReason::Assignment))
    });
    misplaced.take(MAX_MOVES_PER_COMMAND).collect()
}

fn transfer(loads: &Loads, key: PartitionKey, from: NodeId, to: NodeId, reason: MoveReason) -> Transfer {
    Transfer { key, from, to, load: loads.partition(from, key, Period::Recent), reason, is_for_topic: false }
}

/// The recent load of all brokers and of their largest partitions. It lists every partition of the brokers that are `in_full`.
pub(super) fn digest(
    image: &Image,
    members: &Members,
    loads: &Loads,
    in_full: impl Fn(NodeId) -> bool,
) -> LoadDigest {
    /// A broker has at most this many partitions that carry this part of its load.
    const LARGE_PART: f64 = 40.0;

    let mut digest = LoadDigest::default();
    for node in image.brokers().map(|broker| broker.node) {
        let totals = loads.broker(node);
        let total = totals.recent.load();
        let smallest = if in_full(node) { 0.0 } else { total / LARGE_PART };
        if totals.largest > smallest {
            let partitions = loads.of(node).map(|(key, track)| (key, track.over(Period::Recent).load()));
            digest.partitions.extend(partitions.filter(|(_, load)| *load > smallest));
        }
        digest.brokers.insert(node, total);
    }
    // A partition that is on its way counts for its next leader.
    for ((topic, index), to) in image.moving() {
        let Some(from) = image.partition(topic, index).and_then(|partition| partition.leader) else {
            continue;
        };
        *digest.brokers.entry(to).or_default() += loads.partition(from, (topic, index), Period::Recent);
    }
    for (node, load) in &mut digest.brokers {
        if members.exclusion(*node) == Some(Exclusion::Unstable) && !in_full(*node) {
            *load = LoadDigest::UNSTABLE;
        }
    }
    digest
}
