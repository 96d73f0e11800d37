//! The replication factor of a topic.
//!
//! The factor is nominal: it sets the number of replicas that clients see, and limits `min.insync.replicas`. It changes in two
//! ways: as the config [`REPLICATION_FACTOR_CONFIG`], and when reassignments have given all partitions another number of replicas,
//! which is the only way in Kafka.

use std::sync::Arc;

use aquifer_types::{Counted, TopicId};

use crate::entities::Topic;
use crate::features::Level;
use crate::image::Image;
use crate::names::REPLICATION_FACTOR_CONFIG;
use crate::rejection::Rejection;

/// Parses the value of [`REPLICATION_FACTOR_CONFIG`], and checks that the factor would apply to all partitions of `topic`.
pub(super) fn check(image: &Image, topic: &Topic, value: Option<&str>) -> Result<i16, Rejection> {
    let invalid = |reason| Rejection::InvalidConfig { name: REPLICATION_FACTOR_CONFIG.to_owned(), reason };
    let parsed = value.and_then(|value| value.trim().parse::<i16>().ok());
    let Some(factor @ 1..) = parsed else {
        return Err(invalid(format!(
            "every topic has a replication factor; set it to a number from 1 to {}",
            i16::MAX
        )));
    };
    let listed = listed_replicas(image, factor);
    let conflicts = assigned_counts(image, topic.id).filter(|count| *count != listed).count();
    if conflicts > 0 {
        let name = &topic.name;
        return Err(invalid(format!(
            "topic '{name}' has {} with another number of replicas; run `aquifer balance unpin {name}` first, or reassign all its \
             partitions to {}",
            Counted(conflicts, "pinned partition"),
            Counted(listed, "broker")
        )));
    }
    Ok(factor)
}

pub(super) fn set(image: &mut Image, id: TopicId, factor: i16) {
    let topic = image.topics.get_mut(&id).expect("the caller has looked it up");
    Arc::make_mut(topic).replication_factor = factor;
    image.changed.topics = image.applied;
}

/// Makes the number of assigned replicas the topic's factor, if all its partitions have that number. The factor then outlasts
/// the assignments.
pub(super) fn follow_assignments(image: &mut Image, id: TopicId) {
    let Some(topic) = image.topic(id) else { return };
    let Some(count) = assigned_counts(image, id).next() else { return };
    let is_unchanged = count == listed_replicas(image, topic.replication_factor);
    // Operators name a single broker to place a partition there, and not to give up `min.insync.replicas`.
    let only_places = count == 1;
    // A cancellation would restore the former number.
    let can_be_cancelled = image.reassignments.range((id, 0)..=(id, i32::MAX)).next().is_some();
    if image.level() < Level::REPLICATION_FACTOR || is_unchanged || only_places || can_be_cancelled {
        return;
    }
    let agreeing = assigned_counts(image, id).take_while(|other| *other == count).count();
    if i32::try_from(agreeing) == Ok(topic.partition_count) {
        set(image, id, i16::try_from(count).expect("at most MAX_REPLICAS"));
    }
}

/// The number of replicas of each pinned partition of a topic.
fn assigned_counts(image: &Image, id: TopicId) -> impl Iterator<Item = usize> {
    image.assigned.range((id, 0)..=(id, i32::MAX)).map(|(_, replicas)| replicas.len())
}

/// The number of replicas that clients see of a partition that is not pinned.
fn listed_replicas(image: &Image, factor: i16) -> usize {
    usize::from(factor.unsigned_abs()).min(image.brokers().count())
}
