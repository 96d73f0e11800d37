//! The steps of the restore of topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex, NodeId, ObjectId, StreamId, TopicId};

use super::objects::{self, CommitStatus};
use super::registry::check_config;
use super::{check_count, check_epoch, deleted, kept, topics};
use crate::names::canonical;
use crate::{
    Commit, CommitObject, Image, KeepReason, MAX_CONFIGS_PER_RESOURCE, MAX_OFFSET, MAX_PARTITIONS_PER_TOPIC,
    MAX_RESTORED_TOPICS, NewCopy, Outcome, Partition, Point, Rejection, RestoreState, RestoreStep,
    RestoreTopics, Share, Stream, StreamKind, StreamRange, Topic, TopicCopy, TopicRestore, check_topic_name,
    is_internal,
};

const MAX_RUNNING: usize = 8;
/// The number of ended restores whose results stay in the image.
const MAX_ENDED: usize = 16;
/// A longer reason is cut off.
const MAX_REASON_CHARS: usize = 1_000;

pub(super) fn step(image: &mut Image, command: &RestoreTopics) -> Result<Outcome, Rejection> {
    let now_ms = command.now_ms;
    match &command.step {
        RestoreStep::Begin { point, topics, accepts_missing } => {
            begin(image, *point, topics, *accepts_missing, now_ms)?;
        }
        RestoreStep::Copied { restore, commit, leader_epoch } => {
            copied(image, *restore, commit, *leader_epoch)?;
        }
        RestoreStep::Stalled { restore, reason } => {
            running(image, *restore)?;
            restore_mut(image, *restore).state = RestoreState::Stalled(shortened(reason));
        }
        RestoreStep::Finish { restore, leaders } => finish(image, *restore, leaders)?,
        RestoreStep::Abort { restore, reason } => {
            let state =
                reason.as_deref().map(shortened).map_or(RestoreState::Cancelled, RestoreState::Failed);
            if !has_ended_as(image, *restore, &state) {
                running(image, *restore)?;
                abort(image, *restore, state, now_ms);
            }
        }
    }
    Ok(Outcome::Done)
}

fn begin(
    image: &mut Image,
    point: LogIndex,
    topics: &[NewCopy],
    accepts_missing: bool,
    now_ms: i64,
) -> Result<(), Rejection> {
    check_count("topics in a restore", topics.len(), 1, MAX_RESTORED_TOPICS)?;
    let mut known = image.topic_restores().flat_map(|(_, restore)| &restore.copies);
    let is_repeated = known.any(|copy| copy.topic.id == topics[0].id);
    drop(known);
    if is_repeated {
        return Ok(());
    }
    if image.running_restores().count() >= MAX_RUNNING {
        return Err(refused(format!(
            "{MAX_RUNNING} restores are running; wait for one of them, or cancel it"
        )));
    }
    let point = usable_point(image, point, topics)?;
    let mut names = BTreeSet::new();
    for topic in topics {
        check_new_topic(image, topic)?;
        if !names.insert(canonical(&topic.name)) {
            return Err(refused(format!("two restored topics cannot have the name `{}`", topic.name)));
        }
    }
    image.check_partition_capacity(&topics[0].name, topics.iter().map(|topic| topic.starts.len()).sum())?;

    if image.restore_point() == Some(point) {
        kept::claim_published(image, kept::new_claim(None, KeepReason::Restore, now_ms, 0));
    }
    let copies = topics.iter().map(|topic| add_copy(image, topic)).collect();
    let (state, leader_epoch) = (RestoreState::Copying, LeaderEpoch(0));
    let restore = TopicRestore { point, began_ms: now_ms, accepts_missing, copies, state, leader_epoch };
    image.recovery.restores.insert(image.applied, Arc::new(restore));
    Ok(())
}

fn usable_point(image: &Image, id: LogIndex, topics: &[NewCopy]) -> Result<Point, Rejection> {
    let published = image.restore_point().filter(|point| point.id == id);
    let kept = image.kept_point(id).filter(|kept| topics.iter().all(|topic| kept.covers(topic.source)));
    published.or(kept.map(|kept| kept.point)).ok_or_else(|| {
        refused(format!("restore point {id} is no longer kept; `aquifer store points` lists the points"))
    })
}

fn check_new_topic(image: &Image, topic: &NewCopy) -> Result<(), Rejection> {
    let name = &topic.name;
    check_topic_name(name)?;
    if is_internal(name) {
        return Err(refused(format!("`{name}` is the name of an internal topic")));
    }
    topics::check_name_is_free(image, name)?;
    topics::check_id_is_free(image, topic.id)?;
    check_count("partitions of a restored topic", topic.starts.len(), 1, MAX_PARTITIONS_PER_TOPIC)?;
    if topic.starts.iter().any(|(data, meta)| *data.max(meta) > MAX_OFFSET) {
        return Err(refused(format!("a partition of `{name}` starts beyond the highest offset")));
    }
    check_count("configs of a topic", topic.configs.len(), 0, MAX_CONFIGS_PER_RESOURCE)?;
    topic.configs.iter().try_for_each(|(name, value)| check_config(name, Some(value)))
}

/// Creates the empty streams of a new topic.
fn add_copy(image: &mut Image, new: &NewCopy) -> TopicCopy {
    let mut partitions = Vec::new();
    for (index, &(data_start, meta_start)) in (0..).zip(&new.starts) {
        let mut add_stream = |kind, start| {
            let id = StreamId(image.next_stream);
            image.next_stream += 1;
            let stream = Stream { start, end: start, deleted: true, ..Stream::new(id, kind, new.id, index) };
            image.streams.insert(stream, None);
            id
        };
        let data = add_stream(StreamKind::Data, data_start);
        let meta = add_stream(StreamKind::Meta, meta_start);
        partitions.push(Partition { data, meta, leader: None, leader_epoch: LeaderEpoch(0), moving: None });
    }
    let topic = Topic {
        id: new.id,
        name: new.name.as_str().into(),
        partition_count: i32::try_from(partitions.len()).expect("at most MAX_PARTITIONS_PER_TOPIC"),
        replication_factor: new.replication_factor,
        configs: new.configs.iter().cloned().collect(),
        link: None,
        failover_offsets: Vec::new(),
    };
    let source_name = new.source_name.as_str().into();
    TopicCopy { source: new.source, source_name, topic: Arc::new(topic), partitions, bytes: new.bytes }
}

fn copied(
    image: &mut Image,
    id: LogIndex,
    command: &CommitObject,
    leader_epoch: LeaderEpoch,
) -> Result<(), Rejection> {
    let CommitObject { node, broker_epoch, object, size_bytes, now_ms, index_bytes, ref ranges, .. } =
        *command;
    check_epoch(image, node, broker_epoch)?;
    let fingerprint = objects::fingerprint_of(command);
    let status = objects::standing(image, object, (node, broker_epoch), fingerprint)?;
    let CommitStatus::New(new) = status else { return Ok(()) };
    let restore = running(image, id)?;
    objects::check_shape(command)?;
    ranges.iter().try_for_each(|range| check_continues(image, &restore, object, range))?;

    let mut live = Share::default();
    image.streams.update(
        ranges,
        |range| range.stream,
        |mut entry, range| objects::add_range(&mut entry, object, range, &mut live),
    );
    let commit =
        Commit { at_ms: now_ms, size_bytes, fingerprint, index_bytes, is_upload: false, is_final: false };
    objects::enter(image, object, new.deadline_ms, commit, live);
    let restore = restore_mut(image, id);
    restore.state = RestoreState::Copying;
    restore.leader_epoch = restore.leader_epoch.max(leader_epoch);
    Ok(())
}

/// Checks that a range continues a stream of an incomplete partition. Two brokers may briefly work on the same restore.
fn check_continues(
    image: &Image,
    restore: &TopicRestore,
    object: ObjectId,
    range: &StreamRange,
) -> Result<(), Rejection> {
    let StreamRange { stream: id, first, end, .. } = *range;
    let is_open = |stream: &&Stream| {
        restore.copies.iter().any(|copy| copy.topic.id == stream.topic)
            && image.partition_of(stream).is_some_and(|partition| !image.is_copied(partition))
    };
    let Some(stream) = image.stream(id).filter(is_open) else {
        let reason = "the stream belongs to no incomplete partition of the restore".to_owned();
        return Err(Rejection::InvalidRange { object, stream: id, reason });
    };
    // A batch is never split, so the first one may begin before the start.
    let contains_start = stream.ranges == 0 && (first..end).contains(&stream.start);
    if first == stream.end || contains_start {
        return Ok(());
    }
    Err(Rejection::NotContinuous { object, stream: id, first, committed_end: stream.end })
}

fn finish(image: &mut Image, id: LogIndex, leaders: &[NodeId]) -> Result<(), Rejection> {
    if has_ended_as(image, id, &RestoreState::Done) {
        return Ok(());
    }
    let restore = running(image, id)?;
    let partitions = || restore.copies.iter().flat_map(|copy| &copy.partitions);
    if !partitions().all(|partition| image.is_copied(partition)) {
        return Err(refused("the copy is not complete"));
    }
    let count = partitions().count();
    check_count("leaders of the restored partitions", leaders.len(), count, count)?;
    topics::check_leaders(image, leaders)?;
    image.check_partition_capacity(&restore.copies[0].topic.name, count)?;

    // Clients may remember a leader epoch of any former topic of the same name.
    let leader_epoch = restore.leader_epoch.max(image.highest_leader_epoch()).next();
    let mut leaders = leaders.iter().copied();
    for copy in &restore.copies {
        let leaders = leaders.by_ref().take(copy.partitions.len()).collect();
        deleted::serve(image, Topic::clone(&copy.topic), &copy.partitions, leaders, leader_epoch);
    }
    end(image, id, RestoreState::Done);
    Ok(())
}

fn abort(image: &mut Image, id: LogIndex, state: RestoreState, now_ms: i64) {
    for copy in &Arc::clone(&image.recovery.restores[&id]).copies {
        topics::remove_streams(image, &copy.partitions, now_ms);
    }
    end(image, id, state);
}

/// Aborts the restores of a topic that gets an erasure deadline. Their objects are copies that the erasure must wait for.
pub(super) fn note_erasure(image: &mut Image, topic: TopicId, now_ms: i64) {
    let source = image.first_topic_id(topic);
    let restores: Vec<_> = image.running_restores().map(|(id, restore)| (id, restore.clone())).collect();
    for (id, restore) in restores {
        let Some(copy) = restore.copies.iter().find(|copy| copy.source == source) else { continue };
        let ranges = copy.partitions.iter().flat_map(|partition| image.ranges(partition.data, 0));
        for object in ranges.map(|range| range.object).collect::<BTreeSet<_>>() {
            image.erasures.stale.insert((object, topic), LogIndex::default());
        }
        let reason = "an original topic was purged or got an erasure deadline, which takes precedence";
        abort(image, id, RestoreState::Failed(reason.to_owned()), now_ms);
    }
}

fn end(image: &mut Image, id: LogIndex, state: RestoreState) {
    let restore = restore_mut(image, id);
    restore.state = state;
    restore.copies.iter_mut().for_each(|copy| copy.partitions = Vec::new());
    let others =
        image.topic_restores().rev().filter(|(other, restore)| *other != id && !restore.is_running());
    for outdated in others.skip(MAX_ENDED - 1).map(|(id, _)| id).collect::<Vec<_>>() {
        image.recovery.restores.remove(&outdated);
    }
}

fn has_ended_as(image: &Image, id: LogIndex, state: &RestoreState) -> bool {
    image.recovery.restores.get(&id).is_some_and(|restore| restore.state == *state)
}

fn running(image: &Image, id: LogIndex) -> Result<Arc<TopicRestore>, Rejection> {
    let restore = image.recovery.restores.get(&id).filter(|restore| restore.is_running());
    restore.cloned().ok_or_else(|| refused("the restore has ended; see `aquifer topic restores`"))
}

fn restore_mut(image: &mut Image, id: LogIndex) -> &mut TopicRestore {
    Arc::make_mut(image.recovery.restores.get_mut(&id).expect("the caller has checked it"))
}

fn shortened(reason: &str) -> String {
    reason.chars().take(MAX_REASON_CHARS).collect()
}

fn refused(reason: impl Into<String>) -> Rejection {
    Rejection::Precondition { reason: reason.into() }
}
