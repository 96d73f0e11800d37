//! StreamsGroupDescribe: the topology, the members and their tasks.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_groups::streams::{
    StreamsGroupDescription, StreamsMemberDescription, Task, TaskOffsets, TaskRole, Tasks, TopicInfo,
    TopologySpec, topology_topics,
};
use aquifer_server::handler::{Answer, ApiError, Call, distinct, join_bounded, text};
use kafka_protocol::messages::{
    GroupId, StreamsGroupDescribeRequest as Request, StreamsGroupDescribeResponse as Response, TopicName,
    streams_group_describe_response::{self as wire, DescribedGroup},
};

use super::{api_error, check_enabled};

/// The `topology_description_status` of a group without a stored description.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: Request| async move {
        let with_operations = request.include_authorized_operations;
        let description_status =
            if request.include_topology_description { DESCRIPTION_NOT_STORED } else { 0 };
        let described = distinct(request.group_ids, GroupId::clone).map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                match describe(call, groups, &group_id).await {
                    Ok(described) => group(described)
                        .with_authorized_operations(
                            call.operations(with_operations, Resource::Group(&group_id)),
                        )
                        .with_topology_description_status(description_status)
                        .with_group_id(group_id),
                    Err(error) => DescribedGroup::default()
                        .with_group_id(group_id)
                        .with_error_code(error.code)
                        .with_error_message(error.text()),
                }
            }
        });
        Response::default().with_groups(join_bounded(described.collect()).await)
    })
}

async fn describe(call: &Call, groups: &Groups, group_id: &str) -> Result<StreamsGroupDescription, ApiError> {
    check_enabled(groups)?;
    call.allow(Operation::Describe, Resource::Group(group_id))?;
    let described = groups.describe_streams_group(group_id).await.map_err(api_error)?;
    for topic in described.topology.iter().flat_map(topology_topics) {
        call.allow(Operation::Describe, Resource::Topic(topic))?;
    }
    Ok(described)
}

fn group(described: StreamsGroupDescription) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(described.state.name()))
        .with_group_epoch(described.group_epoch)
        .with_assignment_epoch(described.assignment_epoch)
        // The Java admin client fails on a group without a topology.
        .with_topology(Some(topology(described.topology.unwrap_or_default())))
        .with_members(described.members.into_iter().map(member).collect())
        .with_assignor_name(Some(text(described.assignor)))
}

fn topology(topology: TopologySpec) -> wire::Topology {
    let names = |mut names: Vec<String>| {
        names.sort_unstable();
        names.into_iter().map(text).map(TopicName).collect()
    };
    let mut subtopologies = topology.subtopologies;
    subtopologies.sort_unstable_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    let subtopologies = subtopologies.into_iter().map(|it| {
        wire::Subtopology::default()
            .with_subtopology_id(text(it.subtopology_id))
            .with_source_topics(names(it.source_topics))
            .with_repartition_sink_topics(names(it.repartition_sink_topics))
            .with_state_changelog_topics(topics(it.state_changelog_topics))
            .with_repartition_source_topics(topics(it.repartition_source_topics))
    });
    wire::Topology::default().with_epoch(topology.epoch).with_subtopologies(Some(subtopologies.collect()))
}

fn topics(mut topics: Vec<TopicInfo>) -> Vec<wire::TopicInfo> {
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let topics = topics.into_iter().map(|topic| {
        wire::TopicInfo::default()
            .with_name(TopicName(text(topic.name)))
            .with_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(topic.topic_configs.into_iter().map(|it| pair((it.key, it.value))).collect())
    });
    topics.collect()
}

fn pair((key, value): (String, String)) -> wire::KeyValue {
    wire::KeyValue::default().with_key(text(key)).with_value(text(value))
}

fn member(member: StreamsMemberDescription) -> wire::Member {
    wire::Member::default()
        .with_member_id(text(member.member_id))
        .with_member_epoch(member.member_epoch)
        .with_instance_id(member.instance_id.map(text))
        .with_rack_id(member.rack_id.map(text))
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_topology_epoch(member.topology_epoch)
        .with_process_id(text(member.process_id))
        .with_user_endpoint(
            member
                .user_endpoint
                .map(|it| wire::Endpoint::default().with_host(text(it.host)).with_port(it.port)),
        )
        .with_client_tags(member.client_tags.into_iter().map(pair).collect())
        .with_task_offsets(offsets(member.task_offsets))
        .with_task_end_offsets(offsets(member.task_end_offsets))
        .with_assignment(assignment(&member.assignment))
        .with_target_assignment(assignment(&member.target_assignment))
}

fn offsets(offsets: TaskOffsets) -> Vec<wire::TaskOffset> {
    let offsets = offsets.into_iter().map(|(task, offset)| {
        wire::TaskOffset::default()
            .with_subtopology_id(text(&*task.subtopology))
            .with_partition(task.partition)
            .with_offset(offset)
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> wire::Assignment {
    let in_role = |role| {
        let lists = Task::by_subtopology(tasks, role).into_iter();
        lists
            .map(|(id, partitions)| {
                wire::TaskIds::default().with_subtopology_id(text(id)).with_partitions(partitions)
            })
            .collect()
    };
    wire::Assignment::default()
        .with_active_tasks(in_role(TaskRole::Active))
        .with_standby_tasks(in_role(TaskRole::Standby))
        .with_warmup_tasks(in_role(TaskRole::Warmup))
}
