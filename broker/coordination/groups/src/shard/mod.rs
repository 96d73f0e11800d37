//! The pure state of one partition of `__consumer_offsets`: its groups and their offsets.

mod checkpoint;
mod classic;
mod commits;
mod consumer;
mod expiry;
mod membership;
mod progress;
mod restored;
mod share;
mod steps;
mod streams;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use aquifer_coordinator::{Event, LogRecord, Now, Refusal, Replayed, ReplyId, SchemaError, Shard, Slice};
use aquifer_image::{DeletedTopic, Image, Level, TopicChange};
use aquifer_record::EndMarker;
use aquifer_types::LogIndex;
use bytes::Bytes;

use self::{
    membership::{Group, Membership},
    steps::not_found,
};
use crate::{
    GroupConfig, GroupError, GroupKind,
    event::{After, Effect, Query, Request, Response, View, WriteReply},
    group::{GroupState, StepContext},
    offsets::offset_tombstone,
    schema::{GroupMetadataValue, Key, OffsetCommitValue},
    share::ShareGroup,
};

/// All groups of one partition.
#[derive(Debug)]
pub(crate) struct GroupShard {
    config: Arc<GroupConfig>,
    groups: BTreeMap<String, Group>,
    /// Groups with offsets of open transactions, by producer id.
    open: BTreeMap<i64, BTreeSet<String>>,
    /// The next deadline of each group, on the monotonic clock.
    wakes: BTreeSet<(i64, String)>,
    /// The time of the next check for expired offsets, on the same clock.
    next_expiry_ms: i64,
    /// The cluster metadata as of the last change to topics, features, configs or ACLs.
    image: Arc<Image>,
    /// The metadata index at or after the last creation or deletion of a topic.
    names_changed: LogIndex,
}

impl Shard for GroupShard {
    type Request = Request;
    type Response = Response;
    type After = After;
    type Query = Query;
    type View = View;

    fn replay(&mut self, record: &LogRecord, now: Now) -> Result<Replayed, SchemaError> {
        match (Key::decode(&record.key)?, &record.value) {
            (Key::OffsetCommit { group, partition }, _) => {
                let value = OffsetCommitValue::of_record(record)?;
                if value.is_some() || self.groups.contains_key(&group) {
                    self.group_or_new(&group, now).offsets.set(partition, value);
                }
            }
            (Key::GroupMetadata { group }, Some(value)) => {
                let decoded = GroupMetadataValue::decode(value)?;
                // Copy the bytes, because a slice would keep the whole read buffer in memory.
                let written = Bytes::copy_from_slice(value);
                let state = GroupState::replay(group.clone(), decoded, written, now);
                self.group_or_new(&group, now).membership = Membership::Classic(Box::new(state));
            }
            (Key::GroupMetadata { group }, None) => {
                if let Some(entry) = self.groups.get_mut(&group) {
                    entry.membership = Membership::vacant(&group, now);
                    if entry.is_unused() {
                        self.groups.remove(&group);
                    }
                }
            }
            (Key::Other { .. }, _) => return self.replay_stored(record, now),
        }
        Ok(Replayed::Known)
    }

    fn replay_open(
        &mut self,
        producer_id: i64,
        record: &LogRecord,
        now: Now,
    ) -> Result<Replayed, SchemaError> {
        let Key::OffsetCommit { group, partition } = Key::decode(&record.key)? else {
            return Ok(Replayed::Unknown);
        };
        let Some(value) = OffsetCommitValue::of_record(record)? else { return Ok(Replayed::Unknown) };
        self.keep_open(&group, producer_id, vec![(partition, value)], now);
        Ok(Replayed::Known)
    }

    fn replay_end(&mut self, producer_id: i64, commit: bool, now: Now) {
        self.end_transaction(producer_id, commit, now.durable, now);
    }

    fn replay_recovery(&mut self, now: Now) {
        self.groups.values_mut().for_each(|group| group.forget_members(now));
    }

    fn loaded(&mut self, topics: &Arc<Image>, now: Now) -> Vec<Effect> {
        (self.image, self.names_changed) = (Arc::clone(topics), topics.changed().topics);
        self.next_expiry_ms = now.timer_ms.saturating_add(self.config.offsets_retention_check_interval_ms);
        let mut effects = self.relocate_offsets(None);
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for group_id in ids {
            effects.extend(self.load_stored(&group_id, now));
            self.cx(&group_id, now, &mut effects, GroupState::loaded);
        }
        effects
    }

    fn topics_changed(&mut self, before: &Arc<Image>, topics: &Arc<Image>, _now: Now) -> Vec<Effect> {
        self.image = Arc::clone(topics);
        let ids = |deleted: &DeletedTopic| deleted.topic.id;
        let mut must_relocate = before.changed().topics != topics.changed().topics
            && !before.deleted_topics().map(ids).eq(topics.deleted_topics().map(ids));
        for change in topics.topic_changes(before) {
            match change {
                TopicChange::Added(_) => {}
                TopicChange::Updated { old, new } if old.name == new.name => continue,
                // A topic changes its name if it is deleted and undeleted between the two images.
                TopicChange::Removed(_) | TopicChange::Updated { .. } => must_relocate = true,
            }
            self.names_changed = topics.changed().topics;
        }
        if must_relocate { self.relocate_offsets(Some(before)) } else { Vec::new() }
    }

    fn apply(&mut self, event: Event<Request>, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Event { request, reply, uuid } = event;
        let response = match request {
            Request::Join(request) => return self.join(request, reply, uuid, now),
            Request::Sync(request) => return self.sync(request, reply, now),
            Request::Heartbeat(request) => return self.heartbeat(&request, reply, now),
            Request::Leave(request) => return self.leave(request, reply, now),
            Request::LeaveHeartbeat(request) => return self.leave_by_heartbeat(&request, reply, now),
            Request::ConsumerHeartbeat(request) => {
                return self.consumer_heartbeat(*request, reply, uuid, now);
            }
            Request::RegexResolved { group_id, resolution } => {
                return self.regex_resolved(&group_id, resolution, reply, now);
            }
            Request::Commit(request) => self.commit(request, reply, now, &mut effects),
            Request::Import(request, expected) => self.import(request, &expected, reply, now, &mut effects),
            Request::EndTransaction { marker, transaction_version } => {
                let before = self.overtaken(&marker, now);
                let EndMarker { producer_id, commit, .. } = marker;
                let after = After::TransactionEnded { producer_id, commit, reply };
                effects.push(Effect::End { marker, transaction_version, before, after });
                None
            }
            Request::FetchOffsets(request) => {
                let checked = self.check_fetch(&request);
                Some(Response::FetchOffsets(checked.map(|()| self.fetch_offsets(request, i64::MAX))))
            }
            Request::DeleteOffsets(request) => self.delete_offsets(request, reply, &mut effects),
            Request::StreamsHeartbeat(request) => return self.streams_heartbeat(*request, reply, now),
            Request::StreamsTopicsCreated { group_id, failure } => {
                Some(self.streams_topics_created(&group_id, failure))
            }
            Request::Delete(group_id) => self.delete(&group_id, reply, &mut effects),
            Request::ShareHeartbeat(request) => return self.share_heartbeat(*request, reply, uuid, now),
            Request::Share { group_id, action } => {
                return self.share_action(&group_id, action, reply, uuid, now);
            }
        };
        if let Some(response) = response {
            effects.push(Effect::Reply { to: reply, response });
        }
        effects
    }

    fn run_query(&self, query: Query, now: Now) -> View {
        let is_hidden = |group_id: &str| self.groups.get(group_id).is_some_and(Group::is_hidden);
        match query {
            Query::Describe(id) if is_hidden(&id) => View::Describe(Err(GroupError::GroupIdNotFound)),
            Query::DescribeConsumer(id) if is_hidden(&id) => {
                View::Failed(not_found(&id, GroupKind::Consumer, None))
            }
            Query::DescribeStreams(id) if is_hidden(&id) => {
                View::Failed(not_found(&id, GroupKind::Streams, None))
            }
            Query::Describe(group_id) => {
                let state = self.groups.get(&group_id).and_then(Group::classic);
                View::Describe(state.map(GroupState::describe).ok_or(GroupError::GroupIdNotFound))
            }
            Query::DescribeConsumer(group_id) => self.describe_consumer_group(&group_id),
            Query::DescribeStreams(group_id) => self.describe_streams(&group_id),
            Query::List => {
                let visible = self.groups.iter().filter(|(_, group)| !group.is_hidden());
                View::List(visible.map(|(id, group)| group.listed(id)).collect())
            }
            Query::Offsets(request) => match self.check_fetch(&request) {
                Ok(()) => View::Offsets(self.query_offsets(request, now.durable)),
                Err(error) => View::Failed(error.into()),
            },
            Query::Progress(most) => View::Progress(self.progress(most)),
            Query::Rebalances(group_id) => match self.groups.get(&group_id) {
                Some(group) => View::Rebalances(group.rebalances.clone()),
                None => View::Failed(GroupError::GroupIdNotFound.into()),
            },
            Query::DescribeShare(group_id) => self.describe_share_group(&group_id),
            Query::SharePartitions(group_id) => self.share_partitions(group_id.as_deref()),
        }
    }

    /// Commits are frequent and independent of each other.
    fn shares_batch(request: &Request) -> bool {
        matches!(request, Request::Commit(request) if request.transaction.is_none())
    }

    fn written(&mut self, after: After, taken: Result<i64, Refusal>, now: Now) -> Vec<Effect> {
        let (end_offset, refusal) = (taken.unwrap_or(0), taken.err());
        let taken = refusal.map_or(Ok(()), |refusal| Err(GroupError::from(refusal)));
        let mut effects = Vec::new();
        match after {
            After::Generation { group_id, value } => {
                self.cx(&group_id, now, &mut effects, |state, cx| {
                    state.ended_written(value, taken, cx);
                });
            }
            After::Assignment { group_id, generation_id, assignment, value } => {
                self.cx(&group_id, now, &mut effects, |state, cx| {
                    state.assignment_written(generation_id, &assignment, value, taken, cx);
                });
            }
            After::StaticMember(replaced) => {
                let group_id = replaced.group_id.clone();
                self.cx(&group_id, now, &mut effects, |state, cx| {
                    state.static_member_written(*replaced, taken, cx);
                });
            }
            After::Offsets { group_id, changes, reply } => {
                if taken.is_ok() {
                    let offsets = &mut self.group_or_new(&group_id, now).offsets;
                    offsets.settle(now.durable);
                    for (partition, value) in changes {
                        offsets.change(partition, value, end_offset);
                    }
                }
                if let Some(write_reply) = reply {
                    let WriteReply { to, accepted, refused } = *write_reply;
                    effects
                        .push(Effect::Reply { to, response: if taken.is_ok() { accepted } else { refused } });
                }
            }
            After::OpenOffsets { group_id, producer_id, offsets, reply: to, accepted } => {
                let response = match taken {
                    Ok(()) => {
                        self.keep_open(&group_id, producer_id, offsets, now);
                        accepted
                    }
                    Err(error) => Response::Commit(Err(error)),
                };
                effects.push(Effect::Reply { to, response });
            }
            After::TransactionEnded { producer_id, commit, reply: to } => {
                if refusal.is_none() {
                    let must_relocate = self.has_misplaced_offsets(producer_id);
                    self.end_transaction(producer_id, commit, end_offset, now);
                    if must_relocate {
                        effects = self.relocate_offsets(Some(&self.image));
                    }
                }
                let response = Response::EndTransaction(refusal.map_or(Ok(()), Err));
                effects.push(Effect::Reply { to, response });
            }
            After::Step { group_id, records, then } => {
                return self.step_written(&group_id, records, then, taken, now);
            }
            After::Deleted { group_id, reply } => {
                if taken.is_ok() {
                    self.forget(&group_id);
                }
                if let Some(to) = reply {
                    effects.push(Effect::Reply { to, response: Response::Delete(taken) });
                }
            }
        }
        effects
    }

    fn next_ms(&self) -> Option<i64> {
        let group = self.wakes.first().map_or(i64::MAX, |(at_ms, _)| *at_ms);
        Some(group.min(self.next_expiry_ms)).filter(|at_ms| *at_ms != i64::MAX)
    }

    fn tick(&mut self, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        if now.timer_ms >= self.next_expiry_ms {
            let interval_ms = self.config.offsets_retention_check_interval_ms.max(1);
            self.next_expiry_ms = now.timer_ms.saturating_add(interval_ms);
            for group in self.groups.values_mut() {
                // A group otherwise discards replaced values only at its next commit, which may never come.
                group.offsets.settle(now.durable);
                group.has_lapsed = group.has_only_retained_offsets();
            }
            // This repeats moves that the log has rejected. Expiry waits for them, because both would write the same keys.
            effects = self.relocate_offsets(Some(&self.image));
            if effects.is_empty() {
                effects = self.expire(now);
            }
        }
        while effects.is_empty() {
            let Some((at_ms, group_id)) = self.wakes.first().cloned() else { break };
            if at_ms > now.timer_ms {
                break;
            }
            if self.cx(&group_id, now, &mut effects, GroupState::tick).is_none() {
                effects = self.background_step(&group_id, now, |group, step| {
                    if let Some(group) = group.membership.epochs_mut() {
                        group.tick(step);
                    }
                });
            }
        }
        effects
    }

    fn live_bytes(&self) -> usize {
        checkpoint::live_bytes(&self.groups)
    }

    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice {
        checkpoint::slice(&self.groups, after, max_bytes, self.image.level())
    }
}

impl GroupShard {
    pub(crate) fn new(config: Arc<GroupConfig>) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            open: BTreeMap::new(),
            wakes: BTreeSet::new(),
            next_expiry_ms: i64::MAX,
            image: Arc::default(),
            names_changed: LogIndex::default(),
        }
    }

    fn delete(&mut self, group_id: &str, reply: ReplyId, effects: &mut Vec<Effect>) -> Option<Response> {
        let Some(group) = self.groups.get(group_id) else {
            return Some(Response::Delete(Err(GroupError::GroupIdNotFound)));
        };
        if !group.is_empty() {
            return Some(Response::Delete(Err(GroupError::NonEmptyGroup)));
        }
        if group.share().is_some_and(ShareGroup::has_state) {
            return Some(Response::HasShareState);
        }
        let partitions = group.offsets.partitions().into_iter();
        let mut records: Vec<_> =
            partitions.map(|partition| offset_tombstone(group_id, &partition)).collect();
        records.extend(group.tombstones(group_id));
        let after = After::Deleted { group_id: group_id.to_owned(), reply: Some(reply) };
        effects.push(Effect::Write { records, after });
        None
    }

    /// Runs one transition of a classic group. Returns `None` if there is no such group.
    fn cx<T>(
        &mut self,
        group_id: &str,
        now: Now,
        effects: &mut Vec<Effect>,
        transition: impl FnOnce(&mut GroupState, &mut StepContext<'_>) -> T,
    ) -> Option<T> {
        let Group { membership, rebalances, .. } = self.groups.get_mut(group_id)?;
        let Membership::Classic(state) = membership else { return None };
        let knows_ended = self.image.level() >= Level::TRANSACTIONS;
        let result = transition(
            state,
            &mut StepContext { config: &self.config, now, knows_ended, effects, rebalances },
        );
        rebalances.observe(|| state.phase(), now.wall_ms);
        self.schedule(group_id);
        Some(result)
    }

    /// Updates the wake-up time of a group.
    fn schedule(&mut self, group_id: &str) {
        let Some(group) = self.groups.get_mut(group_id) else { return };
        let wake_ms = group.next_ms();
        if wake_ms != group.wake_ms {
            if let Some(before) = group.wake_ms {
                self.wakes.remove(&(before, group_id.to_owned()));
            }
            if let Some(at_ms) = wake_ms {
                self.wakes.insert((at_ms, group_id.to_owned()));
            }
            group.wake_ms = wake_ms;
        }
    }

    fn group_or_new(&mut self, group_id: &str, now: Now) -> &mut Group {
        self.groups.entry(group_id.to_owned()).or_insert_with(|| Group::new(group_id, now))
    }

    fn forget(&mut self, group_id: &str) {
        if let Some(group) = self.groups.remove(group_id)
            && let Some(at_ms) = group.wake_ms
        {
            self.wakes.remove(&(at_ms, group_id.to_owned()));
        }
    }
}

#[cfg(test)]
pub(crate) mod scene;
#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod topics;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod undelete;
