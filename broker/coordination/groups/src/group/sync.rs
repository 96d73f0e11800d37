//! SyncGroup and Heartbeat: members receive their assignments and keep their sessions alive.

use std::collections::BTreeMap;

use aquifer_coordinator::ReplyId;
use bytes::Bytes;
use tracing::info;

use super::{GroupState, StepContext, Timer};
use crate::{
    GroupError, GroupPhase, HeartbeatRequest, SyncRequest, Synced,
    event::{After, Effect, Response},
};

impl GroupState {
    /// Handles SyncGroup.
    pub(crate) fn sync(&mut self, request: SyncRequest, reply: ReplyId, cx: &mut StepContext<'_>) {
        if let Err(error) = self.validate_sync(&request) {
            return cx.reply(reply, Response::Sync(Err(error)));
        }
        let member_id = request.member_id.as_str();
        match self.phase {
            GroupPhase::PreparingRebalance => {
                cx.reply(reply, Response::Sync(Err(GroupError::RebalanceInProgress)));
            }
            GroupPhase::CompletingRebalance => {
                let before = self.members.update(member_id, |member| member.awaiting_sync.replace(reply));
                // As with joins, respond to an earlier pending sync so that its connection is not blocked.
                if let Some(to) = before.flatten() {
                    cx.reply(to, Response::Sync(Err(GroupError::RebalanceInProgress)));
                }
                self.has_synced(member_id);
                if self.is_leader(member_id) {
                    self.write_assignment(request.assignments, cx);
                }
            }
            GroupPhase::Stable => {
                self.has_synced(member_id);
                let member = self.members.get(member_id).expect("validated above");
                let synced = self.synced(member.assignment.clone());
                cx.reply(reply, Response::Sync(Ok(synced)));
                self.restart_session(member_id, cx.now);
            }
            _ => {
                unreachable!("a validated member is in no empty or dead group")
            }
        }
    }

    /// Continues the sync after the log has accepted or rejected the leader's assignment.
    pub(crate) fn assignment_written(
        &mut self,
        generation_id: i32,
        assignment: &BTreeMap<String, Bytes>,
        value: Bytes,
        taken: Result<(), GroupError>,
        cx: &mut StepContext<'_>,
    ) {
        assert!(
            self.phase == GroupPhase::CompletingRebalance && self.generation_id == generation_id,
            "the owner reports a write before it takes the next event"
        );
        if let Err(error) = taken {
            self.end_syncs(error, cx);
            return self.prepare_rebalance(cx, "the assignment could not be written");
        }
        self.written = Some(value);
        self.has_unwritten_losses = false;
        let ids: Vec<_> = self.members.ids().cloned().collect();
        for member_id in ids {
            let assigned = assignment.get(&member_id).cloned().unwrap_or_default();
            let waiting = self.members.update(&member_id, |member| {
                member.assignment = assigned.clone();
                member.awaiting_sync.take()
            });
            if let Some(to) = waiting.flatten() {
                cx.reply(to, Response::Sync(Ok(self.synced(assigned))));
                self.restart_session(&member_id, cx.now);
            }
        }
        self.transition(GroupPhase::Stable, cx.now);
        info!(group = self.group_id, generation = self.generation_id, "the group is stable");
    }

    /// Handles Heartbeat: checks that the member is in the current generation, and extends its session.
    pub(crate) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        cx: &StepContext<'_>,
    ) -> Result<(), GroupError> {
        self.validate_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation_id != self.generation_id {
            return Err(GroupError::IllegalGeneration);
        }
        self.restart_session(&request.member_id, cx.now);
        match self.phase {
            GroupPhase::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupPhase::CompletingRebalance | GroupPhase::Stable => Ok(()),
            _ => Err(GroupError::UnknownMemberId),
        }
    }

    fn validate_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        self.validate_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation_id != self.generation_id {
            return Err(GroupError::IllegalGeneration);
        }
        // Clients send these fields since KIP-559. A value that is missing on either side matches anything.
        let fits = |given: &Option<String>, ours: &Option<String>| match (given, ours) {
            (Some(given), Some(ours)) => given == ours,
            _ => true,
        };
        if fits(&request.protocol_type, &self.protocol_type)
            && fits(&request.protocol_name, &self.protocol_name)
        {
            Ok(())
        } else {
            Err(GroupError::InconsistentGroupProtocol)
        }
    }

    fn write_assignment(&mut self, assignments: Vec<(String, Bytes)>, cx: &mut StepContext<'_>) {
        let assignment: BTreeMap<_, _> = assignments.into_iter().collect();
        info!(
            group = self.group_id,
            generation = self.generation_id,
            members = self.members.len(),
            "received the assignment from the group leader"
        );
        let (record, value) =
            self.record(|member| assignment.get(&member.member_id).cloned().unwrap_or_default());
        let group_id = self.group_id.clone();
        let after = After::Assignment { group_id, generation_id: self.generation_id, assignment, value };
        cx.effects.push(Effect::Write { records: vec![record], after });
    }

    fn synced(&self, assignment: Bytes) -> Synced {
        Synced {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment,
        }
    }

    fn has_synced(&mut self, member_id: &str) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            self.timers.cancel(&Timer::Sync);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        GroupConfig,
        shard::scene::{Scene, sync},
    };

    #[test]
    fn a_sync_that_follows_the_leaders_restarts_the_session() {
        let mut scene = Scene::new(GroupConfig::default());
        let (a, b) = (scene.join_twice("a").1, scene.join_twice("b").1);
        scene.advance(6_000);
        let mut joined = [scene.joined(a), scene.joined(b)].map(|it| it.expect("formed").expect("joined"));
        joined.sort_by_key(|it| it.leader != it.member_id);
        let [leader, follower] = &joined;
        assert!(matches!(scene.sync(sync(leader)), Some(Ok(_))));

        // The session timeout is 10 seconds.
        scene.advance(6_000);
        assert_eq!(scene.heartbeat(leader), Ok(()));
        assert!(matches!(scene.sync(sync(follower)), Some(Ok(_))));
        scene.advance(9_000);
        assert_eq!(scene.heartbeat(follower), Ok(()));
    }
}
