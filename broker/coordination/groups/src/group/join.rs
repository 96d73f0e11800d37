//! Joining: new, pending, known and static members.

use aquifer_coordinator::ReplyId;
use bytes::Bytes;
use tracing::info;
use uuid::Uuid;

use super::{GroupState, Member, StepContext, Subscription, Timer, refused};
use crate::{
    GroupError, GroupPhase, JoinRequest, Protocol,
    config::NEW_MEMBER_JOIN_TIMEOUT_MS,
    event::{After, Effect, Response, StaticMemberReplaced},
};

/// The client's reason for joining. Java clients send an empty reason with their first request.
fn stated(reason: Option<&str>) -> Option<&str> {
    reason.filter(|reason| !reason.is_empty())
}

impl GroupState {
    /// Handles JoinGroup. The id of a new member is derived from `uuid`.
    pub(crate) fn join(
        &mut self,
        request: JoinRequest,
        reply: ReplyId,
        uuid: Uuid,
        cx: &mut StepContext<'_>,
    ) {
        if !self.accepts(&request.member_id, cx.config.max_size) {
            self.remove(&request.member_id, cx);
            return cx.reply(reply, Response::Join(refused(GroupError::GroupMaxSizeReached, "")));
        }
        if !self.supports(&request.protocol_type, &request.protocols) {
            let refused = refused(GroupError::InconsistentGroupProtocol, &request.member_id);
            return cx.reply(reply, Response::Join(refused));
        }
        if request.member_id.is_empty() {
            self.join_new(request, reply, uuid, cx);
        } else {
            self.join_known(request, reply, cx);
        }
    }

    fn join_new(&mut self, request: JoinRequest, reply: ReplyId, uuid: Uuid, cx: &mut StepContext<'_>) {
        let prefix = request.instance_id.as_deref().unwrap_or(&request.client_id);
        let member_id = format!("{prefix}-{uuid}");
        if let Some(instance_id) = request.instance_id.clone() {
            match self.static_members.get(&instance_id).cloned() {
                Some(old_id) => self.rejoin_static(request, reply, &instance_id, old_id, member_id, cx),
                None => self.add_and_rebalance(request, reply, member_id, cx),
            }
        } else if request.requires_known_member_id {
            // KIP-394: a client becomes a member only when it rejoins with its id, so a lost response leaves
            // no phantom member.
            self.pending_join.insert(member_id.clone());
            let at_ms = cx.now.timer_ms + i64::from(request.session_timeout_ms);
            self.timers.set(Timer::Session(member_id.clone()), at_ms);
            cx.reply(reply, Response::Join(refused(GroupError::MemberIdRequired, &member_id)));
        } else {
            self.add_and_rebalance(request, reply, member_id, cx);
        }
    }

    fn join_known(&mut self, request: JoinRequest, reply: ReplyId, cx: &mut StepContext<'_>) {
        let member_id = request.member_id.clone();
        if request.instance_id.is_none() && self.pending_join.contains(&member_id) {
            return self.add_and_rebalance(request, reply, member_id, cx);
        }
        if let Err(error) = self.validate_member(&member_id, request.instance_id.as_deref()) {
            return cx.reply(reply, Response::Join(refused(error, &member_id)));
        }
        let known = self.members.get(&member_id);
        let changed = known.is_none_or(|member| member.subscription.protocols != request.protocols);
        let rebalances = match self.phase {
            GroupPhase::PreparingRebalance => true,
            // An unchanged member has missed its join response, and receives the same response again.
            GroupPhase::CompletingRebalance => changed,
            // The leader rejoins to compute a new assignment, for example after a topic has gained
            // partitions.
            GroupPhase::Stable => changed || self.is_leader(&member_id),
            _ => {
                return cx.reply(reply, Response::Join(refused(GroupError::UnknownMemberId, &member_id)));
            }
        };
        if rebalances {
            self.update_member(&member_id, request_subscription(&request), Some(reply), cx);
            let reason = stated(request.reason.as_deref()).unwrap_or("a member rejoined");
            self.rebalance_or_complete(cx, reason);
        } else {
            // Like Kafka, `joined` lists the members only for the leader of a completing rebalance. The
            // leader of a stable group never reaches this branch.
            cx.reply(reply, Response::Join(Ok(self.joined(&member_id))));
        }
    }

    fn add_and_rebalance(
        &mut self,
        request: JoinRequest,
        reply: ReplyId,
        member_id: String,
        cx: &mut StepContext<'_>,
    ) {
        if self.phase == GroupPhase::PreparingRebalance && self.previous_phase == GroupPhase::Empty {
            self.new_member_added = true;
        }
        let subscription = request_subscription(&request);
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type);
        }
        if let Some(instance_id) = &request.instance_id {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        }
        self.leader.get_or_insert_with(|| member_id.clone());
        self.pending_join.remove(&member_id);
        let member = Member {
            member_id: member_id.clone(),
            instance_id: request.instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            subscription,
            assignment: Bytes::new(),
            awaiting_join: Some(reply),
            awaiting_sync: None,
            is_new: true,
        };
        self.members.insert(member);
        self.timers.set(Timer::Session(member_id), cx.now.timer_ms + NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.rebalance_or_complete(cx, stated(request.reason.as_deref()).unwrap_or("a new member joined"));
    }

    /// Handles a static member that restarted and rejoins without its member id. It keeps its assignment, and
    /// a stable group does not rebalance unless the protocol changes.
    fn rejoin_static(
        &mut self,
        request: JoinRequest,
        reply: ReplyId,
        instance_id: &str,
        old_id: String,
        new_id: String,
        cx: &mut StepContext<'_>,
    ) {
        info!(
            group = self.group_id,
            instance_id, old_id, new_id, "a static member rejoined with a new member id"
        );
        let old_leader = self.leader.clone().unwrap_or_default();
        self.replace_static_member(instance_id, &old_id, &new_id, cx);
        self.restart_session(&new_id, cx.now);
        let old = self.members.get(&new_id).expect("it was put there above").subscription.clone();
        self.update_member(&new_id, request_subscription(&request), Some(reply), cx);
        match self.phase {
            GroupPhase::Stable if self.protocol_name == self.members.preferred_protocol() => {
                let (record, value) = self.record(|member| member.assignment.clone());
                let replaced = StaticMemberReplaced {
                    group_id: self.group_id.clone(),
                    instance_id: instance_id.to_owned(),
                    new_member_id: new_id,
                    old_member_id: old_id,
                    old_leader,
                    old,
                    supports_skipping_assignment: request.supports_skipping_assignment,
                    value,
                };
                let after = After::StaticMember(Box::new(replaced));
                cx.effects.push(Effect::Write { records: vec![record], after });
            }
            GroupPhase::Stable => {
                self.rebalance_or_complete(cx, "a static member changed the selected protocol");
            }
            GroupPhase::CompletingRebalance => self.prepare_rebalance(cx, "a static member rejoined"),
            GroupPhase::PreparingRebalance => self.maybe_complete_join(cx),
            _ => {
                unreachable!("a group with a static member is neither empty nor dead")
            }
        }
    }

    /// Completes or undoes a static member's replacement after the log has accepted or rejected its record.
    pub(crate) fn static_member_written(
        &mut self,
        replaced: StaticMemberReplaced,
        taken: Result<(), GroupError>,
        cx: &mut StepContext<'_>,
    ) {
        let StaticMemberReplaced { instance_id, new_member_id: new_id, old_member_id: old_id, .. } = replaced;
        if let Err(error) = taken {
            self.reply_join(&new_id, refused(error, ""), cx);
            self.update_member(&new_id, replaced.old, None, cx);
            self.replace_static_member(&instance_id, &new_id, &old_id, cx);
            self.restart_session(&old_id, cx.now);
            return;
        }
        self.written = Some(replaced.value);
        let mut joined = self.joined(&new_id);
        if replaced.supports_skipping_assignment {
            joined.skip_assignment = self.is_leader(&new_id);
        } else {
            // An old client would compute a new assignment if it saw itself as the leader. Send it the old
            // leader's id and no members.
            joined.leader = replaced.old_leader;
            joined.members.clear();
        }
        self.reply_join(&new_id, Ok(joined), cx);
    }

    /// Fences the old member id, and fails the requests that wait under that id.
    fn replace_static_member(
        &mut self,
        instance_id: &str,
        old_id: &str,
        new_id: &str,
        cx: &mut StepContext<'_>,
    ) {
        let mut member = self.members.remove(old_id).expect("static members are members");
        if let Some(to) = member.awaiting_join.take() {
            cx.reply(to, Response::Join(refused(GroupError::FencedInstanceId, old_id)));
        }
        if let Some(to) = member.awaiting_sync.take() {
            cx.reply(to, Response::Sync(Err(GroupError::FencedInstanceId)));
        }
        self.timers.cancel_session(old_id);
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(new_id.to_owned());
        }
        member.member_id = new_id.to_owned();
        member.is_new = false;
        self.members.insert(member);
        if self.is_leader(old_id) {
            self.leader = Some(new_id.to_owned());
        }
        self.static_members.insert(instance_id.to_owned(), new_id.to_owned());
    }

    fn update_member(
        &mut self,
        member_id: &str,
        subscription: Subscription,
        reply: Option<ReplyId>,
        cx: &mut StepContext<'_>,
    ) {
        self.members.subscribe(member_id, subscription);
        let before =
            self.members.update(member_id, |member| std::mem::replace(&mut member.awaiting_join, reply));
        // A member can have only one pending join. Kafka drops the earlier one; respond to it instead, so
        // that its connection is not blocked.
        if let Some(to) = before.flatten() {
            cx.reply(to, Response::Join(refused(GroupError::RebalanceInProgress, member_id)));
        }
    }

    /// Enforces `group.max.size`. A rebalancing group accepts members in order of arrival, and a formed group
    /// keeps its existing members.
    fn accepts(&self, member_id: &str, max_size: usize) -> bool {
        match self.phase {
            GroupPhase::PreparingRebalance => {
                let waits = self.members.get(member_id).is_some_and(|member| member.awaiting_join.is_some());
                waits || self.members.joining() < max_size
            }
            GroupPhase::CompletingRebalance | GroupPhase::Stable => {
                self.members.contains(member_id) || self.members.len() < max_size
            }
            _ => true,
        }
    }

    /// Whether the group would still have a protocol that every member supports.
    fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.phase == GroupPhase::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let spoken_by_all = |protocol: &Protocol| self.members.all_support(&protocol.name);
        self.protocol_type.as_deref() == Some(protocol_type) && protocols.iter().any(spoken_by_all)
    }
}

fn request_subscription(request: &JoinRequest) -> Subscription {
    Subscription {
        protocols: request.protocols.clone(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        session_timeout_ms: request.session_timeout_ms,
    }
}
