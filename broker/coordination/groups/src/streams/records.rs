//! The records of a streams group, in Kafka's format.

use std::sync::Arc;

use aquifer_coordinator::LogRecord;
pub(super) use aquifer_messages::records::streams_group_member_metadata::{
    Endpoint, KeyValue, StreamsGroupMemberMetadataValue as MemberMetadata,
};
use aquifer_messages::records::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue, StreamsGroupMemberMetadataKey as MemberKey,
    StreamsGroupMetadataKey as GroupKey, StreamsGroupMetadataValue as GroupValue,
    StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as EpochKey,
    StreamsGroupTargetAssignmentMetadataValue as EpochValue, StreamsGroupTopologyKey as TopologyKey,
    streams_group_current_member_assignment as current, streams_group_metadata::LastAssignmentConfig,
    streams_group_target_assignment_member as target,
};

use super::{Task, TaskRole, Tasks, TopologySpec, topology::Topology};
use crate::epochs::{Current, EpochGroup, MemberState, Model, RecordType, StoredRecords, Units, record};

pub(crate) const RECORD_TYPES: &[RecordType] = &[
    RecordType::of::<GroupKey, GroupValue>(),
    RecordType::of_member::<MemberKey, MemberMetadata>(),
    RecordType::of::<EpochKey, EpochValue>(),
    RecordType::of_member::<TargetKey, TargetValue>(),
    RecordType::of_member::<CurrentKey, CurrentValue>(),
    RecordType::of::<TopologyKey, TopologySpec>(),
];

/// The value of [`StreamsModel::validated_topology_epoch`] while tasks cannot be assigned.
pub(super) const NOT_VALIDATED: i32 = -1;

/// The inputs of the assignment at the current group epoch, apart from the members and topics.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StreamsModel {
    /// The epoch of the topology if all its topics exist.
    pub(super) validated_topology_epoch: i32,
    /// The configs that the assignor uses, sorted by name.
    pub(super) assignment_configs: Vec<(String, String)>,
}

impl Default for StreamsModel {
    fn default() -> Self {
        Self { validated_topology_epoch: NOT_VALIDATED, assignment_configs: Vec::new() }
    }
}

impl Model for StreamsModel {
    type Unit = Task;
    type Metadata = MemberMetadata;

    fn instance_id(metadata: &MemberMetadata) -> Option<&str> {
        metadata.instance_id.as_deref()
    }

    fn member_changed(&mut self, _: Option<&MemberMetadata>, _: Option<&MemberMetadata>) {}

    fn group_record(&self, group_id: &str, epoch: i32, metadata_hash: i64) -> LogRecord {
        let configs =
            self.assignment_configs.iter().cloned().map(|(key, value)| LastAssignmentConfig { key, value });
        let value = GroupValue {
            epoch,
            metadata_hash,
            validated_topology_epoch: self.validated_topology_epoch,
            last_assignment_configs: Some(configs.collect()),
            ..GroupValue::default()
        };
        record(&GroupKey { group_id: group_id.to_owned() }, Some(value))
    }

    fn assignment_epoch_record(group_id: &str, epoch: i32, timestamp_ms: i64) -> LogRecord {
        let value = EpochValue { assignment_epoch: epoch, assignment_timestamp: timestamp_ms };
        record(&EpochKey { group_id: group_id.to_owned() }, Some(value))
    }

    fn metadata_record(group_id: &str, member_id: &str, metadata: Option<&MemberMetadata>) -> LogRecord {
        record(
            &MemberKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() },
            metadata.cloned(),
        )
    }

    fn target_record(group_id: &str, member_id: &str, tasks: Option<&Tasks>) -> LogRecord {
        let value = tasks.map(|tasks| {
            let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
                let lists = Task::by_subtopology(tasks, role).into_iter();
                lists
                    .map(|(id, partitions)| target::TaskIds { subtopology_id: id.to_owned(), partitions })
                    .collect()
            });
            TargetValue { active_tasks, standby_tasks, warmup_tasks }
        });
        record(&TargetKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() }, value)
    }

    fn current_record(group_id: &str, member_id: &str, current: Option<&Current<Task>>) -> LogRecord {
        let key = CurrentKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() };
        record(&key, current.map(encode_current))
    }
}

pub(super) fn topology_record(group_id: &str, topology: &Topology) -> LogRecord {
    record(&TopologyKey { group_id: group_id.to_owned() }, Some(topology.spec().clone()))
}

/// Builds the stored part of a group.
pub(super) fn load(stored: &StoredRecords) -> (EpochGroup<StreamsModel>, Option<Topology>) {
    let mut core = EpochGroup::new(StreamsModel::default());
    if let Some((_, value)) = stored.read::<GroupKey, GroupValue>().next() {
        core.load_group(value.epoch, value.metadata_hash);
        let configs = value.last_assignment_configs.into_iter().flatten();
        core.model = StreamsModel {
            validated_topology_epoch: value.validated_topology_epoch,
            assignment_configs: configs.map(|config| (config.key, config.value)).collect(),
        };
    }
    if let Some((_, value)) = stored.read::<EpochKey, EpochValue>().next() {
        core.load_assignment_epoch(value.assignment_epoch, value.assignment_timestamp);
    }
    for (key, metadata) in stored.read::<MemberKey, MemberMetadata>() {
        core.load_metadata(&key.member_id, metadata);
    }
    for (key, value) in stored.read::<TargetKey, TargetValue>() {
        core.load_target(&key.member_id, decode_target(value));
    }
    for (key, value) in stored.read::<CurrentKey, CurrentValue>() {
        core.load_current(&key.member_id, decode_current(value));
    }
    (core, stored.read::<TopologyKey, TopologySpec>().next().map(|(_, spec)| Topology::new(spec)))
}

fn tasks_of(role: TaskRole, subtopology: String, partitions: Vec<i32>) -> impl Iterator<Item = Task> {
    let subtopology: Arc<str> = subtopology.into();
    partitions.into_iter().map(move |partition| Task::new(role, Arc::clone(&subtopology), partition))
}

fn decode_target(value: TargetValue) -> Tasks {
    let roles = TaskRole::ALL.into_iter().zip([value.active_tasks, value.standby_tasks, value.warmup_tasks]);
    let lists = roles.flat_map(|(role, lists)| lists.into_iter().map(move |list| (role, list)));
    lists.flat_map(|(role, list)| tasks_of(role, list.subtopology_id, list.partitions)).collect()
}

fn encode_current(current: &Current<Task>) -> CurrentValue {
    let [active_tasks, standby_tasks, warmup_tasks] = encode_units(&current.assigned);
    let [active, standby, warmup] = encode_units(&current.revoking);
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 1,
            MemberState::Unrevoked => 2,
            MemberState::Unreleased => 3,
        },
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: active,
        standby_tasks_pending_revocation: standby,
        warmup_tasks_pending_revocation: warmup,
    }
}

/// Only active tasks commit offsets, so only their assignment epochs are stored.
fn encode_units(units: &Units<Task>) -> [Vec<current::TaskIds>; 3] {
    TaskRole::ALL.map(|role| {
        let mut epochs = units.iter().filter(|(task, _)| task.role == role).map(|(_, epoch)| *epoch);
        let lists = Task::by_subtopology(units.keys(), role).into_iter().map(|(id, partitions)| {
            let count = if role == TaskRole::Active { partitions.len() } else { 0 };
            let assignment_epochs = Some(epochs.by_ref().take(count).collect());
            current::TaskIds { subtopology_id: id.to_owned(), partitions, assignment_epochs }
        });
        lists.collect()
    })
}

fn decode_current(value: CurrentValue) -> Current<Task> {
    let epoch = value.member_epoch;
    let revoking = [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ];
    Current {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            1 => MemberState::Stable,
            2 => MemberState::Unrevoked,
            // In this state, the next heartbeat computes the member's assignment again.
            _ => MemberState::Unreleased,
        },
        assigned: decode_units([value.active_tasks, value.standby_tasks, value.warmup_tasks], epoch),
        revoking: decode_units(revoking, epoch),
    }
}

fn decode_units(lists: [Vec<current::TaskIds>; 3], member_epoch: i32) -> Units<Task> {
    let mut units = Units::new();
    for (role, lists) in TaskRole::ALL.into_iter().zip(lists) {
        for list in lists {
            let epochs = list.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(member_epoch));
            units.extend(tasks_of(role, list.subtopology_id, list.partitions).zip(epochs));
        }
    }
    units
}
