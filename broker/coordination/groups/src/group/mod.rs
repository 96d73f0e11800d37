//! The pure state machine of a classic group: (state, event, now) -> effects.
//!
//! ```text
//!            first join              all joined, or time is up          leader's assignment written
//!   Empty ─────────────> Preparing ───────────────────────> Completing ────────────────> Stable
//!     ^                  Rebalance <─────────────────────── Rebalance                      │
//!     └── nobody left ──────┘ ^      join, leave, expiry                                   │
//!                             └────────────────────────────────────────────────────────────┘
//! ```
//!
//! Its behaviour is that of `ClassicGroup` and `GroupMetadataManager` of Apache Kafka.

mod join;
mod leave;
mod member;
mod members;
mod rebalance;
mod subscription;
mod sync;
mod timers;

use std::collections::{BTreeMap, BTreeSet};

use aquifer_coordinator::{LogRecord, Now, ReplyId};
use bytes::Bytes;

pub(crate) use member::{Member, Subscription};
pub(crate) use members::Members;
pub(crate) use timers::{Timer, Timers};

use crate::{
    GroupConfig, GroupDescription, GroupError, GroupKind, GroupPhase, JoinRefused, Joined, JoinedMember,
    ListedGroup, Protocol, RebalanceHistory,
    event::{Effect, Response},
    schema::{GroupMetadataValue, Key, MemberMetadata},
};

/// The protocol type of consumers, the only one whose subscriptions the coordinator reads.
const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The context of a state transition: settings, the time, and the list that collects its effects.
pub(crate) struct StepContext<'a> {
    pub(crate) config: &'a GroupConfig,
    pub(crate) now: Now,
    /// Whether every release in the cluster knows the record of a generation that has ended.
    pub(crate) knows_ended: bool,
    pub(crate) effects: &'a mut Vec<Effect>,
    pub(crate) rebalances: &'a mut RebalanceHistory,
}

impl StepContext<'_> {
    pub(crate) fn reply(&mut self, to: ReplyId, response: Response) {
        self.effects.push(Effect::Reply { to, response });
    }
}

/// What the join timer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinWait {
    /// The first rebalance of an empty group, which waits at most another `remaining_ms` for more members.
    Initial { delay_ms: i64, remaining_ms: i64 },
    /// The known members must join again.
    Members,
}

/// A classic group.
#[derive(Debug)]
pub(crate) struct GroupState {
    pub(crate) group_id: String,
    phase: GroupPhase,
    previous_phase: GroupPhase,
    /// The wall-clock time at which the group entered its current phase.
    pub(crate) phase_since_ms: Option<i64>,
    pub(crate) protocol_type: Option<String>,
    pub(crate) protocol_name: Option<String>,
    pub(crate) generation_id: i32,
    leader: Option<String>,
    pub(crate) members: Members,
    /// Instance id to member id.
    static_members: BTreeMap<String, String>,
    /// The member ids that were issued with MEMBER_ID_REQUIRED and have not joined yet.
    pending_join: BTreeSet<String>,
    /// The members of the generation that have not synced yet.
    pending_sync: BTreeSet<String>,
    new_member_added: bool,
    join_wait: JoinWait,
    /// Topics of the members' subscriptions; `None` if the protocol is opaque.
    pub(crate) subscribed_topics: Option<BTreeSet<String>>,
    pub(crate) timers: Timers,
    /// The group's value as last written, which a checkpoint repeats. `None` for a simple group.
    pub(crate) written: Option<Bytes>,
    /// Whether the group's last record lists members that have since been removed.
    has_unwritten_losses: bool,
}

impl GroupState {
    pub(crate) fn new(group_id: String, now: Now) -> Self {
        Self {
            group_id,
            phase: GroupPhase::Empty,
            previous_phase: GroupPhase::Dead,
            phase_since_ms: Some(now.wall_ms),
            protocol_type: None,
            protocol_name: None,
            generation_id: 0,
            leader: None,
            members: Members::default(),
            static_members: BTreeMap::new(),
            pending_join: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            new_member_added: false,
            join_wait: JoinWait::Members,
            subscribed_topics: None,
            timers: Timers::default(),
            written: None,
            has_unwritten_losses: false,
        }
    }

    /// Restores the group from its last record. Session timers start in [`Self::loaded`].
    pub(crate) fn replay(group_id: String, value: GroupMetadataValue, written: Bytes, now: Now) -> Self {
        let mut group = Self::new(group_id, now);
        group.phase = if value.members.is_empty() { GroupPhase::Empty } else { GroupPhase::Stable };
        group.generation_id = value.generation;
        group.protocol_type = Some(value.protocol_type).filter(|protocol_type| !protocol_type.is_empty());
        group.protocol_name = value.protocol;
        group.leader = value.leader;
        group.phase_since_ms = Some(value.current_state_timestamp_ms).filter(|since| *since != -1);
        for member in value.members {
            group.replay_member(member);
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group.written = Some(written);
        group
    }

    fn replay_member(&mut self, member: MemberMetadata) {
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member.member_id.clone());
        }
        let rebalance_timeout_ms = match member.rebalance_timeout_ms {
            -1 => member.session_timeout_ms,
            timeout_ms => timeout_ms,
        };
        let protocol =
            Protocol { name: self.protocol_name.clone().unwrap_or_default(), metadata: member.subscription };
        let session_timeout_ms = member.session_timeout_ms;
        let subscription =
            Subscription { protocols: vec![protocol], rebalance_timeout_ms, session_timeout_ms };
        let member = Member {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            subscription,
            assignment: member.assignment,
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
        };
        self.members.insert(member);
    }

    /// Ends the replayed generation, and leaves the group empty. [`Self::loaded`] writes the change.
    pub(crate) fn forget_members(&mut self, now: Now) {
        if self.members.is_empty() {
            return;
        }
        *self = Self {
            protocol_type: self.protocol_type.take(),
            generation_id: self.generation_id + 1,
            has_unwritten_losses: true,
            ..Self::new(self.group_id.clone(), now)
        };
        self.subscribed_topics = self.compute_subscribed_topics();
        self.written = Some(self.ended_record().1);
    }

    /// Starts the members' session timers after the whole log has been read.
    pub(crate) fn loaded(&mut self, cx: &mut StepContext<'_>) {
        self.write_left_again(cx);
        let ids: Vec<_> = self.members.ids().cloned().collect();
        for id in &ids {
            self.restart_session(id, cx.now);
        }
        if ids.len() > cx.config.max_size {
            self.prepare_rebalance(cx, "the loaded group is larger than group.max.size");
        } else if self.leader.is_none() && !ids.is_empty() {
            self.prepare_rebalance(cx, "the loaded generation has no leader because members left");
        }
    }

    /// The group has been converted to another kind. Members that wait for a response must join again.
    pub(crate) fn abandon(&self, effects: &mut Vec<Effect>) {
        for member in self.members.iter() {
            let error = GroupError::RebalanceInProgress;
            let join = member.awaiting_join.map(|to| (to, Response::Join(refused(error, &member.member_id))));
            let sync = member.awaiting_sync.map(|to| (to, Response::Sync(Err(error))));
            effects.extend(join.into_iter().chain(sync).map(|(to, response)| Effect::Reply { to, response }));
        }
    }

    pub(crate) fn phase(&self) -> GroupPhase {
        self.phase
    }

    /// Whether the group has no members. Clients that have only received a member id do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.phase == GroupPhase::Empty
    }

    pub(crate) fn has_pending_members(&self) -> bool {
        !self.pending_join.is_empty()
    }

    pub(crate) fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// A consumer group whose subscriptions cannot be read counts as subscribed to everything.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.is_consumer_group(),
        }
    }

    pub(crate) fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.group_id.clone(),
            kind: GroupKind::Classic,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            state: self.phase,
        }
    }

    pub(crate) fn describe(&self) -> GroupDescription {
        let protocol = self.protocol_name.as_deref().filter(|_| self.phase == GroupPhase::Stable);
        GroupDescription {
            group_id: self.group_id.clone(),
            state: self.phase,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_name: protocol.unwrap_or_default().to_owned(),
            members: self.members.iter().map(|member| member.describe(protocol)).collect(),
        }
    }

    /// Rejects a static member that has been replaced, and any id that is not in the group.
    fn validate_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(GroupError::UnknownMemberId),
                Some(owner) if owner != member_id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// Checks whether the sender may commit offsets.
    pub(crate) fn validate_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation_id: i32,
        in_transaction: bool,
    ) -> Result<(), GroupError> {
        if generation_id < 0 && self.phase == GroupPhase::Empty {
            return Ok(());
        }
        if generation_id >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.validate_member(member_id, instance_id)?;
            if generation_id != self.generation_id {
                return Err(GroupError::IllegalGeneration);
            }
        } else if !in_transaction && self.phase != GroupPhase::Empty {
            return Err(GroupError::UnknownMemberId);
        }
        // Older transactional producers do not identify a member, and no transactional producer handles this
        // error.
        if !in_transaction && self.phase == GroupPhase::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// A commit of a member counts as its heartbeat.
    pub(crate) fn committed_by(&mut self, member_id: &str, now: Now) {
        if matches!(self.phase, GroupPhase::Stable | GroupPhase::PreparingRebalance) {
            self.restart_session(member_id, now);
        }
    }

    fn restart_session(&mut self, member_id: &str, now: Now) {
        if let Some(member) = self.members.get(member_id) {
            let at_ms = now.timer_ms + i64::from(member.subscription.session_timeout_ms);
            self.timers.set(Timer::Session(member_id.to_owned()), at_ms);
        }
    }

    fn transition(&mut self, to: GroupPhase, now: Now) {
        use GroupPhase::{CompletingRebalance, Empty, PreparingRebalance, Stable};
        let valid = matches!(
            (self.phase, to),
            (Empty | Stable | CompletingRebalance, PreparingRebalance)
                | (PreparingRebalance, CompletingRebalance | Empty)
                | (CompletingRebalance, Stable)
        );
        assert!(valid, "group {} cannot go from {:?} to {to:?}", self.group_id, self.phase);
        self.previous_phase = self.phase;
        self.phase = to;
        self.phase_since_ms = Some(now.wall_ms);
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// The member's view of the current generation; the leader's includes the members.
    fn joined(&self, member_id: &str) -> Joined {
        Joined {
            member_id: member_id.to_owned(),
            generation_id: self.generation_id,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            members: if self.is_leader(member_id) { self.joined_members() } else { Vec::new() },
        }
    }

    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let joined = |member: &Member| JoinedMember {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.iter().map(joined).collect()
    }

    fn reply_join(
        &mut self,
        member_id: &str,
        response: Result<Joined, JoinRefused>,
        cx: &mut StepContext<'_>,
    ) {
        if let Some(to) = self.members.update(member_id, |member| member.awaiting_join.take()).flatten() {
            cx.reply(to, Response::Join(response));
        }
    }

    /// The group's record; members get their assignment from `assignment_of`.
    fn record(&self, assignment_of: impl Fn(&Member) -> Bytes) -> (LogRecord, Bytes) {
        self.record_of(self.leader.clone(), self.members.iter(), assignment_of)
    }

    /// The record of an ended generation. It has no leader, and lists only members of that generation.
    fn ended_record(&self) -> (LogRecord, Bytes) {
        self.record_of(None, self.members.iter().filter(|member| !member.is_new), |it| it.assignment.clone())
    }

    fn record_of<'a>(
        &self,
        leader: Option<String>,
        members: impl Iterator<Item = &'a Member>,
        assignment_of: impl Fn(&Member) -> Bytes,
    ) -> (LogRecord, Bytes) {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let members = members.map(|member| MemberMetadata {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.subscription.rebalance_timeout_ms,
            session_timeout_ms: member.subscription.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: assignment_of(member),
        });
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation_id,
            protocol: self.protocol_name.clone(),
            leader,
            current_state_timestamp_ms: self.phase_since_ms.unwrap_or(-1),
            members: members.collect(),
        };
        let value = value.encode();
        (LogRecord::new(group_key(&self.group_id), Some(value.clone())), value)
    }
}

/// The key of a group's own record.
pub(crate) fn group_key(group_id: &str) -> Bytes {
    Key::GroupMetadata { group: group_id.to_owned() }.encode()
}

fn refused(error: GroupError, member_id: &str) -> Result<Joined, JoinRefused> {
    Err(JoinRefused { error, member_id: member_id.to_owned() })
}

#[cfg(test)]
mod tests;
