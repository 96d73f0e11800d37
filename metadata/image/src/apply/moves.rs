//! Partition moves between brokers. No records are copied, because they are in the store.

use std::collections::BTreeSet;

use aquifer_types::{NodeId, TopicId};

use super::takeover::lead;
use super::{check_count, check_epoch, replication};
use crate::command::{HandOver, HandedOver, MovePartition, MovePartitions, Outcome};
use crate::entities::{Moving, Reassignment};
use crate::image::Image;
use crate::limits::{MAX_MOVES_PER_COMMAND, MAX_REPLICAS};
use crate::rejection::Rejection;

pub(super) fn start(image: &mut Image, command: &MovePartitions) -> Result<Outcome, Rejection> {
    check_count("partitions to move", command.moves.len(), 0, MAX_MOVES_PER_COMMAND)?;
    command.moves.iter().try_for_each(|asked| check(image, asked))?;
    for asked in &command.moves {
        begin(image, asked);
    }
    let is_reassignment = |asked: &&MovePartition| asked.replicas.is_some() || asked.to.is_none();
    let topics: BTreeSet<_> = command.moves.iter().filter(is_reassignment).map(|asked| asked.topic).collect();
    for topic in topics {
        replication::follow_assignments(image, topic);
    }
    image.changed.topics = image.applied;
    Ok(Outcome::Done)
}

fn check(image: &Image, asked: &MovePartition) -> Result<(), Rejection> {
    let MovePartition { topic, index, to, replicas } = asked;
    if image.topic(*topic).is_none() {
        return Err(Rejection::UnknownTopicId { id: *topic });
    }
    let Some(partition) = image.partition(*topic, *index) else {
        return Err(Rejection::UnknownPartition { topic: *topic, index: *index });
    };
    if let Some(replicas) = replicas {
        check_count("replicas of a partition", replicas.len(), 1, MAX_REPLICAS)?;
    }
    let mut nodes = to.iter().chain(replicas.iter().flatten());
    if let Some(&node) = nodes.find(|node| image.broker(**node).is_none()) {
        return Err(Rejection::UnknownBroker { node });
    }
    let next = to.filter(|to| partition.leader != Some(*to)).and_then(|to| image.broker(to));
    match next.filter(|next| next.leaving.is_some()) {
        Some(next) => Err(Rejection::BrokerLeaving { node: next.node }),
        None => Ok(()),
    }
}

fn begin(image: &mut Image, asked: &MovePartition) {
    let key = (asked.topic, asked.index);
    match &asked.replicas {
        Some(replicas) => assign(image, key, replicas),
        None if asked.to.is_none() => cancel(image, key),
        None => {}
    }
    let at = image.applied;
    let partition = image.partitions.get_mut(&key).expect("it was checked");
    let to = asked.to.filter(|to| partition.leader != Some(*to));
    partition.moving = to.map(|to| match partition.moving {
        Some(present) if present.to == to => present,
        _ => Moving { to, asked_at: at },
    });
    match to {
        Some(to) => image.moving.insert(key, to),
        None => image.moving.remove(&key),
    };
}

/// Starts a reassignment, which lasts until one of `replicas` leads the partition. Another request meanwhile
/// changes the target, but keeps the original former replicas.
fn assign(image: &mut Image, key: (TopicId, i32), replicas: &[NodeId]) {
    let former = image.assigned.insert(key, replicas.into());
    if image.partitions[&key].leader.is_some_and(|leader| replicas.contains(&leader)) {
        image.reassignments.remove(&key);
    } else {
        image.reassignments.entry(key).or_insert(Reassignment { former });
    }
}

/// Restores the former replicas. If none of them leads the partition now, it moves back to them.
pub(super) fn cancel(image: &mut Image, key: (TopicId, i32)) {
    match image.reassignments.get(&key).cloned() {
        Some(Reassignment { former: Some(former) }) => assign(image, key, &former),
        Some(Reassignment { former: None }) => {
            image.assigned.remove(&key);
            image.reassignments.remove(&key);
        }
        None => {}
    }
}

pub(super) fn hand_over(image: &mut Image, command: &HandOver) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("partitions to hand over", command.partitions.len(), 0, MAX_MOVES_PER_COMMAND)?;
    let mut kept = Vec::new();
    for asked in &command.partitions {
        match handover_target(image, command.node, asked) {
            Some(to) => lead(image, (asked.topic, asked.index), to),
            None => kept.push((asked.topic, asked.index)),
        }
    }
    Ok(Outcome::HandedOver { kept })
}

/// The next leader, if the proposer leads the partition, the move is still pending, and all of the
/// partition's records are offloaded (invariant L).
fn handover_target(image: &Image, node: NodeId, asked: &HandedOver) -> Option<NodeId> {
    let partition = *image.partition(asked.topic, asked.index)?;
    let moving = partition.moving.filter(|moving| moving.asked_at == asked.asked_at)?;
    let lives = image.broker(moving.to).is_some_and(|broker| broker.fenced.is_none());
    let whole = image.stream(partition.data)?.end == asked.end;
    (partition.leader == Some(node) && lives && whole).then_some(moving.to)
}
