//! The takeover of a dead broker's WAL.
//!
//! The order is the safety rule. The segments end in one entry, which is checked against the seals of their copies. All their records
//! are committed by that entry or by earlier ones. Partitions get other leaders in that entry or in later ones.

use std::collections::BTreeSet;

use aquifer_types::{NodeId, TopicId};

use super::objects::{self, CommitStatus, NewCommit};
use super::{check_count, check_epoch};
use crate::command::{CommitObject, CommitRecovered, Outcome, RecoveredObject, SegmentEnd, TakeOver};
use crate::entities::{Segment, SegmentState};
use crate::image::Image;
use crate::limits::{MAX_OBJECTS_PER_COMMAND, MAX_PARTITIONS_PER_TOPIC};
use crate::rejection::Rejection;

pub(super) fn take_over(image: &mut Image, command: &TakeOver) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("recovered objects", command.objects.len(), 0, MAX_OBJECTS_PER_COMMAND)?;
    check_count("partitions to move", command.leaders.len(), 0, MAX_PARTITIONS_PER_TOPIC)?;
    let commits: Vec<_> = command.objects.iter().map(|object| commit_of(command, object)).collect();
    if done_before(image, command, &commits)? {
        return Ok(Outcome::Done);
    }
    check_segments(image, command)?;
    check_leaders(image, command)?;
    let checked = check_commits(image, command, &commits)?;

    for (commit, new) in commits.iter().zip(checked) {
        objects::carry_out(image, commit, new);
    }
    // The segments are closed, and all of their records are committed.
    for end in &command.segments {
        image.segments.remove(&end.segment);
    }
    for &(topic, partition, leader) in &command.leaders {
        lead(image, (topic, partition), leader);
    }
    Ok(Outcome::Done)
}

/// Commits one object ahead of the entry that ends the segments.
///
/// The owner serves nothing while a segment is left, so no other record can be acknowledged at the offsets of the object.
pub(super) fn commit_recovered(image: &mut Image, command: &CommitRecovered) -> Result<Outcome, Rejection> {
    let CommitRecovered { node, broker_epoch, owner, ref segments, ref object, now_ms } = *command;
    check_epoch(image, node, broker_epoch)?;
    check_count("segments of recovered records", segments.len(), 1, usize::MAX)?;
    let (segments, objects, leaders) = (segments.clone(), Vec::new(), Vec::new());
    let takeover = TakeOver { node, broker_epoch, owner, segments, objects, leaders, now_ms };
    let commit = commit_of(&takeover, object);
    let status = objects::check_commit(image, &commit, owner);
    if matches!(status, Ok(CommitStatus::Repeated)) {
        return Ok(Outcome::Done);
    }
    // A conflict is reported first, because it explains why the ranges no longer fit.
    check_segments(image, &takeover)?;
    if let CommitStatus::New(new) = status? {
        objects::carry_out(image, &commit, new);
    }
    Ok(Outcome::Done)
}

fn conflict(command: &TakeOver, reason: String) -> Rejection {
    Rejection::TakeOverConflict { owner: command.owner, reason }
}

fn commit_of(command: &TakeOver, recovered: &RecoveredObject) -> CommitObject {
    let RecoveredObject { object, size_bytes, ref ranges } = *recovered;
    let TakeOver { node, broker_epoch, now_ms, .. } = *command;
    CommitObject {
        node,
        broker_epoch,
        object,
        size_bytes,
        now_ms,
        ranges: ranges.clone(),
        index_bytes: 0,
        is_final: false,
    }
}

/// Whether the command is a retry: its segments are gone, and its objects are committed with the same
/// content.
fn done_before(image: &Image, command: &TakeOver, commits: &[CommitObject]) -> Result<bool, Rejection> {
    let gone = command.segments.iter().all(|end| image.segment(end.segment).is_none());
    if !gone || commits.is_empty() {
        return Ok(gone && !command.segments.is_empty());
    }
    for commit in commits {
        if !matches!(objects::check_commit(image, commit, command.owner), Ok(CommitStatus::Repeated)) {
            return Err(conflict(command, "another broker completed the takeover first".to_owned()));
        }
    }
    Ok(true)
}

/// The mirrored segments of the owner's dead processes. Only a takeover can close them.
pub(crate) fn left_by(image: &Image, owner: NodeId) -> impl Iterator<Item = &Segment> {
    let present = image.broker(owner).filter(|broker| broker.fenced.is_none()).map(|broker| broker.epoch);
    image
        .segments_of(owner)
        .filter(move |segment| !segment.members.is_empty() && Some(segment.broker_epoch) != present)
}

/// Checks that the command lists every remaining segment, each with its current seal or its decided end.
fn check_segments(image: &Image, command: &TakeOver) -> Result<(), Rejection> {
    let named: BTreeSet<_> = command.segments.iter().map(|end| end.segment).collect();
    let left: BTreeSet<_> = left_by(image, command.owner).map(|segment| segment.id).collect();
    if named != left || named.len() != command.segments.len() {
        return Err(conflict(
            command,
            format!("the request lists segments {named:?}, but the remaining segments are {left:?}"),
        ));
    }
    for &SegmentEnd { segment: id, sealed_at, end_lsn } in &command.segments {
        let segment = image.segment(id).expect("the sets are equal");
        let fits = match segment.state {
            SegmentState::Open => false,
            SegmentState::Sealing { at } => sealed_at == Some(at),
            SegmentState::Closed { end_lsn: decided } => decided == end_lsn,
        };
        if !fits {
            let state = segment.state;
            return Err(conflict(command, format!("segment {id} is now in state {state:?}")));
        }
        if segment.continues.is_some_and(|(_, base)| end_lsn < base) {
            return Err(conflict(
                command,
                format!("segment {id} cannot end at LSN {end_lsn}, which is before its start"),
            ));
        }
    }
    Ok(())
}

/// Checks that each range continues a stream that the owner leads. No stream may be in two objects, so that
/// their order does not matter.
fn check_commits(
    image: &Image,
    command: &TakeOver,
    commits: &[CommitObject],
) -> Result<Vec<NewCommit>, Rejection> {
    let (mut streams, mut ids, mut checked) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for commit in commits {
        let CommitStatus::New(new) = objects::check_commit(image, commit, command.owner)? else {
            return Err(conflict(command, format!("object {} is already committed", commit.object)));
        };
        checked.push(new);
        let once =
            ids.insert(commit.object) && commit.ranges.iter().all(|range| streams.insert(range.stream));
        if !once {
            return Err(conflict(
                command,
                format!("object {} or one of its streams is listed twice", commit.object),
            ));
        }
    }
    Ok(checked)
}

/// Checks that partitions move only from a fenced owner to live brokers, and each only once.
///
/// An owner that has registered again keeps its partitions, because its new process may already have
/// acknowledged records. The seals cannot detect this, because the two entries need not have a segment in
/// common.
fn check_leaders(image: &Image, command: &TakeOver) -> Result<(), Rejection> {
    let live = image.broker(command.owner).is_some_and(|owner| owner.fenced.is_none());
    if live && !command.leaders.is_empty() {
        return Err(conflict(
            command,
            "the broker has rejoined the cluster and remains the leader".to_owned(),
        ));
    }
    let mut moved = BTreeSet::new();
    for &(topic, partition, leader) in &command.leaders {
        let led = image.partition(topic, partition).and_then(|partition| partition.leader);
        if led != Some(command.owner) || !moved.insert((topic, partition)) {
            return Err(conflict(
                command,
                format!("{topic}-{partition} is led by {led:?}, or is listed twice"),
            ));
        }
        if image.broker(leader).is_none_or(|broker| broker.fenced.is_some()) {
            return Err(conflict(command, format!("broker {leader} cannot lead {topic}-{partition}")));
        }
    }
    // Without mirrors, the tail is only on the owner's disk, so the partitions wait for the owner.
    let local = image.segments_of(command.owner).find(|segment| segment.members.is_empty());
    match local {
        Some(segment) if !command.leaders.is_empty() => Err(conflict(
            command,
            format!("segment {} has no mirrors, so only its owner can close it", segment.id),
        )),
        _ => Ok(()),
    }
}

/// Changes the leader of an existing partition. A pending move is cancelled, because it applied only to the
/// former leader. A reassignment completes once an assigned replica leads.
pub(super) fn lead(image: &mut Image, key: (TopicId, i32), leader: NodeId) {
    let partition = image.partitions.get_mut(&key).expect("it was checked");
    if let Some(old) = partition.leader.replace(leader) {
        let led = image.led.get_mut(&old).expect("the led index knows each leader");
        led.remove(&key);
        if led.is_empty() {
            image.led.remove(&old);
        }
    }
    partition.leader_epoch = partition.leader_epoch.next();
    partition.moving = None;
    image.streams.follow_leader(partition);
    image.moving.remove(&key);
    image.led.entry(leader).or_default().insert(key);
    let is_assigned = image.assigned.get(&key).is_some_and(|assigned| assigned.contains(&leader));
    if is_assigned && image.reassignments.contains_key(&key) {
        image.reassignments.remove(&key);
        super::replication::follow_assignments(image, key.0);
    }
    image.recovery.points.leader_changed(image.level());
    image.changed.topics = image.applied;
}
