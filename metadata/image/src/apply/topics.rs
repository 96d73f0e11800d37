//! Topics and partitions.

use std::sync::Arc;

use aquifer_types::{LeaderEpoch, NodeId, StreamId, TopicId};

use super::check_count;
use super::manifests::note_releasable;
use super::objects::release_all;
use super::registry::check_config;
use crate::command::{CreatePartitions, CreateTopic, DeleteTopic, Outcome};
use crate::entities::{Partition, Shares, Stream, StreamKind, Topic};
use crate::features::Level;
use crate::image::Image;
use crate::limits::{MAX_CONFIGS_PER_RESOURCE, MAX_PARTITIONS_PER_CLUSTER, MAX_PARTITIONS_PER_TOPIC};
use crate::names::{INTERNAL_TOPICS, canonical, check_topic_name};
use crate::rejection::Rejection;

pub(super) fn create(image: &mut Image, command: &CreateTopic) -> Result<Outcome, Rejection> {
    let (name, id) = (&command.name, command.id);
    check_topic_name(name)?;
    if image.topic_by_name(name).is_some_and(|existing| existing.id == id) {
        return Ok(Outcome::TopicCreated { id });
    }
    check_name_is_free(image, name)?;
    check_id_is_free(image, id)?;
    if command.replication_factor < 1 {
        let given = command.replication_factor;
        return Err(Rejection::InvalidReplicationFactor { topic: name.clone(), given });
    }
    check_partition_count(name, command.leaders.len())?;
    image.check_partition_capacity(name, command.leaders.len())?;
    check_leaders(image, &command.leaders)?;
    check_count("configs of a topic", command.configs.len(), 0, MAX_CONFIGS_PER_RESOURCE)?;
    for (name, value) in &command.configs {
        check_config(name, Some(value))?;
    }

    let topic = Topic {
        id,
        name: name.as_str().into(),
        partition_count: 0,
        replication_factor: command.replication_factor,
        configs: command.configs.iter().cloned().collect(),
        link: None,
        failover_offsets: Vec::new(),
    };
    list(image, topic);
    add_partitions(image, id, &command.leaders);
    Ok(Outcome::TopicCreated { id })
}

pub(super) fn check_id_is_free(image: &Image, id: TopicId) -> Result<(), Rejection> {
    match image.topic_with_any_id(id) {
        Some(existing) => Err(Rejection::TopicIdExists { id, name: existing.name.to_string() }),
        None => Ok(()),
    }
}

pub(super) fn check_name_is_free(image: &Image, name: &str) -> Result<(), Rejection> {
    if let Some(existing) = image.topic_by_name(name) {
        return Err(Rejection::TopicExists { name: name.to_owned(), id: existing.id });
    }
    if image.unfinished_copies().any(|copy| canonical(&copy.topic.name) == canonical(name)) {
        return Err(Rejection::TopicBeingRestored { name: name.to_owned() });
    }
    match image.canonical_names.get(&canonical(name)) {
        Some(existing) => {
            let existing = image.topics[existing].name.to_string();
            Err(Rejection::TopicNameCollides { name: name.to_owned(), existing })
        }
        None => Ok(()),
    }
}

/// Adds a topic whose name is free, without its partitions.
pub(super) fn list(image: &mut Image, topic: Topic) {
    image.topic_names.insert(Arc::clone(&topic.name), topic.id);
    image.canonical_names.insert(canonical(&topic.name), topic.id);
    image.topics.insert(topic.id, Arc::new(topic));
}

pub(super) fn create_partitions(image: &mut Image, command: &CreatePartitions) -> Result<Outcome, Rejection> {
    let Some(topic) = image.topic(command.id) else {
        return Err(Rejection::UnknownTopicId { id: command.id });
    };
    super::links::check_not_following(topic)?;
    let (present, added) = (topic.partition_count, command.leaders.len());
    let invalid = |reason| Rejection::InvalidPartitions { topic: topic.name.to_string(), reason };
    if command.total <= present {
        let total = command.total;
        return Err(invalid(format!(
            "the topic has {present} partitions, and the count cannot be changed to {total}"
        )));
    }
    if usize::try_from(command.total - present) != Ok(added) {
        let total = command.total;
        let reason =
            format!("{added} leaders were specified for an increase from {present} to {total} partitions");
        return Err(invalid(reason));
    }
    check_partition_count(&topic.name, added.saturating_add(usize::try_from(present).unwrap_or(usize::MAX)))?;
    image.check_partition_capacity(&topic.name, added)?;
    check_leaders(image, &command.leaders)?;
    add_partitions(image, command.id, &command.leaders);
    raise_to_first_epoch(image, command.id);
    Ok(Outcome::Done)
}

/// Gives the new partitions of a linked topic its first leader epoch.
pub(super) fn raise_to_first_epoch(image: &mut Image, id: TopicId) {
    let Some(first) = image.topic(id).and_then(|topic| Some(topic.link.as_ref()?.first_epoch)) else {
        return;
    };
    let new = image.partitions_of(id).rev().take_while(|(_, partition)| partition.leader_epoch < first);
    for index in new.map(|(index, _)| index).collect::<Vec<_>>() {
        image.partitions.get_mut(&(id, index)).expect("just listed").leader_epoch = first;
    }
}

fn check_partition_count(topic: &str, count: usize) -> Result<(), Rejection> {
    if (1..=MAX_PARTITIONS_PER_TOPIC).contains(&count) {
        return Ok(());
    }
    let reason = format!(
        "{count} partitions were requested, but the count must be between 1 and {MAX_PARTITIONS_PER_TOPIC}"
    );
    Err(Rejection::InvalidPartitions { topic: topic.to_owned(), reason })
}

impl Image {
    /// Checks that the cluster can have `added` more partitions of `topic`. Internal topics are exempt, so that groups and transactions
    /// can start in a full cluster.
    ///
    /// # Errors
    /// [`Rejection::InvalidPartitions`] beyond [`MAX_PARTITIONS_PER_CLUSTER`].
    pub fn check_partition_capacity(&self, topic: &str, added: usize) -> Result<(), Rejection> {
        let present = self.partition_count();
        let fits = present.saturating_add(added) <= MAX_PARTITIONS_PER_CLUSTER;
        if fits || self.level() < Level::SCALE || INTERNAL_TOPICS.contains(&topic) {
            return Ok(());
        }
        let reason = format!(
            "the cluster has {present} partitions, and {added} more would exceed its limit of \
             {MAX_PARTITIONS_PER_CLUSTER}; request fewer partitions, or delete unused topics"
        );
        Err(Rejection::InvalidPartitions { topic: topic.to_owned(), reason })
    }
}

pub(super) fn check_leaders(image: &Image, leaders: &[NodeId]) -> Result<(), Rejection> {
    match leaders.iter().find(|leader| image.broker(**leader).is_none()) {
        Some(&node) => Err(Rejection::UnknownBroker { node }),
        None => Ok(()),
    }
}

/// Appends one partition per leader, with its two streams.
fn add_partitions(image: &mut Image, id: TopicId, leaders: &[NodeId]) {
    let topic = Arc::make_mut(image.topics.get_mut(&id).expect("the caller looked it up or inserted it"));
    let first = topic.partition_count;
    topic.partition_count += i32::try_from(leaders.len()).expect("at most MAX_PARTITIONS_PER_TOPIC");
    for (index, &leader) in (first..).zip(leaders) {
        let mut stream = |kind| {
            let stream = StreamId(image.next_stream);
            image.next_stream += 1;
            image.streams.insert(Stream::new(stream, kind, id, index), Some(leader));
            stream
        };
        let (data, meta) = (stream(StreamKind::Data), stream(StreamKind::Meta));
        let (leader_epoch, moving) = (LeaderEpoch(0), None);
        let partition = Partition { data, meta, leader: Some(leader), leader_epoch, moving };
        image.partitions.insert((id, index), partition);
        image.led.entry(leader).or_default().insert((id, index));
    }
    image.changed.topics = image.applied;
}

pub(super) fn delete(image: &mut Image, command: &DeleteTopic) -> Result<Outcome, Rejection> {
    let (_, partitions) = unlist(image, command.id)?;
    image.recovery.renames.remove(command.id);
    remove_streams(image, &partitions, command.now_ms);
    Ok(Outcome::Done)
}

/// Removes a topic and its partitions, and returns them. Their streams remain.
pub(super) fn unlist(image: &mut Image, id: TopicId) -> Result<(Arc<Topic>, Vec<Partition>), Rejection> {
    image.topic(id).map_or(Ok(()), super::links::check_not_fenced)?;
    let topic = image.topics.remove(&id).ok_or(Rejection::UnknownTopicId { id })?;
    image.recovery.undeleted.remove(&id);
    let mut partitions = Vec::new();
    image.topic_names.remove(&topic.name);
    image.canonical_names.remove(&canonical(&topic.name));
    for index in 0..topic.partition_count {
        let key = (topic.id, index);
        let partition = image.partitions.remove(&key).expect("a topic has all partitions below its count");
        image.assigned.remove(&key);
        image.reassignments.remove(&key);
        image.moving.remove(&key);
        if let Some(leader) = partition.leader {
            let led = image.led.get_mut(&leader).expect("the led index knows each leader");
            led.remove(&key);
            if led.is_empty() {
                image.led.remove(&leader);
            }
        }
        partitions.push(partition);
    }
    image.changed.topics = image.applied;
    Ok((topic, partitions))
}

/// Removes streams and releases their listed ranges. Their sealed ranges are left for a broker to release.
pub(super) fn remove_streams(image: &mut Image, partitions: &[Partition], now_ms: i64) {
    super::erasure::note_purged(image, partitions, now_ms);
    let mut released = Shares::default();
    for stream in partitions.iter().flat_map(|partition| [partition.data, partition.meta]) {
        image.ranges(stream, 0).for_each(|range| released.add(&range));
        image.streams.remove(stream);
        note_releasable(image, stream);
    }
    release_all(image, released, now_ms);
}

impl Stream {
    pub(crate) fn new(id: StreamId, kind: StreamKind, topic: TopicId, partition: i32) -> Self {
        Self {
            id,
            kind,
            topic,
            partition,
            start: 0,
            end: 0,
            bytes: 0,
            records: 0,
            ranges: 0,
            compacted: 0,
            replay_from: None,
            deleted: false,
        }
    }
}
