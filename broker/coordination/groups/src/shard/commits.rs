//! Committing, fetching and deleting offsets.

use std::collections::BTreeMap;

use aquifer_coordinator::{LogRecord, Now, ReplyId};
use aquifer_record::EndMarker;

use super::{Group, GroupShard};
use crate::{
    CommitRequest, CommitResult, DeleteOffsetsRequest, FetchOffsetsRequest, FetchedOffset, GroupError,
    TopicPartition,
    epochs::{EpochKind, last_lost_epoch},
    event::{After, Effect, Response, WriteReply},
    offsets::{fetched, offset_record, offset_tombstone},
    retained::{self, retained_id, retained_key},
    schema::OffsetCommitValue,
};

/// Kafka's strings have 16-bit lengths, so no metadata can be longer, whatever `offset.metadata.max.bytes` says.
const METADATA_LIMIT_BYTES: usize = i16::MAX as usize;

impl GroupShard {
    /// Handles OffsetCommit. Returns `None` if the response is sent after the write.
    pub(super) fn commit(
        &mut self,
        request: CommitRequest,
        reply: ReplyId,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<Response> {
        if let Err(error) = self.accept_commit(&request, now, effects) {
            return Some(Response::Commit(Err(error)));
        }
        self.write_offsets(request, reply, now, effects)
    }

    /// See [`Groups::import_offsets`](crate::Groups::import_offsets).
    pub(super) fn import(
        &self,
        mut request: CommitRequest,
        expected: &BTreeMap<TopicPartition, i64>,
        reply: ReplyId,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<Response> {
        if let Some(group) = self.groups.get(&request.group_id) {
            if group.share().is_some() {
                return Some(Response::Commit(Err(GroupError::GroupIdNotFound)));
            }
            request.offsets.retain(|(partition, _)| {
                let present =
                    group.offsets.get(partition).map(|it| &it.offset).filter(|offset| **offset >= 0);
                present == expected.get(partition) && !group.offsets.is_open(partition)
            });
        }
        self.write_offsets(request, reply, now, effects)
    }

    fn write_offsets(
        &self,
        request: CommitRequest,
        reply: ReplyId,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<Response> {
        let expire_timestamp_ms =
            request.retention_ms.map(|retention_ms| now.wall_ms.saturating_add(retention_ms));
        let known = self.groups.get(&request.group_id).map(|group| &group.offsets);
        let producer_id = request.transaction.map(|producer| producer.id);
        let mut committed = Vec::new();
        let mut results = Vec::with_capacity(request.offsets.len());
        for (partition, given) in request.offsets {
            let metadata = given.metadata.unwrap_or_default();
            let result = if self.is_too_large(&metadata) {
                Err(GroupError::OffsetMetadataTooLarge)
            } else {
                // The topic can have been deleted since the request was checked, and its name reused.
                let has_lost_name = self.image.deleted_topic(given.topic_id).is_some()
                    || self.image.present_topic_id(given.topic_id) != given.topic_id;
                let key = if has_lost_name && producer_id.is_none() {
                    retained_key(given.topic_id, partition.partition)
                } else {
                    partition.clone()
                };
                let earliest_ms = known.map_or(i64::MIN, |known| known.earliest_ms(&key, producer_id));
                let value = OffsetCommitValue {
                    topic_id: Some(given.topic_id),
                    offset: given.offset,
                    leader_epoch: given.leader_epoch,
                    metadata,
                    commit_timestamp_ms: now.wall_ms.max(earliest_ms),
                    expire_timestamp_ms,
                };
                committed.push((key, value));
                Ok(())
            };
            results.push(CommitResult { partition, result });
        }
        let accepted = Response::Commit(Ok(results));
        if committed.is_empty() {
            return Some(accepted);
        }
        let (group_id, level) = (request.group_id, self.image.level());
        let record = |(partition, value): &(TopicPartition, _)| {
            offset_record(&group_id, partition, Some(value), level)
        };
        let records = committed.iter().map(record).collect();
        if let Some(producer) = request.transaction {
            let (producer_id, offsets) = (producer.id, committed);
            let after = After::OpenOffsets { group_id, producer_id, offsets, reply, accepted };
            effects.push(Effect::WriteOpen { producer, records, after });
            return None;
        }
        let changes = committed.into_iter().map(|(partition, value)| (partition, Some(value))).collect();
        let refused = Response::Commit(Err(GroupError::CoordinatorNotAvailable));
        let reply = Some(Box::new(WriteReply { to: reply, accepted, refused }));
        effects.push(Effect::Write { records, after: After::Offsets { group_id, changes, reply } });
        None
    }

    /// Records that offsets of an open transaction have been appended.
    pub(super) fn keep_open(
        &mut self,
        group_id: &str,
        producer_id: i64,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        now: Now,
    ) {
        self.open.entry(producer_id).or_default().insert(group_id.to_owned());
        let group = self.group_or_new(group_id, now);
        for (partition, value) in offsets {
            group.offsets.keep_open(producer_id, partition, value, now);
        }
    }

    /// The offsets of a transaction that must be rewritten before it commits, so that each partition's newest
    /// record has its newest offset.
    pub(super) fn overtaken(&self, marker: &EndMarker, now: Now) -> Vec<LogRecord> {
        let groups = self.open.get(&marker.producer_id).filter(|_| marker.commit).into_iter().flatten();
        let groups = groups.filter_map(|group_id| Some((group_id, self.groups.get(group_id)?)));
        let records = groups.flat_map(|(group_id, group)| {
            let overtaken = group.offsets.overtaken(marker.producer_id, now);
            overtaken.map(move |(partition, value)| {
                offset_record(group_id, partition, Some(value), self.image.level())
            })
        });
        records.collect()
    }

    /// A producer's transaction has ended, at `end` in the log.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool, end: i64, now: Now) {
        for group_id in self.open.remove(&producer_id).unwrap_or_default() {
            let Some(group) = self.groups.get_mut(&group_id) else { continue };
            let offsets = &mut group.offsets;
            offsets.settle(now.durable);
            for (partition, value) in offsets.end_open(producer_id) {
                if commit {
                    offsets.change(partition, Some(value), end);
                }
            }
        }
    }

    fn accept_commit(
        &mut self,
        request: &CommitRequest,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), GroupError> {
        if let Some(group) = self.groups.get(&request.group_id).and_then(|group| group.membership.epochs()) {
            return group.check_commit(request).map_err(|error| match error {
                GroupError::StaleMemberEpoch if !request.understands_group_id_not_found => {
                    GroupError::IllegalGeneration
                }
                other => other,
            });
        }
        let known = self.cx(&request.group_id, now, effects, |state, _| {
            let instance_id = request.instance_id.as_deref();
            state.validate_commit(
                &request.member_id,
                instance_id,
                request.generation_id,
                request.transaction.is_some(),
            )?;
            state.committed_by(&request.member_id, now);
            Ok(())
        });
        match known {
            Some(result) => result,
            // A commit from an administrator, or from a consumer with manual assignment, creates a simple
            // group.
            None if request.generation_id < 0 => Ok(()),
            None if request.understands_group_id_not_found => Err(GroupError::GroupIdNotFound),
            None => Err(GroupError::IllegalGeneration),
        }
    }

    /// Kafka counts UTF-16 units.
    fn is_too_large(&self, metadata: &str) -> bool {
        metadata.len() > METADATA_LIMIT_BYTES
            || metadata.encode_utf16().count() > self.config.offset_metadata_max_bytes
    }

    /// Checks the epoch of a member that identifies itself.
    pub(super) fn check_fetch(&self, request: &FetchOffsetsRequest) -> Result<(), GroupError> {
        let group = self.groups.get(&request.group_id).and_then(|group| group.membership.epochs());
        // An application rewinds to the committed offsets when a restore has aborted its transaction, before its member joins again.
        let lost_epochs = 1..last_lost_epoch(&self.image);
        let member = request.member.as_ref().filter(|member| !lost_epochs.contains(&member.epoch));
        group.zip(member).map_or(Ok(()), |(group, member)| group.check_fetch(member))
    }

    /// An unknown group has no offsets. That is not an error, because every new consumer starts this way.
    pub(super) fn fetch_offsets(&self, request: FetchOffsetsRequest, durable: i64) -> Vec<FetchedOffset> {
        match self.groups.get(&request.group_id) {
            Some(group) => {
                let mut fetched = retained::fetch(&self.image, &group.offsets, request.partitions, durable);
                if request.require_stable && group.offsets.has_open() {
                    fetched.iter_mut().for_each(|it| it.unstable = group.offsets.is_open(&it.partition));
                }
                fetched
            }
            None => request.partitions.into_iter().flatten().map(|it| fetched(None, it)).collect(),
        }
    }

    /// Returns `None` if stable offsets were requested and the group has commits that are not durable yet.
    pub(super) fn query_offsets(
        &self,
        request: FetchOffsetsRequest,
        durable: i64,
    ) -> Option<Vec<FetchedOffset>> {
        let settled = || self.groups.get(&request.group_id).is_none_or(|it| it.offsets.is_settled(durable));
        let stable = !request.require_stable || settled();
        stable.then(|| self.fetch_offsets(request, durable))
    }

    /// Handles OffsetDelete. Returns `None` if the response is sent after the write.
    pub(super) fn delete_offsets(
        &mut self,
        request: DeleteOffsetsRequest,
        reply: ReplyId,
        effects: &mut Vec<Effect>,
    ) -> Option<Response> {
        let has_offsets = |group: &&Group| group.membership.epochs().is_none_or(EpochKind::has_offsets);
        let Some(group) = self.groups.get(&request.group_id).filter(has_offsets) else {
            return Some(Response::DeleteOffsets(Err(GroupError::GroupIdNotFound)));
        };
        if group.classic().is_some_and(|state| !state.is_empty() && !state.is_consumer_group()) {
            return Some(Response::DeleteOffsets(Err(GroupError::NonEmptyGroup)));
        }
        let mut deleted = Vec::new();
        let mut one = |partition: TopicPartition| {
            if group.is_subscribed_to(&partition.topic) {
                return (partition, Err(GroupError::GroupSubscribedToTopic));
            }
            let exists = group.offsets.get(&partition).is_some() || group.offsets.is_open(&partition);
            if exists && retained_id(&partition.topic).is_none() {
                deleted.push(partition.clone());
            }
            (partition, Ok(()))
        };
        let results = request.partitions.into_iter().map(&mut one).collect();
        let accepted = Response::DeleteOffsets(Ok(results));
        if deleted.is_empty() {
            return Some(accepted);
        }
        let refused = Response::DeleteOffsets(Err(GroupError::CoordinatorNotAvailable));
        let write_reply = WriteReply { to: reply, accepted, refused };
        effects.push(forget_offsets(&request.group_id, deleted, Some(Box::new(write_reply))));
        None
    }
}

/// Writes tombstones and forgets the offsets.
pub(super) fn forget_offsets(
    group_id: &str,
    partitions: impl IntoIterator<Item = TopicPartition>,
    reply: Option<Box<WriteReply>>,
) -> Effect {
    let partitions: Vec<_> = partitions.into_iter().collect();
    let records = partitions.iter().map(|partition| offset_tombstone(group_id, partition)).collect();
    let changes = partitions.into_iter().map(|partition| (partition, None)).collect();
    Effect::Write { records, after: After::Offsets { group_id: group_id.to_owned(), changes, reply } }
}
