//! The pause of balancing, marks on degraded brokers, and unpinning of partitions.

use aquifer_types::{NodeId, Symptom};

use super::check_count;
use crate::command::{MarkDegraded, Outcome, UnpinPartitions};
use crate::image::Image;
use crate::limits::MAX_MOVES_PER_COMMAND;
use crate::rejection::Rejection;

pub(super) fn mark_degraded(image: &mut Image, command: &MarkDegraded) -> Result<Outcome, Rejection> {
    let MarkDegraded { node, symptom } = *command;
    if image.broker(node).is_none() {
        return Err(Rejection::UnknownBroker { node });
    }
    set_mark(image, node, symptom);
    Ok(Outcome::Done)
}

/// Changes nothing if the mark is already as requested. Below level 8 there are no marks, so removing one leaves the image as older
/// releases leave it.
pub(super) fn set_mark(image: &mut Image, node: NodeId, symptom: Option<Symptom>) {
    let former = match symptom {
        Some(symptom) => image.degraded.insert(node, symptom),
        None => image.degraded.remove(&node),
    };
    if former != symptom {
        image.changed.brokers = image.applied;
    }
}

pub(super) fn unpin(image: &mut Image, command: &UnpinPartitions) -> Result<Outcome, Rejection> {
    let UnpinPartitions { topic, ref partitions } = *command;
    check_count("partitions to unpin", partitions.len(), 0, MAX_MOVES_PER_COMMAND)?;
    if image.topic(topic).is_none() {
        return Err(Rejection::UnknownTopicId { id: topic });
    }
    if let Some(&index) = partitions.iter().find(|index| image.partition(topic, **index).is_none()) {
        return Err(Rejection::UnknownPartition { topic, index });
    }
    let indexes = match partitions.is_empty() {
        true => image.partitions_of(topic).map(|(index, _)| index).collect(),
        false => partitions.clone(),
    };
    let mut count = 0;
    for key in indexes.into_iter().map(|index| (topic, index)) {
        if image.assigned.remove(&key).is_none() {
            continue;
        }
        if image.reassignments.remove(&key).is_some() {
            image.partitions.get_mut(&key).expect("it was checked").moving = None;
            image.moving.remove(&key);
        }
        image.changed.topics = image.applied;
        count += 1;
    }
    Ok(Outcome::PartitionsUnpinned { count })
}
