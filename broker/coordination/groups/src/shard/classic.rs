//! Routes the requests of the classic protocol. A consumer group serves them too, while its members migrate.

use aquifer_coordinator::{LogRecord, Now, ReplyId};
use uuid::Uuid;

use super::{Group, GroupShard, Membership};
use crate::{
    GroupError, GroupKind, HeartbeatRequest, JoinRefused, JoinRequest, LeaveRequest, MemberLeft, SyncRequest,
    event::{After, AfterStep, Effect, Response},
    group::group_key,
    schema::GroupMetadataValue,
};

impl GroupShard {
    pub(super) fn join(&mut self, request: JoinRequest, reply: ReplyId, uuid: Uuid, now: Now) -> Vec<Effect> {
        let group_id = request.group_id.clone();
        let refuse = |error, member_id| {
            vec![Effect::Reply { to: reply, response: Response::Join(Err(JoinRefused { error, member_id })) }]
        };
        match self.groups.get(&group_id).map(|group| (group.kind(), group.is_empty())) {
            Some((GroupKind::Consumer, false)) => self.consumer_step(&group_id, reply, now, |group, step| {
                Response::Join(group.classic_join(request, uuid, step))
            }),
            Some((GroupKind::Share, _) | (GroupKind::Streams, false)) => {
                refuse(GroupError::InconsistentGroupProtocol, String::new())
            }
            None | Some((GroupKind::Consumer | GroupKind::Streams, true))
                if !request.member_id.is_empty() =>
            {
                refuse(GroupError::UnknownMemberId, request.member_id)
            }
            None | Some((GroupKind::Classic, _)) => self.join_classic(request, reply, uuid, now),
            Some(_) => {
                let effects = self.run_step(&group_id, now, |group, step| {
                    group.convert(step, |step| Membership::vacant(step.group_id, step.now));
                    Ok(AfterStep::Join(reply, Box::new(request), uuid))
                });
                effects.unwrap_or_else(|failure| refuse(failure.error, String::new()))
            }
        }
    }

    fn join_classic(&mut self, request: JoinRequest, reply: ReplyId, uuid: Uuid, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        let group_id = request.group_id.clone();
        let is_new = !self.groups.contains_key(&group_id);
        self.group_or_new(&group_id, now);
        self.cx(&group_id, now, &mut effects, |state, cx| state.join(request, reply, uuid, cx));
        let Some(state) = self.groups.get(&group_id).and_then(Group::classic).filter(|_| is_new) else {
            return effects;
        };
        if state.is_empty() && !state.has_pending_members() {
            // The join was rejected, so the group is not created.
            self.forget(&group_id);
            return effects;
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
        let record = LogRecord::new(group_key(&group_id), Some(value.clone()));
        effects
            .insert(0, Effect::Write { records: vec![record], after: After::Generation { group_id, value } });
        effects
    }

    pub(super) fn sync(&mut self, request: SyncRequest, to: ReplyId, now: Now) -> Vec<Effect> {
        let group_id = request.group_id.clone();
        if self.is_consumer_group(&group_id) {
            return self.consumer_step(&group_id, to, now, |group, step| {
                Response::Sync(group.classic_sync(request, step))
            });
        }
        let mut effects = Vec::new();
        if self.cx(&group_id, now, &mut effects, |state, cx| state.sync(request, to, cx)).is_none() {
            effects.push(Effect::Reply { to, response: Response::Sync(Err(GroupError::UnknownMemberId)) });
        }
        effects
    }

    pub(super) fn heartbeat(&mut self, request: &HeartbeatRequest, to: ReplyId, now: Now) -> Vec<Effect> {
        if self.is_consumer_group(&request.group_id) {
            return self.consumer_step(&request.group_id, to, now, |group, step| {
                Response::Heartbeat(group.classic_heartbeat(request, step))
            });
        }
        let mut effects = Vec::new();
        let result = self.cx(&request.group_id, now, &mut effects, |state, cx| state.heartbeat(request, cx));
        let response = Response::Heartbeat(result.unwrap_or(Err(GroupError::UnknownMemberId)));
        effects.push(Effect::Reply { to, response });
        effects
    }

    pub(super) fn leave(&mut self, request: LeaveRequest, to: ReplyId, now: Now) -> Vec<Effect> {
        let LeaveRequest { group_id, members } = request;
        if self.is_consumer_group(&group_id) {
            return self.consumer_step(&group_id, to, now, |group, step| {
                Response::Leave(Ok(group.classic_leave(members, step)))
            });
        }
        let mut effects = Vec::new();
        let left = if self.groups.get(&group_id).and_then(Group::classic).is_some() {
            self.cx(&group_id, now, &mut effects, |state, cx| state.leave(members, cx)).unwrap_or_default()
        } else {
            let result = Err(GroupError::UnknownMemberId);
            members
                .into_iter()
                .map(|it| MemberLeft { member_id: it.member_id, instance_id: it.instance_id, result })
                .collect()
        };
        effects.push(Effect::Reply { to, response: Response::Leave(Ok(left)) });
        effects
    }
}
