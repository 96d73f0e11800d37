//! Converts a classic group that has members to a consumer group, and back. The members keep their partitions.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_coordinator::LogRecord;

use super::{
    ConsumerGroup, Downgrade, PROTOCOL_TYPE, PartitionId,
    embedded::{decode_assignment, encode_assignment, member_subscription},
    model::{ClassicMetadata, Metadata, Subscription},
};
use crate::{
    DetailedError, GroupError,
    epochs::{Current, MemberState, Step, Units},
    group::{GroupState, group_key},
    schema::{GroupMetadataValue, MemberMetadata},
};

/// A group whose classic record would be larger stays a consumer group, because the log might reject the record.
const MAX_CLASSIC_RECORD_BYTES: usize = 900 * 1024;

impl ConsumerGroup {
    /// Builds the consumer group that replaces a classic group with members. [`write_upgraded`](Self::write_upgraded) stores it.
    pub(crate) fn upgrade(classic: &GroupState, step: &Step<'_>) -> Result<Self, DetailedError> {
        let refuse = |reason: &str| {
            GroupError::GroupIdNotFound.with(format!(
                "Classic group {} cannot be converted to a consumer group: {reason}.",
                step.group_id
            ))
        };
        let options = &step.config.options.consumer;
        if !options.migration_policy.allows_upgrade() {
            return Err(refuse("group.consumer.migration.policy does not allow it"));
        } else if !classic.is_consumer_group() {
            return Err(refuse("its members are not consumers"));
        } else if classic.members.len() > options.max_size {
            return Err(refuse("it has more members than group.consumer.max.size allows"));
        }
        let mut group = Self::empty();
        let (core, epoch) = (&mut group.core, classic.generation_id);
        core.load_group(epoch, 0);
        core.load_assignment_epoch(epoch, 0);
        let mut reported = Vec::new();
        for member in classic.members.iter() {
            let protocols = &member.subscription.protocols;
            let (subscription, assignment) =
                member_subscription(protocols, classic.protocol_name.as_deref(), step.image)
                    .ok()
                    .zip(decode_assignment(&member.assignment, step.image))
                    .ok_or_else(|| {
                        refuse("a member's subscription or assignment is malformed or too large")
                    })?;
            if assignment.has_user_data {
                return Err(refuse(
                    "its assignor adds user data to assignments; switch to a standard assignor first",
                ));
            }
            let metadata = Metadata {
                instance_id: member.instance_id.clone(),
                rack_id: subscription.rack_id,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.subscription.rebalance_timeout_ms,
                subscription: core
                    .model
                    .intern(Subscription { topics: subscription.topics, regex: String::new() }),
                assignor: None,
                classic: Some(ClassicMetadata {
                    session_timeout_ms: member.subscription.session_timeout_ms,
                    protocols: protocols.clone(),
                }),
            };
            core.load_metadata(&member.member_id, metadata);
            let assigned = assignment.partitions.iter().map(|partition| (*partition, epoch)).collect();
            core.load_current(
                &member.member_id,
                Current { epoch, previous_epoch: epoch, assigned, ..Current::default() },
            );
            core.load_target(&member.member_id, assignment.partitions);
            reported.push((&member.member_id, subscription.owned));
        }
        for (member_id, owned) in reported {
            group.keep_unrevoked(member_id, owned);
        }
        Ok(group)
    }

    /// A cooperative member keeps consuming during a rebalance. It may still be using partitions that it reported when it joined,
    /// and that the classic group has assigned to no member.
    fn keep_unrevoked(&mut self, member_id: &str, owned: BTreeSet<PartitionId>) {
        let Ok(member) = self.member(member_id) else { return };
        let unassigned = owned.into_iter().filter(|partition| self.core.owners(partition).is_empty());
        let revoking: Units<_> = unassigned.map(|partition| (partition, member.current.epoch)).collect();
        if !revoking.is_empty() {
            let current = Current { state: MemberState::Unrevoked, revoking, ..member.current.clone() };
            self.core.load_current(member_id, current);
        }
    }

    /// Writes the records of an upgraded group and starts its deadlines. `was_stable` is false if a rebalance was in progress.
    pub(crate) fn write_upgraded(&mut self, was_stable: bool, step: &mut Step<'_>) {
        let hash = self.current_hash(step);
        self.core.load_group(self.core.epoch() + i32::from(!was_stable), hash);
        self.core.write_all(step);
        self.start_deadlines(step);
        tracing::info!(group = step.group_id, "converting a classic group to a consumer group");
    }

    /// Whether only classic members are left, and the options allow a classic group of them.
    pub(super) fn may_downgrade(&self, step: &Step<'_>) -> bool {
        let members = self.core.members().len();
        (1..=step.config.max_size).contains(&members)
            && self.core.model.classic_members == members
            && step.config.options.consumer.migration_policy.allows_downgrade()
    }

    /// The protocol that all classic members support and most of them prefer.
    pub(super) fn classic_protocol(&self) -> Option<&String> {
        let mut votes = BTreeMap::new();
        for classic in self.core.members().values().filter_map(|member| member.metadata.classic.as_ref()) {
            let vote =
                classic.protocols.iter().find(|it| self.core.model.all_classic_members_support(&it.name))?;
            *votes.entry(&vote.name).or_insert(0_usize) += 1;
        }
        votes.into_iter().rev().max_by_key(|(_, count)| *count).map(|(name, _)| name)
    }

    /// The classic group that replaces this group, and its record, if the current step calls for a downgrade.
    pub(crate) fn take_downgrade(&mut self, step: &Step<'_>) -> Option<(GroupState, LogRecord)> {
        let downgrade = self.downgrade.take()?;
        let protocol = self.classic_protocol()?;
        let members = self.core.members().values().map(|member| {
            let classic = member.metadata.classic.as_ref()?;
            let subscription = classic.protocols.iter().find(|it| it.name == *protocol)?.metadata.clone();
            Some(MemberMetadata {
                member_id: member.id.to_string(),
                instance_id: member.metadata.instance_id.clone(),
                client_id: member.metadata.client_id.clone(),
                client_host: member.metadata.client_host.clone(),
                rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: encode_assignment(member.current.assigned.keys(), &subscription, step.image),
                subscription,
            })
        });
        let members: Vec<_> = members.collect::<Option<_>>()?;
        let value = GroupMetadataValue {
            protocol_type: PROTOCOL_TYPE.to_owned(),
            // Reconciled members have this epoch, so their next heartbeat is valid.
            generation: self.core.assignment_epoch(),
            protocol: Some(protocol.clone()),
            // A classic group without a leader rebalances when it is loaded.
            leader: members
                .first()
                .filter(|_| downgrade == Downgrade::KeepAssignment)
                .map(|it| it.member_id.clone()),
            current_state_timestamp_ms: step.now.wall_ms,
            members,
        };
        let encoded = Some(value.encode()).filter(|encoded| encoded.len() <= MAX_CLASSIC_RECORD_BYTES)?;
        tracing::info!(group = step.group_id, "converting a consumer group to a classic group");
        let classic = GroupState::replay(step.group_id.to_owned(), value, encoded.clone(), step.now);
        Some((classic, LogRecord::new(group_key(step.group_id), Some(encoded))))
    }
}
