//! Serves members that use the classic protocol in a consumer group, while the group migrates.
//!
//! The member epoch is the member's generation. JoinGroup reconciles the member, SyncGroup delivers its assignment, and Heartbeat
//! reports a rebalance whenever the member has to join again. No member is the leader.

use std::sync::Arc;

use aquifer_group_configs::MigrationPolicy;
use uuid::Uuid;

use super::{
    ConsumerGroup, Downgrade, PROTOCOL_TYPE,
    embedded::{encode_assignment, member_subscription},
    model::{ClassicMetadata, ConsumerModel, Metadata, Subscription},
};
use crate::{
    GroupError, GroupPhase, HeartbeatRequest, JoinRefused, JoinRequest, JoinResponse, Joined, LeavingMember,
    MemberLeft, SyncRequest, SyncResponse, Synced,
    epochs::{Deadline, Member, MemberState, Step},
};

impl ConsumerGroup {
    pub(crate) fn classic_join(
        &mut self,
        request: JoinRequest,
        uuid: Uuid,
        step: &mut Step<'_>,
    ) -> JoinResponse {
        let sent_id = request.member_id.clone();
        let prefix = request.instance_id.as_deref().unwrap_or(&request.client_id);
        let member_id = if sent_id.is_empty() { format!("{prefix}-{uuid}") } else { sent_id.clone() };
        self.join_as(&member_id, request, step).map_err(|error| JoinRefused {
            error,
            member_id: if error == GroupError::MemberIdRequired { member_id } else { sent_id },
        })
    }

    fn join_as(
        &mut self,
        member_id: &str,
        request: JoinRequest,
        step: &mut Step<'_>,
    ) -> Result<Joined, GroupError> {
        if step.config.options.consumer.migration_policy == MigrationPolicy::Disabled {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let settings = step.config.options.consumer_group(step.image, step.group_id);
        let (instance_id, is_new) = (request.instance_id.as_deref(), request.member_id.is_empty());
        self.core.check_capacity(member_id, instance_id, settings.max_size)?;
        let is_shared =
            request.protocols.iter().any(|it| self.core.model.all_classic_members_support(&it.name));
        if request.protocol_type != PROTOCOL_TYPE || !is_shared {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if is_new && instance_id.is_none() && request.requires_known_member_id {
            return Err(GroupError::MemberIdRequired);
        }
        if !is_new && instance_id.is_some() {
            self.core.identify(member_id, instance_id)?;
        }
        let protocol_name = request.protocols[0].name.clone();
        let embedded = member_subscription(&request.protocols, None, step.image)?;

        let replaced = instance_id.filter(|_| is_new).and_then(|id| self.core.static_member(id));
        let replaced = replaced.map(|old| (Arc::clone(&old.id), old.metadata.classic.is_none()));
        if let Some((old_id, _)) = &replaced {
            self.core.replace_member(old_id, member_id, step);
        }
        let metadata = Metadata {
            instance_id: request.instance_id,
            rack_id: embedded.rack_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            subscription: self
                .core
                .model
                .intern(Subscription { topics: embedded.topics, regex: String::new() }),
            assignor: None,
            classic: Some(ClassicMetadata {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols,
            }),
        };
        let subscription_changed = self.update_member(member_id, metadata, step);
        self.assign_if_due(settings.assignment_interval_ms, step);
        self.reconcile(member_id, Some(&embedded.owned), subscription_changed, step);
        self.core.cancel_deadline(Deadline::Join, member_id);
        self.core.set_deadline(Deadline::Session, member_id, request.session_timeout_ms.into(), step.now);
        self.core.set_deadline(Deadline::Sync, member_id, request.rebalance_timeout_ms.into(), step.now);

        // The classic group would reject a SyncGroup that names another protocol than its own.
        if replaced.is_some_and(|(_, used_consumer_protocol)| used_consumer_protocol)
            && self.may_downgrade(step)
            && self.classic_protocol() == Some(&protocol_name)
        {
            let is_stable = self.core.phase() == GroupPhase::Stable;
            self.downgrade = Some(if is_stable { Downgrade::KeepAssignment } else { Downgrade::Rebalance });
        }
        Ok(Joined {
            member_id: member_id.to_owned(),
            generation_id: self.member(member_id)?.current.epoch,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(protocol_name),
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    pub(crate) fn classic_sync(&mut self, request: SyncRequest, step: &Step<'_>) -> SyncResponse {
        let member_id = request.member_id.as_str();
        let (member, classic) =
            self.classic_member(member_id, request.instance_id.as_deref(), request.generation_id)?;
        // A member that joined before the group was converted names the protocol that the classic group had selected.
        let is_supported = |name: &String| classic.protocols.iter().any(|protocol| protocol.name == *name);
        if request.protocol_type.as_ref().is_some_and(|it| it != PROTOCOL_TYPE)
            || !request.protocol_name.as_ref().is_none_or(is_supported)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let (session_ms, rebalance_ms) = (classic.session_timeout_ms, member.metadata.rebalance_timeout_ms);
        // A member that must revoke partitions keeps its epoch, and learns of the revocation from this response.
        if member.current.epoch < self.core.assignment_epoch()
            && member.current.state != MemberState::Unrevoked
        {
            self.core.ensure_deadline(Deadline::Join, member_id, rebalance_ms.into(), step.now);
            return Err(GroupError::RebalanceInProgress);
        }
        let assignment =
            encode_assignment(member.current.assigned.keys(), &classic.protocols[0].metadata, step.image);
        self.core.cancel_deadline(Deadline::Sync, member_id);
        self.core.set_deadline(Deadline::Session, member_id, session_ms.into(), step.now);
        Ok(Synced { protocol_type: request.protocol_type, protocol_name: request.protocol_name, assignment })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let member_id = request.member_id.as_str();
        let (_, classic) =
            self.classic_member(member_id, request.instance_id.as_deref(), request.generation_id)?;
        let session_ms = classic.session_timeout_ms;
        self.core.set_deadline(Deadline::Session, member_id, session_ms.into(), step.now);
        // The group may have no other members whose heartbeats would do this.
        self.refresh_epoch(false, step);
        self.assign_if_due(
            step.config.options.consumer_group(step.image, step.group_id).assignment_interval_ms,
            step,
        );

        let Member { metadata, target, current, .. } = self.member(member_id)?;
        let must_join = match current.state {
            _ if current.epoch < self.core.assignment_epoch() => true,
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => {
                target.iter().all(|it| current.holds(it) || self.core.owners(it).is_empty())
            }
        };
        if !must_join {
            return Ok(());
        }
        let rebalance_ms = metadata.rebalance_timeout_ms;
        self.core.ensure_deadline(Deadline::Join, member_id, rebalance_ms.into(), step.now);
        Err(GroupError::RebalanceInProgress)
    }

    /// LeaveGroup. Administrators also use it to remove members of the consumer protocol.
    pub(crate) fn classic_leave(
        &mut self,
        leaving: Vec<LeavingMember>,
        step: &mut Step<'_>,
    ) -> Vec<MemberLeft> {
        let mut removed = Vec::new();
        let results = leaving.into_iter().map(|LeavingMember { member_id, instance_id, .. }| {
            let member = match instance_id.as_deref() {
                Some(id) if member_id.is_empty() => {
                    self.core.static_member(id).ok_or(GroupError::UnknownMemberId)
                }
                id => self.core.identify(&member_id, id).map_err(GroupError::from),
            };
            let result = member.map(|member| removed.push(Arc::clone(&member.id)));
            MemberLeft { member_id, instance_id, result }
        });
        let results = results.collect();
        self.remove_members(&removed, step);
        results
    }

    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation_id: i32,
    ) -> Result<(&Member<ConsumerModel>, &ClassicMetadata), GroupError> {
        let member = self.core.identify(member_id, instance_id)?;
        let classic = member.metadata.classic.as_ref().ok_or(GroupError::UnknownMemberId)?;
        if member.current.epoch == generation_id {
            Ok((member, classic))
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }
}
