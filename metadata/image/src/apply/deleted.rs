//! The grace period of deleted topics.

use std::sync::Arc;

use aquifer_types::{LeaderEpoch, NodeId, TopicId};

use super::registry::check_config;
use super::{erasure, kept, topics};
use crate::{
    Broker, DeletedTopic, Image, Outcome, Partition, PurgeTopic, Rejection, SoftDeleteTopic, Topic,
    UndeleteTopic, check_topic_name, is_internal,
};

pub(super) fn soft_delete(image: &mut Image, command: &SoftDeleteTopic) -> Result<Outcome, Rejection> {
    let SoftDeleteTopic { id, now_ms, grace_ms } = *command;
    let (topic, partitions) = topics::unlist(image, id)?;
    assign_streams(image, &partitions, id, true);
    let (deleted_at, purge_ms) = (image.applied, now_ms.saturating_add(grace_ms));
    let deleted = DeletedTopic { topic, partitions, deleted_at, deleted_ms: now_ms, purge_ms };
    image.recovery.deleted.insert(id, Arc::new(deleted));
    Ok(Outcome::Done)
}

pub(super) fn purge(image: &mut Image, command: &PurgeTopic) -> Result<Outcome, Rejection> {
    let PurgeTopic { id, deleted_at, now_ms, erase_delay_ms } = *command;
    let deleted = in_grace(image, id)?;
    if deleted.deleted_at != deleted_at {
        return Err(not_in_grace(id));
    }
    if erase_delay_ms.is_some() {
        erasure::set_delay(image, id, erase_delay_ms, now_ms);
        kept::note_erased(image, id);
    }
    image.recovery.deleted.remove(&id);
    image.recovery.renames.remove(id);
    topics::remove_streams(image, &deleted.partitions, now_ms);
    if erase_delay_ms.is_some() {
        erasure::stop_collecting(image, id);
    }
    image.changed.topics = image.applied;
    Ok(Outcome::Done)
}

pub(super) fn undelete(image: &mut Image, command: &UndeleteTopic) -> Result<Outcome, Rejection> {
    let UndeleteTopic { id: former_id, ref name, ref configs, new_id } = *command;
    let id = new_id.unwrap_or(former_id);
    let is_repeated = image.present_topic_id(former_id) == id
        && image.undeleted_epoch(id).is_some()
        && image.topic(id).is_some_and(|topic| *topic.name == **name);
    if is_repeated {
        return Ok(Outcome::Done);
    }
    let deleted = in_grace(image, former_id)?;
    new_id.map_or(Ok(()), |id| topics::check_id_is_free(image, id))?;
    check_topic_name(name)?;
    topics::check_name_is_free(image, name)?;
    if is_internal(name) {
        return Err(Rejection::Precondition { reason: format!("`{name}` is the name of an internal topic") });
    }
    configs.iter().try_for_each(|(name, value)| check_config(name, Some(value)))?;
    image.check_partition_capacity(name, deleted.partitions.len())?;
    let leaders = leaders(image, &deleted.partitions)?;

    image.recovery.deleted.remove(&former_id);
    let mut topic = Topic { id, name: name.as_str().into(), link: None, ..Topic::clone(&deleted.topic) };
    topic.configs.extend(configs.iter().cloned());
    let leader_epoch = deleted.partitions.iter().map(|it| it.leader_epoch).max().unwrap_or_default().next();
    let leader_epoch = leader_epoch.max(image.restored().map(|it| it.leader_epoch).unwrap_or_default());
    serve(image, topic, &deleted.partitions, leaders, leader_epoch);
    if id != former_id {
        image.recovery.renames.insert(former_id, id, leader_epoch);
        erasure::note_renamed(image, former_id, id);
    }
    Ok(Outcome::Done)
}

/// Lists a topic whose streams exist already, and gives its partitions their leaders.
pub(super) fn serve(
    image: &mut Image,
    topic: Topic,
    partitions: &[Partition],
    leaders: Vec<NodeId>,
    leader_epoch: LeaderEpoch,
) {
    let id = topic.id;
    assign_streams(image, partitions, id, false);
    topics::list(image, topic);
    for ((index, partition), leader) in (0..).zip(partitions).zip(leaders) {
        let partition = Partition { leader: Some(leader), leader_epoch, moving: None, ..*partition };
        image.streams.follow_leader(&partition);
        image.partitions.insert((id, index), partition);
        image.led.entry(leader).or_default().insert((id, index));
    }
    image.recovery.undeleted.insert(id, leader_epoch);
    image.changed.topics = image.applied;
}

/// A partition returns to its former leader as long as that broker's WAL may have some of its records.
fn leaders(image: &Image, partitions: &[Partition]) -> Result<Vec<NodeId>, Rejection> {
    let may_have_records = |node: &NodeId| image.is_live(*node) || image.segments_of(*node).next().is_some();
    let others: Vec<&Broker> = image.brokers().filter(|broker| broker.accepts_partitions()).collect();
    let mut others = others.iter().map(|broker| broker.node).cycle();
    let leader = |partition: &Partition| partition.leader.filter(may_have_records).or_else(|| others.next());
    partitions.iter().map(leader).collect::<Option<_>>().ok_or_else(|| Rejection::Precondition {
        reason: "no broker is in service to lead the topic's partitions".to_owned(),
    })
}

fn in_grace(image: &Image, id: TopicId) -> Result<Arc<DeletedTopic>, Rejection> {
    image.recovery.deleted.get(&id).cloned().ok_or_else(|| not_in_grace(id))
}

fn not_in_grace(id: TopicId) -> Rejection {
    Rejection::Precondition {
        reason: format!("topic id {id} is not that of a deleted topic in its grace period"),
    }
}

fn assign_streams(image: &mut Image, partitions: &[Partition], topic: TopicId, deleted: bool) {
    for stream in partitions.iter().flat_map(|partition| [partition.data, partition.meta]) {
        let mut entry = image.streams.get_mut(stream).expect("a partition has its streams");
        let stream = entry.stream();
        (stream.topic, stream.deleted) = (topic, deleted);
    }
}
