//! A test fixture: a shard in simulated time, with a log that can reject writes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use aquifer_coordinator::{Event, LogRecord, Now, Refusal, Replayed, ReplyId, Shard};
use bytes::Bytes;
use uuid::Uuid;

use super::{
    GroupShard,
    topics::{Topics, topic_id},
};
use crate::{
    CommitRequest, GroupConfig, GroupDescription, GroupError, GroupPhase, HeartbeatRequest, JoinRequest,
    JoinResponse, Joined, LeaveRequest, LeavingMember, OffsetToCommit, Protocol, SyncRequest, SyncResponse,
    TopicPartition,
    event::{After, Effect, Query, Request, Response, View},
};

pub(crate) const GROUP: &str = "g";
const START_MS: i64 = 1_700_000_000_000;

pub(crate) struct Scene {
    pub(crate) shard: GroupShard,
    config: Arc<GroupConfig>,
    now_ms: i64,
    next: u64,
    answers: BTreeMap<ReplyId, Response>,
    pub(crate) log: Vec<LogRecord>,
    /// The transactional entries, each with the number of records in `log` before it.
    transactions: Vec<(usize, Logged)>,
    /// The length of `log` at the last restore.
    restored_at: Option<usize>,
    pub(crate) refuse_writes: bool,
    /// How many records of a rejected write reach the log. The last record never does.
    pub(crate) torn_records: usize,
    pub(crate) topics: Topics,
    /// The number of durable records in the log. By default, all are durable.
    pub(crate) durable: Option<i64>,
    /// The checkpoint counter, as the owner maintains it.
    pub(crate) checkpoint: u64,
}

/// An entry of the log that belongs to a producer's transaction.
enum Logged {
    Open(i64, LogRecord),
    /// Whether it was committed.
    End(i64, bool),
}

impl Scene {
    pub(crate) fn new(config: GroupConfig) -> Self {
        let (config, topics) = (Arc::new(config), Topics::new(&["t", "other"]));
        let mut shard = GroupShard::new(Arc::clone(&config));
        shard.image = Arc::clone(&topics.image);
        Self {
            shard,
            config,
            now_ms: 0,
            next: 0,
            answers: BTreeMap::new(),
            log: Vec::new(),
            transactions: Vec::new(),
            restored_at: None,
            refuse_writes: false,
            torn_records: 0,
            topics,
            durable: None,
            checkpoint: 0,
        }
    }

    pub(crate) fn now(&self) -> Now {
        let durable = self.durable.unwrap_or(i64::MAX);
        let (wall_ms, timer_ms) = (START_MS + self.now_ms, self.now_ms);
        Now { wall_ms, expiry_ms: wall_ms, timer_ms, durable, checkpoint: self.checkpoint }
    }

    /// Posts a request; the answer may come later.
    pub(crate) fn ask(&mut self, request: Request) -> ReplyId {
        self.next += 1;
        let reply = ReplyId(self.next);
        let uuid = Uuid::from_u128(u128::from(self.next));
        let effects = self.shard.apply(Event { request, reply, uuid }, self.now());
        self.perform(effects);
        reply
    }

    /// Posts a request that must be answered immediately.
    pub(crate) fn call(&mut self, request: Request) -> Response {
        let reply = self.ask(request);
        self.take(reply).expect("an answer at once")
    }

    pub(crate) fn take(&mut self, reply: ReplyId) -> Option<Response> {
        self.answers.remove(&reply)
    }

    pub(crate) fn perform(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Write { records, after } => {
                    let torn = self.torn_records.min(records.len().saturating_sub(1));
                    self.log.extend(records.into_iter().take(if self.refuse_writes {
                        torn
                    } else {
                        usize::MAX
                    }));
                    let then = self.written(after);
                    then.into_iter().rev().for_each(|effect| effects.push_front(effect));
                }
                Effect::WriteOpen { producer, records, after } => {
                    if !self.refuse_writes {
                        let at = self.log.len();
                        let logged =
                            records.into_iter().map(|record| (at, Logged::Open(producer.id, record)));
                        self.transactions.extend(logged);
                    }
                    let then = self.written(after);
                    then.into_iter().rev().for_each(|effect| effects.push_front(effect));
                }
                Effect::End { marker, before, after, .. } => {
                    if !self.refuse_writes {
                        self.log.extend(before);
                        let end = Logged::End(marker.producer_id, marker.commit);
                        self.transactions.push((self.log.len(), end));
                    }
                    let then = self.written(after);
                    then.into_iter().rev().for_each(|effect| effects.push_front(effect));
                }
                Effect::Reply { to, response } => {
                    assert!(self.answers.insert(to, response).is_none(), "one answer per request");
                }
            }
        }
    }

    fn written(&mut self, after: After) -> Vec<Effect> {
        let now = self.now();
        let end = i64::try_from(self.log.len() + self.transactions.len()).expect("a few");
        let taken = if self.refuse_writes { Err(Refusal::NotAvailable) } else { Ok(end) };
        self.shard.written(after, taken, now)
    }

    /// Advances the time, and fires each timer that becomes due, in order.
    pub(crate) fn advance(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        while let Some(at_ms) = self.shard.next_ms().filter(|at_ms| *at_ms <= end_ms) {
            self.now_ms = self.now_ms.max(at_ms);
            let effects = self.shard.tick(self.now());
            self.perform(effects);
        }
        self.now_ms = end_ms;
    }

    /// Notifies the shard of a change to the cluster's topics.
    pub(crate) fn change_topics(&mut self, change: impl FnOnce(&mut Topics)) {
        let before = Arc::clone(&self.topics.image);
        change(&mut self.topics);
        let effects = self.shard.topics_changed(&before, &self.topics.image, self.now());
        self.perform(effects);
    }

    /// The cluster is restored to the present log.
    pub(crate) fn restore(&mut self) {
        self.restore_at(self.log.len());
    }

    /// The cluster was restored when the log had this length.
    pub(crate) fn restore_at(&mut self, length: usize) {
        self.restored_at = Some(length);
        self.topics.restore();
        self.restart();
    }

    /// A new coordinator that reads the log from its start.
    pub(crate) fn restart(&mut self) {
        let now = self.now();
        self.shard = GroupShard::new(Arc::clone(&self.config));
        for at in 0..=self.log.len() {
            for (_, logged) in self.transactions.iter().filter(|(before, _)| *before == at) {
                match logged {
                    Logged::Open(producer_id, record) => {
                        assert_eq!(self.shard.replay_open(*producer_id, record, now), Ok(Replayed::Known));
                    }
                    Logged::End(producer_id, commit) => self.shard.replay_end(*producer_id, *commit, now),
                }
            }
            if self.restored_at == Some(at) {
                self.shard.replay_recovery(now);
            }
            if let Some(record) = self.log.get(at) {
                assert_eq!(self.shard.replay(record, now), Ok(Replayed::Known));
            }
        }
        let effects = self.shard.loaded(&self.topics.image, now);
        self.perform(effects);
        self.answers.clear();
    }

    pub(crate) fn join(&mut self, request: JoinRequest) -> ReplyId {
        self.ask(Request::Join(request))
    }

    pub(crate) fn joined(&mut self, reply: ReplyId) -> Option<JoinResponse> {
        self.take(reply).map(|response| match response {
            Response::Join(response) => response,
            other => panic!("not a join: {other:?}"),
        })
    }

    /// Joins as Java does since KIP-394: once for an id, once with it. Returns the id and the waiting second join.
    pub(crate) fn join_twice(&mut self, client: &str) -> (String, ReplyId) {
        let first = self.join(join(client));
        let refused = self.joined(first).expect("at once").expect_err("an id first");
        assert_eq!(refused.error, GroupError::MemberIdRequired);
        let second = self.join(JoinRequest { member_id: refused.member_id.clone(), ..join(client) });
        (refused.member_id, second)
    }

    /// A stable group of these clients; returns their view of the generation, the leader's first.
    pub(crate) fn stable(&mut self, clients: &[&str]) -> Vec<Joined> {
        let waiting: Vec<_> = clients.iter().map(|client| self.join_twice(client).1).collect();
        self.advance(self.config.initial_rebalance_delay_ms * 2);
        let joined =
            waiting.into_iter().map(|reply| self.joined(reply).expect("formed").expect("joined")).collect();
        self.finish(joined)
    }

    /// Syncs a formed generation. Each member receives its own id as its assignment.
    pub(crate) fn finish(&mut self, mut joined: Vec<Joined>) -> Vec<Joined> {
        joined.sort_by_key(|joined| joined.leader != joined.member_id);
        let assignments: Vec<_> =
            joined.iter().map(|it| (it.member_id.clone(), Bytes::from(it.member_id.clone()))).collect();
        for member in &joined {
            let mut request = sync(member);
            if member.leader == member.member_id {
                request.assignments.clone_from(&assignments);
            }
            let synced = self.sync(request).expect("at once");
            assert_eq!(synced.expect("synced").assignment, member.member_id);
        }
        assert_eq!(self.phase(), GroupPhase::Stable);
        joined
    }

    pub(crate) fn sync(&mut self, request: SyncRequest) -> Option<SyncResponse> {
        let reply = self.ask(Request::Sync(request));
        self.synced(reply)
    }

    pub(crate) fn synced(&mut self, reply: ReplyId) -> Option<SyncResponse> {
        self.take(reply).map(|response| match response {
            Response::Sync(response) => response,
            other => panic!("not a sync: {other:?}"),
        })
    }

    pub(crate) fn heartbeat(&mut self, member: &Joined) -> Result<(), GroupError> {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: member.generation_id,
            member_id: member.member_id.clone(),
            instance_id: None,
        };
        match self.call(Request::Heartbeat(request)) {
            Response::Heartbeat(response) => response,
            other => panic!("not a heartbeat: {other:?}"),
        }
    }

    pub(crate) fn leave(&mut self, members: &[(&str, Option<&str>)]) -> Vec<Result<(), GroupError>> {
        let members = members
            .iter()
            .map(|(member_id, instance_id)| LeavingMember {
                member_id: (*member_id).to_owned(),
                instance_id: instance_id.map(str::to_owned),
                reason: None,
            })
            .collect();
        match self.call(Request::Leave(LeaveRequest { group_id: GROUP.into(), members })) {
            Response::Leave(Ok(left)) => left.into_iter().map(|member| member.result).collect(),
            other => panic!("not a leave: {other:?}"),
        }
    }

    pub(crate) fn commit(
        &mut self,
        request: CommitRequest,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        match self.call(Request::Commit(request)) {
            Response::Commit(response) => response.map(|all| all.into_iter().map(|one| one.result).collect()),
            other => panic!("not a commit: {other:?}"),
        }
    }

    pub(crate) fn describe(&mut self) -> Result<GroupDescription, GroupError> {
        match self.shard.run_query(Query::Describe(GROUP.into()), self.now()) {
            View::Describe(response) => response,
            other => panic!("not a description: {other:?}"),
        }
    }

    pub(crate) fn phase(&mut self) -> GroupPhase {
        self.describe().map_or(GroupPhase::Dead, |group| group.state)
    }
}

/// A join of a new client of the `consumer` protocol that subscribes to the topic `t`.
pub(crate) fn join(client: &str) -> JoinRequest {
    JoinRequest {
        group_id: GROUP.into(),
        member_id: String::new(),
        instance_id: None,
        client_id: client.into(),
        client_host: "/127.0.0.1".into(),
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range")],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        reason: None,
        requires_known_member_id: true,
        supports_skipping_assignment: true,
    }
}

pub(crate) fn static_join(instance_id: &str) -> JoinRequest {
    JoinRequest { instance_id: Some(instance_id.into()), ..join(instance_id) }
}

pub(crate) fn rejoin(member: &Joined, client: &str) -> JoinRequest {
    JoinRequest { member_id: member.member_id.clone(), ..join(client) }
}

pub(crate) fn protocol(name: &str) -> Protocol {
    Protocol { name: name.into(), metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff") }
}

pub(crate) fn sync(member: &Joined) -> SyncRequest {
    SyncRequest {
        group_id: GROUP.into(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol_name: member.protocol_name.clone(),
        assignments: Vec::new(),
    }
}

/// A commit without membership.
pub(crate) fn commit(topic: &str, partition: i32, offset: i64) -> CommitRequest {
    CommitRequest {
        group_id: GROUP.into(),
        generation_id: -1,
        member_id: String::new(),
        instance_id: None,
        retention_ms: None,
        understands_group_id_not_found: true,
        transaction: None,
        offsets: vec![(
            at(topic, partition),
            OffsetToCommit {
                topic_id: topic_id(topic, 1),
                offset,
                leader_epoch: 3,
                metadata: Some("note".into()),
            },
        )],
    }
}

pub(crate) fn commit_as(member: &Joined, topic: &str, offset: i64) -> CommitRequest {
    CommitRequest {
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..commit(topic, 0, offset)
    }
}

pub(crate) fn at(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic.into(), partition }
}
