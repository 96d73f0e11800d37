//! The pure state of one partition of `__consumer_offsets`: its groups and their offsets.

mod checkpoint;
mod commits;
mod expiry;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use aquifer_coordinator::{Event, LogRecord, Now, Refusal, Replayed, ReplyId, SchemaError, Shard, Slice};
use aquifer_image::{Image, Level, TopicChange};
use aquifer_record::EndMarker;
use bytes::Bytes;

use crate::{
    GroupConfig, GroupError, GroupPhase, JoinRefused, JoinRequest, LeaveRequest, MemberLeft,
    event::{After, Effect, Query, Request, Response, View, WriteReply},
    group::{GroupState, StepContext, group_key},
    offsets::{Offsets, offset_record},
    schema::{GroupMetadataValue, Key, OffsetCommitValue},
};

/// A group with its offsets.
#[derive(Debug)]
pub(crate) struct Group {
    state: GroupState,
    offsets: Offsets,
    /// Its entry in [`GroupShard::wakes`].
    wake_ms: Option<i64>,
}

/// All groups of one partition.
#[derive(Debug)]
pub(crate) struct GroupShard {
    config: Arc<GroupConfig>,
    groups: BTreeMap<String, Group>,
    /// Groups with offsets of open transactions, by producer id.
    open: BTreeMap<i64, BTreeSet<String>>,
    /// When which group has something due, on the monotonic clock.
    wakes: BTreeSet<(i64, String)>,
    /// When offsets that nobody needs are looked for next, on the same clock.
    next_expiry_ms: i64,
    /// The cluster's level of `aquifer.version`.
    level: Level,
}

impl Shard for GroupShard {
    type Request = Request;
    type Response = Response;
    type After = After;
    type Query = Query;
    type View = View;

    fn replay(&mut self, record: &LogRecord, now: Now) -> Result<Replayed, SchemaError> {
        match (Key::decode(&record.key)?, &record.value) {
            (Key::OffsetCommit { group, partition }, value) => {
                let value = value.as_deref().map(OffsetCommitValue::decode).transpose()?;
                if value.is_some() || self.groups.contains_key(&group) {
                    self.group_or_new(&group, now).offsets.set(partition, value);
                }
            }
            (Key::GroupMetadata { group }, Some(value)) => {
                let decoded = GroupMetadataValue::decode(value)?;
                // A copy: a slice would keep all that was read with it in memory.
                let written = Bytes::copy_from_slice(value);
                self.group_or_new(&group, now).state =
                    GroupState::replay(group.clone(), decoded, written, now);
            }
            (Key::GroupMetadata { group }, None) => {
                if let Some(entry) = self.groups.get_mut(&group) {
                    entry.state = GroupState::new(group.clone(), now);
                    if entry.offsets.is_empty() {
                        self.groups.remove(&group);
                    }
                }
            }
            (Key::Other { .. }, _) => return Ok(Replayed::Unknown),
        }
        Ok(Replayed::Known)
    }

    fn replay_open(
        &mut self,
        producer_id: i64,
        record: &LogRecord,
        now: Now,
    ) -> Result<Replayed, SchemaError> {
        let (Key::OffsetCommit { group, partition }, Some(value)) =
            (Key::decode(&record.key)?, &record.value)
        else {
            return Ok(Replayed::Unknown);
        };
        self.keep_open(&group, producer_id, vec![(partition, OffsetCommitValue::decode(value)?)], now);
        Ok(Replayed::Known)
    }

    fn replay_end(&mut self, producer_id: i64, commit: bool, now: Now) {
        self.end_transaction(producer_id, commit, now.durable, now);
    }

    fn loaded(&mut self, topics: &Arc<Image>, now: Now) -> Vec<Effect> {
        self.level = topics.level();
        self.next_expiry_ms = now.timer_ms.saturating_add(self.config.offsets_retention_check_interval_ms);
        let mut effects = self.forget_topics(|name, id| match topics.topic_by_name(name) {
            Some(topic) => id.is_some_and(|id| id != topic.id),
            None => true,
        });
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for group_id in ids {
            self.cx(&group_id, now, &mut effects, |group, cx| group.state.loaded(cx));
        }
        effects
    }

    fn topics_changed(&mut self, before: &Arc<Image>, topics: &Arc<Image>, _now: Now) -> Vec<Effect> {
        self.level = topics.level();
        let removed = topics.topic_changes(before).filter_map(|change| match change {
            TopicChange::Removed(topic) => Some((&*topic.name, topic.id)),
            TopicChange::Added(_) | TopicChange::Updated { .. } => None,
        });
        let removed: BTreeMap<_, _> = removed.collect();
        if removed.is_empty() {
            return Vec::new();
        }
        // A topic of that name may be there again, with commits of its own.
        self.forget_topics(|name, id| removed.get(name).is_some_and(|gone| id.is_none_or(|id| id == *gone)))
    }

    fn apply(&mut self, event: Event<Request>, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Event { request, reply, uuid } = event;
        let response = match request {
            Request::Join(request) => {
                self.join(request, reply, uuid, now, &mut effects);
                None
            }
            Request::Sync(request) => {
                let group_id = request.group_id.clone();
                let known = self.cx(&group_id, now, &mut effects, |group, cx| {
                    group.state.sync(request, reply, cx);
                });
                known.is_none().then_some(Response::Sync(Err(GroupError::UnknownMemberId)))
            }
            Request::Heartbeat(request) => {
                let beat = self.cx(&request.group_id, now, &mut effects, |group, cx| {
                    group.state.heartbeat(&request, cx)
                });
                Some(Response::Heartbeat(beat.unwrap_or(Err(GroupError::UnknownMemberId))))
            }
            Request::Leave(request) => Some(Response::Leave(Ok(self.leave(request, now, &mut effects)))),
            Request::Commit(request) => self.commit(request, reply, now, &mut effects),
            Request::EndTransaction { marker, transaction_version } => {
                let before = self.overtaken(&marker, now);
                let EndMarker { producer_id, commit, .. } = marker;
                let after = After::TransactionEnded { producer_id, commit, reply };
                effects.push(Effect::End { marker, transaction_version, before, after });
                None
            }
            Request::FetchOffsets(request) => {
                Some(Response::FetchOffsets(Ok(self.fetch_offsets(request, i64::MAX))))
            }
            Request::DeleteOffsets(request) => self.delete_offsets(request, reply, &mut effects),
            Request::Delete(group_id) => self.delete(&group_id, reply, &mut effects),
        };
        if let Some(response) = response {
            effects.push(Effect::Reply { to: reply, response });
        }
        effects
    }

    fn look(&self, query: Query, now: Now) -> View {
        match query {
            Query::Describe(group_id) => {
                let group = self.groups.get(&group_id).ok_or(GroupError::GroupIdNotFound);
                View::Describe(group.map(|group| group.state.describe()))
            }
            Query::List => View::List(self.groups.values().map(|group| group.state.listed()).collect()),
            Query::Offsets(request) => View::Offsets(self.look_at_offsets(request, now.durable)),
            Query::Progress(most) => View::Progress(self.progress(most)),
        }
    }

    /// Commits come by the thousand, and none depends on another.
    fn shares_batch(request: &Request) -> bool {
        matches!(request, Request::Commit(request) if request.transaction.is_none())
    }

    fn written(&mut self, after: After, taken: Result<i64, Refusal>, now: Now) -> Vec<Effect> {
        let (end_offset, refusal) = (taken.unwrap_or(0), taken.err());
        let taken = refusal.map_or(Ok(()), |refusal| Err(GroupError::from(refusal)));
        let mut effects = Vec::new();
        match after {
            After::Generation { group_id, value } => {
                self.cx(&group_id, now, &mut effects, |group, cx| {
                    group.state.ended_written(value, taken, cx);
                });
            }
            After::Assignment { group_id, generation_id, assignment, value } => {
                self.cx(&group_id, now, &mut effects, |group, cx| {
                    group.state.assignment_written(generation_id, &assignment, value, taken, cx);
                });
            }
            After::StaticMember(replaced) => {
                let group_id = replaced.group_id.clone();
                self.cx(&group_id, now, &mut effects, |group, cx| {
                    group.state.static_member_written(*replaced, taken, cx);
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
                    self.end_transaction(producer_id, commit, end_offset, now);
                }
                let response = Response::EndTransaction(refusal.map_or(Ok(()), Err));
                effects.push(Effect::Reply { to, response });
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
            // Groups forget with their next commit, which may never come.
            self.groups.values_mut().for_each(|group| group.offsets.settle(now.durable));
            effects = self.expire(now);
        }
        while effects.is_empty() {
            let Some((at_ms, group_id)) = self.wakes.first().cloned() else { break };
            if at_ms > now.timer_ms {
                break;
            }
            self.cx(&group_id, now, &mut effects, |group, cx| group.state.tick(cx));
        }
        effects
    }

    fn live_bytes(&self) -> usize {
        checkpoint::live_bytes(&self.groups)
    }

    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice {
        checkpoint::slice(&self.groups, after, max_bytes)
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
            level: Level::FIRST,
        }
    }

    fn join(
        &mut self,
        request: JoinRequest,
        reply: ReplyId,
        uuid: uuid::Uuid,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let group_id = request.group_id.clone();
        let is_new = !self.groups.contains_key(&group_id);
        if is_new && !request.member_id.is_empty() {
            let refused = JoinRefused { error: GroupError::UnknownMemberId, member_id: request.member_id };
            return effects.push(Effect::Reply { to: reply, response: Response::Join(Err(refused)) });
        }
        self.group_or_new(&group_id, now);
        self.cx(&group_id, now, effects, |group, cx| group.state.join(request, reply, uuid, cx));
        if !is_new {
            return;
        }
        let state = &self.groups[&group_id].state;
        if state.is_empty() && !state.has_pending_members() {
            // Refused: nothing is left of it.
            return self.forget(&group_id);
        }
        // Kafka writes a new group's first record before it has a generation, without a protocol type.
        let value = GroupMetadataValue {
            protocol_type: String::new(),
            generation: 0,
            protocol: None,
            leader: None,
            current_state_timestamp_ms: state.phase_since_ms.unwrap_or(-1),
            members: Vec::new(),
        };
        let value = value.encode();
        let record = LogRecord { key: group_key(&group_id), value: Some(value.clone()) };
        effects
            .insert(0, Effect::Write { records: vec![record], after: After::Generation { group_id, value } });
    }

    fn leave(&mut self, request: LeaveRequest, now: Now, effects: &mut Vec<Effect>) -> Vec<MemberLeft> {
        if !self.groups.contains_key(&request.group_id) {
            let unknown = Err(GroupError::UnknownMemberId);
            let members = request.members.into_iter();
            return members
                .map(|it| MemberLeft {
                    member_id: it.member_id,
                    instance_id: it.instance_id,
                    result: unknown,
                })
                .collect();
        }
        let left =
            self.cx(&request.group_id, now, effects, |group, cx| group.state.leave(request.members, cx));
        left.unwrap_or_default()
    }

    fn delete(&mut self, group_id: &str, reply: ReplyId, effects: &mut Vec<Effect>) -> Option<Response> {
        let Some(group) = self.groups.get(group_id) else {
            return Some(Response::Delete(Err(GroupError::GroupIdNotFound)));
        };
        if group.state.phase() != GroupPhase::Empty {
            return Some(Response::Delete(Err(GroupError::NonEmptyGroup)));
        }
        let partitions = group.offsets.partitions().into_iter();
        let mut records: Vec<_> =
            partitions.map(|partition| offset_record(group_id, &partition, None)).collect();
        records.push(LogRecord { key: group_key(group_id), value: None });
        let after = After::Deleted { group_id: group_id.to_owned(), reply: Some(reply) };
        effects.push(Effect::Write { records, after });
        None
    }

    /// Runs one transition of a group and keeps its wake-up time.
    fn cx<T>(
        &mut self,
        group_id: &str,
        now: Now,
        effects: &mut Vec<Effect>,
        transition: impl FnOnce(&mut Group, &mut StepContext<'_>) -> T,
    ) -> Option<T> {
        let group = self.groups.get_mut(group_id)?;
        let knows_ended = self.level >= Level::TRANSACTIONS;
        let result = transition(group, &mut StepContext { config: &self.config, now, knows_ended, effects });
        let wake_ms = group.state.timers.next_ms();
        if wake_ms != group.wake_ms {
            if let Some(before) = group.wake_ms {
                self.wakes.remove(&(before, group_id.to_owned()));
            }
            if let Some(at_ms) = wake_ms {
                self.wakes.insert((at_ms, group_id.to_owned()));
            }
            group.wake_ms = wake_ms;
        }
        Some(result)
    }

    fn group_or_new(&mut self, group_id: &str, now: Now) -> &mut Group {
        let new = || Group {
            state: GroupState::new(group_id.to_owned(), now),
            offsets: Offsets::default(),
            wake_ms: None,
        };
        self.groups.entry(group_id.to_owned()).or_insert_with(new)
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
mod topics;
#[cfg(test)]
mod transactions;
