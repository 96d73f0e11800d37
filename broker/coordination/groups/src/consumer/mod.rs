//! Consumer groups (KIP-848): the coordinator assigns the partitions, and each member converges through its own heartbeats.

mod assignor;
mod classic;
mod embedded;
mod handle;
mod heartbeat;
mod migration;
mod model;
mod pattern;
mod records;
mod regexes;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use aquifer_types::LogIndex;

pub(crate) use records::RECORD_TYPES;
pub(crate) use regexes::Resolution;
pub use request::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, ConsumerMemberDescription, PartitionId,
};

use self::model::ConsumerModel;
use crate::{
    CommitRequest, DetailedError, FetchingMember, GroupConfig, GroupError, GroupKind, GroupPhase,
    LeaveHeartbeat,
    epochs::{EpochGroup, EpochKind, Member, MemberId, STATIC_LEAVE_EPOCH, Step},
};

/// The protocol type of the classic members that a consumer group accepts.
const PROTOCOL_TYPE: &str = "consumer";

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    core: EpochGroup<ConsumerModel>,
    /// The metadata index for which the metadata hash was computed.
    hashed_at: Option<LogIndex>,
    /// Set by a change after which the shard converts the group to a classic group.
    downgrade: Option<Downgrade>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Downgrade {
    KeepAssignment,
    Rebalance,
}

impl ConsumerGroup {
    /// Creates an empty group.
    pub(crate) fn create(step: &mut Step<'_>) -> Self {
        let group = Self::empty();
        group.core.write_group(step);
        group
    }

    fn empty() -> Self {
        Self { core: EpochGroup::new(ConsumerModel::default()), hashed_at: None, downgrade: None }
    }

    pub(crate) fn describe(&self, group_id: &str, config: &GroupConfig) -> ConsumerDescription {
        let members = self.core.members().values().map(|member| ConsumerMemberDescription {
            member_id: member.id.to_string(),
            instance_id: member.metadata.instance_id.clone(),
            rack_id: member.metadata.rack_id.clone(),
            epoch: member.current.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            topics: member.metadata.subscription.topics.iter().cloned().collect(),
            regex: member.metadata.subscription.regex.clone(),
            assignment: member.current.held().copied().collect(),
            target: member.target.clone(),
            is_classic: member.metadata.classic.is_some(),
        });
        ConsumerDescription {
            group_id: group_id.to_owned(),
            state: self.core.phase(),
            group_epoch: self.core.epoch(),
            assignment_epoch: self.core.assignment_epoch(),
            assignor: self.core.model.assignor(config).name().to_owned(),
            members: members.collect(),
        }
    }

    fn remove_members(&mut self, member_ids: &[MemberId], step: &mut Step<'_>) {
        if member_ids.is_empty() {
            return;
        }
        self.core.remove_members(member_ids, step);
        self.delete_unused_regexes(step);
        let hash = self.current_hash(step);
        self.core.set_metadata_hash(hash, step);
        if self.may_downgrade(step) {
            self.downgrade = Some(Downgrade::Rebalance);
        }
    }

    fn member(&self, member_id: &str) -> Result<&Member<ConsumerModel>, GroupError> {
        self.core.members().get(member_id).ok_or(GroupError::UnknownMemberId)
    }
}

impl Member<ConsumerModel> {
    /// The error for an offset request with the wrong epoch.
    fn stale_epoch(&self) -> GroupError {
        if self.metadata.classic.is_some() {
            GroupError::IllegalGeneration
        } else {
            GroupError::StaleMemberEpoch
        }
    }

    fn assigned(&self) -> BTreeSet<PartitionId> {
        self.current.assigned.keys().copied().collect()
    }
}

impl EpochKind for ConsumerGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Consumer
    }

    fn phase(&self) -> GroupPhase {
        self.core.phase()
    }

    fn member_count(&self) -> usize {
        self.core.members().len()
    }

    fn next_ms(&self) -> Option<i64> {
        self.core.next_ms()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let expired = self.core.take_expired(step);
        self.remove_members(&expired, step);
    }

    fn skip_lost_epochs(&mut self, step: &mut Step<'_>) {
        self.core.skip_lost_epochs(step);
    }

    fn leave(&mut self, request: &LeaveHeartbeat, step: &mut Step<'_>) -> Result<(), DetailedError> {
        let member_id = self.core.identify(&request.member_id, request.instance_id.as_deref())?.id.clone();
        tracing::info!(group = step.group_id, %member_id, epoch = request.epoch, "a member left the group");
        if request.epoch == STATIC_LEAVE_EPOCH {
            self.core.suspend(&member_id, step);
        } else {
            self.remove_members(&[member_id], step);
        }
        Ok(())
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.core.model.may_subscribe_to(topic)
    }

    fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let (epoch, in_transaction) = (request.generation_id, request.transaction.is_some());
        // Producers before KIP-447 do not name the member.
        let is_anonymous = epoch == -1 && request.member_id.is_empty() && request.instance_id.is_none();
        if (epoch < 0 && self.core.members().is_empty()) || (in_transaction && is_anonymous) {
            return Ok(());
        }
        let member = self.member(&request.member_id)?;
        if !in_transaction && member.metadata.classic.is_none() && !request.understands_group_id_not_found {
            return Err(GroupError::UnsupportedVersion);
        }
        let partitions = request
            .offsets
            .iter()
            .map(|(partition, offset)| PartitionId { topic_id: offset.topic_id, index: partition.partition });
        if member.current.may_commit(epoch, partitions) { Ok(()) } else { Err(member.stale_epoch()) }
    }

    fn check_fetch(&self, fetching: &FetchingMember) -> Result<(), GroupError> {
        let member = self.member(&fetching.member_id)?;
        if member.current.epoch == fetching.epoch { Ok(()) } else { Err(member.stale_epoch()) }
    }
}
