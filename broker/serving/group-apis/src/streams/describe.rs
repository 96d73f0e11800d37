//! StreamsGroupDescribe: the topology, the members and their tasks.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_groups::streams::{
    StreamsGroupDescription, StreamsMemberDescription, Task, TaskOffsets, TaskRole, Tasks, TopicInfo,
    TopologySpec, topology_topics,
};
use aquifer_messages::apis::{
    StreamsGroupDescribeRequest as Request, StreamsGroupDescribeResponse as Response,
    streams_group_describe_response::{self as wire, DescribedGroup},
};
use aquifer_server::handler::{Answer, ApiError, Call, distinct, join_bounded, text};
use kafka_protocol::protocol::StrBytes;

use super::{api_error, check_enabled};

/// The `topology_description_status` of a group without a stored description.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: Request| async move {
        let with_operations = request.include_authorized_operations;
        let description_status =
            if request.include_topology_description { DESCRIPTION_NOT_STORED } else { 0 };
        let described = distinct(request.group_ids, StrBytes::clone).map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                match describe(call, groups, &group_id).await {
                    Ok(described) => DescribedGroup {
                        authorized_operations: call.operations(with_operations, Resource::Group(&group_id)),
                        topology_description_status: description_status,
                        group_id,
                        ..group(described)
                    },
                    Err(error) => DescribedGroup {
                        group_id,
                        error_code: error.code,
                        error_message: error.text(),
                        ..DescribedGroup::default()
                    },
                }
            }
        });
        Response { throttle_time_ms: 0, groups: join_bounded(described.collect()).await }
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
    DescribedGroup {
        group_state: text(described.state.name()),
        group_epoch: described.group_epoch,
        assignment_epoch: described.assignment_epoch,
        // The Java admin client fails on a group without a topology.
        topology: Some(topology(described.topology.unwrap_or_default())),
        members: described.members.into_iter().map(member).collect(),
        assignor_name: Some(text(described.assignor)),
        ..DescribedGroup::default()
    }
}

fn topology(topology: TopologySpec) -> wire::Topology {
    let names = |mut names: Vec<String>| {
        names.sort_unstable();
        names.into_iter().map(text).collect()
    };
    let mut subtopologies = topology.subtopologies;
    subtopologies.sort_unstable_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    let subtopologies = subtopologies.into_iter().map(|it| wire::Subtopology {
        subtopology_id: text(it.subtopology_id),
        source_topics: names(it.source_topics),
        repartition_sink_topics: names(it.repartition_sink_topics),
        state_changelog_topics: topics(it.state_changelog_topics),
        repartition_source_topics: topics(it.repartition_source_topics),
    });
    wire::Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn topics(mut topics: Vec<TopicInfo>) -> Vec<wire::TopicInfo> {
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let topics = topics.into_iter().map(|topic| wire::TopicInfo {
        name: text(topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.into_iter().map(|it| pair((it.key, it.value))).collect(),
    });
    topics.collect()
}

fn pair((key, value): (String, String)) -> wire::KeyValue {
    wire::KeyValue { key: text(key), value: text(value) }
}

fn member(member: StreamsMemberDescription) -> wire::Member {
    wire::Member {
        member_id: text(member.member_id),
        member_epoch: member.member_epoch,
        instance_id: member.instance_id.map(text),
        rack_id: member.rack_id.map(text),
        client_id: text(member.client_id),
        client_host: text(member.client_host),
        topology_epoch: member.topology_epoch,
        process_id: text(member.process_id),
        user_endpoint: member.user_endpoint.map(|it| wire::Endpoint { host: text(it.host), port: it.port }),
        client_tags: member.client_tags.into_iter().map(pair).collect(),
        task_offsets: offsets(member.task_offsets),
        task_end_offsets: offsets(member.task_end_offsets),
        assignment: assignment(&member.assignment),
        target_assignment: assignment(&member.target_assignment),
        is_classic: false,
    }
}

fn offsets(offsets: TaskOffsets) -> Vec<wire::TaskOffset> {
    let offsets = offsets.into_iter().map(|(task, offset)| wire::TaskOffset {
        subtopology_id: text(&*task.subtopology),
        partition: task.partition,
        offset,
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> wire::Assignment {
    let in_role = |role| {
        let lists = Task::by_subtopology(tasks, role).into_iter();
        lists.map(|(id, partitions)| wire::TaskIds { subtopology_id: text(id), partitions }).collect()
    };
    wire::Assignment {
        active_tasks: in_role(TaskRole::Active),
        standby_tasks: in_role(TaskRole::Standby),
        warmup_tasks: in_role(TaskRole::Warmup),
    }
}
