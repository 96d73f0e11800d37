//! The metadata of a share group's members, and the group's records in Kafka's format.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use aquifer_coordinator::LogRecord;
use aquifer_messages::records::{
    ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue, ShareGroupMemberMetadataKey as MemberKey,
    ShareGroupMemberMetadataValue as MemberValue, ShareGroupMetadataKey as GroupKey,
    ShareGroupMetadataValue as GroupValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue, ShareGroupTargetAssignmentMetadataKey as EpochKey,
    ShareGroupTargetAssignmentMetadataValue as EpochValue,
    share_group_current_member_assignment::TopicPartitions,
    share_group_target_assignment_member::TopicPartition,
};
use aquifer_types::TopicId;
use uuid::Uuid;

use crate::{
    PartitionId,
    epochs::{Current, EpochGroup, Model, RecordType, StoredRecords, record},
};

pub(crate) const RECORD_TYPES: &[RecordType] = &[
    RecordType::of_member::<MemberKey, MemberValue>(),
    RecordType::of::<GroupKey, GroupValue>(),
    RecordType::of::<EpochKey, EpochValue>(),
    RecordType::of_member::<TargetKey, TargetValue>(),
    RecordType::of_member::<CurrentKey, CurrentValue>(),
    RecordType::of::<ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue>(),
];

/// Kafka's number for the only state that a member of a share group can have.
const STABLE: i8 = 0;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    /// Shared, so that a heartbeat without a subscription neither copies nor compares the names.
    pub(super) topics: Arc<BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub(crate) struct ShareModel {
    /// The number of members that subscribe to each topic.
    subscribers: BTreeMap<String, usize>,
}

impl ShareModel {
    /// The topics that any member subscribes to.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.subscribers.keys().map(String::as_str)
    }
}

impl Model for ShareModel {
    type Unit = PartitionId;
    type Metadata = Metadata;

    fn instance_id(_metadata: &Metadata) -> Option<&str> {
        None
    }

    fn member_changed(&mut self, before: Option<&Metadata>, after: Option<&Metadata>) {
        for topic in after.into_iter().flat_map(|metadata| metadata.topics.iter()) {
            *self.subscribers.entry(topic.clone()).or_default() += 1;
        }
        for topic in before.into_iter().flat_map(|metadata| metadata.topics.iter()) {
            match self.subscribers.get_mut(topic) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.subscribers.remove(topic),
            }
        }
    }

    fn group_record(&self, group_id: &str, epoch: i32, metadata_hash: i64) -> LogRecord {
        record(&GroupKey { group_id: group_id.to_owned() }, Some(GroupValue { epoch, metadata_hash }))
    }

    fn assignment_epoch_record(group_id: &str, epoch: i32, timestamp_ms: i64) -> LogRecord {
        let value = EpochValue { assignment_epoch: epoch, assignment_timestamp: timestamp_ms };
        record(&EpochKey { group_id: group_id.to_owned() }, Some(value))
    }

    fn metadata_record(group_id: &str, member_id: &str, metadata: Option<&Metadata>) -> LogRecord {
        let value = metadata.map(|metadata| MemberValue {
            rack_id: metadata.rack_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            subscribed_topic_names: metadata.topics.iter().cloned().collect(),
        });
        record(&MemberKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() }, value)
    }

    fn target_record(group_id: &str, member_id: &str, target: Option<&BTreeSet<PartitionId>>) -> LogRecord {
        let value = target.map(|target| {
            let topics = PartitionId::by_topic(target).into_iter();
            let topics = topics.map(|(id, partitions)| TopicPartition { topic_id: id.0, partitions });
            TargetValue { topic_partitions: topics.collect() }
        });
        record(&TargetKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() }, value)
    }

    fn current_record(group_id: &str, member_id: &str, current: Option<&Current<PartitionId>>) -> LogRecord {
        let value = current.map(|current| {
            let topics = PartitionId::by_topic(current.assigned.keys()).into_iter();
            let topics = topics.map(|(id, partitions)| TopicPartitions { topic_id: id.0, partitions });
            CurrentValue {
                member_epoch: current.epoch,
                previous_member_epoch: current.previous_epoch,
                state: STABLE,
                assigned_partitions: topics.collect(),
            }
        });
        record(&CurrentKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() }, value)
    }
}

/// Builds the epochs, members and assignments from the records that exist.
pub(super) fn load(stored: &StoredRecords) -> EpochGroup<ShareModel> {
    let mut core = EpochGroup::new(ShareModel::default());
    for (_, value) in stored.read::<GroupKey, GroupValue>() {
        core.load_group(value.epoch, value.metadata_hash);
    }
    for (_, value) in stored.read::<EpochKey, EpochValue>() {
        core.load_assignment_epoch(value.assignment_epoch, value.assignment_timestamp);
    }
    for (key, value) in stored.read::<MemberKey, MemberValue>() {
        let MemberValue { rack_id, client_id, client_host, subscribed_topic_names } = value;
        let topics = Arc::new(subscribed_topic_names.into_iter().collect());
        core.load_metadata(&key.member_id, Metadata { rack_id, client_id, client_host, topics });
    }
    for (key, value) in stored.read::<TargetKey, TargetValue>() {
        let topics = value.topic_partitions.into_iter();
        core.load_target(
            &key.member_id,
            topics.flat_map(|it| partitions(it.topic_id, it.partitions)).collect(),
        );
    }
    for (key, value) in stored.read::<CurrentKey, CurrentValue>() {
        let assigned =
            value.assigned_partitions.into_iter().flat_map(|it| partitions(it.topic_id, it.partitions));
        let current = Current {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            assigned: assigned.map(|partition| (partition, 0)).collect(),
            ..Current::default()
        };
        core.load_current(&key.member_id, current);
    }
    core
}

fn partitions(topic_id: Uuid, indexes: Vec<i32>) -> impl Iterator<Item = PartitionId> {
    indexes.into_iter().map(move |index| PartitionId { topic_id: TopicId(topic_id), index })
}
