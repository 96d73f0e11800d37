//! Converts between a consumer group and Kafka's records for it.

use std::collections::BTreeSet;

use aquifer_coordinator::LogRecord;
use aquifer_messages::records::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, ConsumerGroupMemberMetadataKey as MemberKey,
    ConsumerGroupMemberMetadataValue as MemberValue, ConsumerGroupMetadataKey as GroupKey,
    ConsumerGroupMetadataValue as GroupValue, ConsumerGroupPartitionMetadataKey as TopicsKey,
    ConsumerGroupPartitionMetadataValue as TopicsValue, ConsumerGroupRegularExpressionKey as RegexKey,
    ConsumerGroupRegularExpressionValue as RegexValue, ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as AssignmentKey,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentValue,
    consumer_group_current_member_assignment::TopicPartitions,
    consumer_group_member_metadata::{ClassicMemberMetadata, ClassicProtocol},
    consumer_group_target_assignment_member::TopicPartition,
};
use aquifer_types::{LogIndex, TopicId};
use uuid::Uuid;

use super::{
    ConsumerGroup, PartitionId, Resolution,
    model::{ClassicMetadata, ConsumerModel, Metadata, Subscription},
};
use crate::{
    Protocol,
    epochs::{Current, MemberState, Model, RecordType, Step, StoredRecords, Units, record},
};

pub(crate) const RECORD_TYPES: &[RecordType] = &[
    RecordType::of::<GroupKey, GroupValue>(),
    // Only Kafka 4.0 and earlier write this type. It is deleted with its group.
    RecordType::of::<TopicsKey, TopicsValue>(),
    RecordType::of_member::<MemberKey, MemberValue>(),
    RecordType::of::<AssignmentKey, AssignmentValue>(),
    RecordType::of_member::<TargetKey, TargetValue>(),
    RecordType::of_member::<CurrentKey, CurrentValue>(),
    RecordType::of::<RegexKey, RegexValue>(),
];

impl Model for ConsumerModel {
    type Unit = PartitionId;
    type Metadata = Metadata;

    fn instance_id(metadata: &Metadata) -> Option<&str> {
        metadata.instance_id.as_deref()
    }

    fn member_changed(&mut self, before: Option<&Metadata>, after: Option<&Metadata>) {
        // Adding first keeps the resolution of a regular expression that both values have.
        if let Some(after) = after {
            self.count_member(after, true);
        }
        if let Some(before) = before {
            self.count_member(before, false);
        }
    }

    fn group_record(&self, group_id: &str, epoch: i32, metadata_hash: i64) -> LogRecord {
        record(&GroupKey { group_id: group_id.into() }, Some(GroupValue { epoch, metadata_hash }))
    }

    fn assignment_epoch_record(group_id: &str, epoch: i32, timestamp_ms: i64) -> LogRecord {
        let value = AssignmentValue { assignment_epoch: epoch, assignment_timestamp: timestamp_ms };
        record(&AssignmentKey { group_id: group_id.into() }, Some(value))
    }

    fn metadata_record(group_id: &str, member_id: &str, metadata: Option<&Metadata>) -> LogRecord {
        let protocol =
            |it: &Protocol| ClassicProtocol { name: it.name.clone(), metadata: it.metadata.clone() };
        let value = metadata.map(|metadata| MemberValue {
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            subscribed_topic_names: metadata.subscription.topics.iter().cloned().collect(),
            subscribed_topic_regex: Some(metadata.subscription.regex.clone()),
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            server_assignor: metadata.assignor.clone(),
            classic_member_metadata: metadata.classic.as_ref().map(|classic| ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                supported_protocols: classic.protocols.iter().map(protocol).collect(),
            }),
        });
        record(&MemberKey { group_id: group_id.into(), member_id: member_id.into() }, value)
    }

    fn target_record(group_id: &str, member_id: &str, target: Option<&BTreeSet<PartitionId>>) -> LogRecord {
        let topic =
            |(topic_id, partitions): (TopicId, _)| TopicPartition { topic_id: topic_id.0, partitions };
        let value = target.map(|target| TargetValue {
            topic_partitions: PartitionId::by_topic(target).into_iter().map(topic).collect(),
        });
        record(&TargetKey { group_id: group_id.into(), member_id: member_id.into() }, value)
    }

    fn current_record(group_id: &str, member_id: &str, current: Option<&Current<PartitionId>>) -> LogRecord {
        let value = current.map(|current| CurrentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: match current.state {
                MemberState::Stable => 0,
                MemberState::Unrevoked => 1,
                MemberState::Unreleased => 2,
            },
            assigned_partitions: encode_units(&current.assigned),
            partitions_pending_revocation: encode_units(&current.revoking),
        });
        record(&CurrentKey { group_id: group_id.into(), member_id: member_id.into() }, value)
    }
}

/// The record of a regular expression, or its tombstone.
pub(super) fn regex_record(group_id: &str, regex: &str, resolution: Option<&Resolution>) -> LogRecord {
    let value = resolution.map(|resolution| RegexValue {
        topics: resolution.topics.iter().cloned().collect(),
        version: resolution.version.0.cast_signed(),
        timestamp: resolution.timestamp_ms,
    });
    record(&RegexKey { group_id: group_id.into(), regular_expression: regex.into() }, value)
}

impl ConsumerGroup {
    /// Builds a group from its records, and starts its deadlines.
    pub(crate) fn load(stored: &StoredRecords, step: &Step<'_>) -> Self {
        let mut group = Self::empty();
        let core = &mut group.core;
        for (_, value) in stored.read::<GroupKey, GroupValue>() {
            core.load_group(value.epoch, value.metadata_hash);
        }
        for (_, value) in stored.read::<AssignmentKey, AssignmentValue>() {
            core.load_assignment_epoch(value.assignment_epoch, value.assignment_timestamp);
        }
        for (key, value) in stored.read::<MemberKey, MemberValue>() {
            let metadata = decode_metadata(value, &core.model);
            core.load_metadata(&key.member_id, metadata);
        }
        for (key, value) in stored.read::<TargetKey, TargetValue>() {
            let target = value
                .topic_partitions
                .into_iter()
                .flat_map(|topic| partitions(topic.topic_id, topic.partitions));
            core.load_target(&key.member_id, target.collect());
        }
        for (key, value) in stored.read::<CurrentKey, CurrentValue>() {
            core.load_current(&key.member_id, decode_current(value));
        }
        for (key, value) in stored.read::<RegexKey, RegexValue>() {
            core.model.set_resolution(Resolution {
                regex: key.regular_expression,
                topics: value.topics.into_iter().collect(),
                version: LogIndex(value.version.cast_unsigned()),
                timestamp_ms: value.timestamp,
            });
        }
        group.start_deadlines(step);
        group
    }

    pub(super) fn start_deadlines(&mut self, step: &Step<'_>) {
        let settings = step.config.options.consumer_group(step.image, step.group_id);
        self.core.start_deadlines(step.now, |metadata| {
            let session_ms =
                metadata.classic.as_ref().map_or(settings.session_timeout_ms, |it| it.session_timeout_ms);
            (session_ms.into(), metadata.rebalance_timeout_ms.into())
        });
    }
}

fn decode_metadata(value: MemberValue, model: &ConsumerModel) -> Metadata {
    let topics = value.subscribed_topic_names.into_iter().collect();
    let regex = value.subscribed_topic_regex.unwrap_or_default();
    let protocol = |it: ClassicProtocol| Protocol { name: it.name, metadata: it.metadata };
    // An absent tagged field is decoded as a value without protocols.
    let classic = value.classic_member_metadata.filter(|classic| !classic.supported_protocols.is_empty());
    Metadata {
        instance_id: value.instance_id,
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        subscription: model.intern(Subscription { topics, regex }),
        assignor: value.server_assignor,
        classic: classic.map(|classic| ClassicMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.supported_protocols.into_iter().map(protocol).collect(),
        }),
    }
}

fn decode_current(value: CurrentValue) -> Current<PartitionId> {
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            // In this state the next heartbeat reconciles the member, which also suits a state that this release does not know.
            _ => MemberState::Unreleased,
        },
        assigned: decode_units(value.assigned_partitions, value.member_epoch),
        revoking: decode_units(value.partitions_pending_revocation, value.member_epoch),
    }
}

fn encode_units(units: &Units<PartitionId>) -> Vec<TopicPartitions> {
    let mut epochs = units.values().copied();
    let topics =
        PartitionId::by_topic(units.keys()).into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id: topic_id.0,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        });
    topics.collect()
}

/// A partition without an assignment epoch counts as assigned in the member's epoch.
fn decode_units(topics: Vec<TopicPartitions>, member_epoch: i32) -> Units<PartitionId> {
    let units = topics.into_iter().flat_map(|topic| {
        let epochs =
            topic.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(member_epoch.max(0)));
        partitions(topic.topic_id, topic.partitions).zip(epochs)
    });
    units.collect()
}

fn partitions(topic_id: Uuid, indexes: Vec<i32>) -> impl Iterator<Item = PartitionId> {
    indexes.into_iter().map(move |index| PartitionId { topic_id: TopicId(topic_id), index })
}
