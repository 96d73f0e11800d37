//! StreamsGroupHeartbeat: a member joins, reports its tasks, receives its assignment, or leaves.

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_groups::streams::{
    CopartitionGroup, EndpointPartitions, MAX_TASKS, PartitionsByTopic, StatusCode, StreamsHeartbeat,
    StreamsHeartbeatRequest, Subtopology, Task, TaskId, TaskOffsets, TaskRole, Tasks, TopicConfig, TopicInfo,
    TopologySpec, UserEndpoint, check_topology_topics, topology_topics,
};
use aquifer_server::handler::{Answer, ApiError, Call, owned, text};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response, TopicName,
    streams_group_heartbeat_request as request, streams_group_heartbeat_response as response,
};
use kafka_protocol::protocol::StrBytes;

use super::{api_error, check_enabled, internal_topics};

/// Clients of older versions fail on the status MISSING_CLIENT_TAGS.
const CLIENT_TAGS_STATUS_FROM: i16 = 1;

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: Request| async move {
        let member_id = request.member_id.clone();
        match heartbeat(&call, &groups, request).await {
            Ok(accepted) => encode(call.version(), member_id, accepted),
            Err(error) => Response::default().with_error_code(error.code).with_error_message(error.text()),
        }
    })
}

async fn heartbeat(call: &Call, groups: &Groups, mut request: Request) -> Result<StreamsHeartbeat, ApiError> {
    check_enabled(groups)?;
    call.allow(Operation::Read, Resource::Group(&request.group_id))?;
    let topology = request.topology.take().map(topology);
    if let Some(topology) = &topology {
        check_topology_topics(topology)
            .map_err(|message| ApiError::new(Code::StreamsInvalidTopology, message))?;
        let mut topics = topology_topics(topology).into_iter();
        topics.try_for_each(|topic| call.allow(Operation::Describe, Resource::Topic(topic)))?;
    }
    let request = decode(call, request, topology)?;
    let group_id = request.group_id.clone();
    call.admit_group(&group_id).await?;
    let mut accepted = groups.streams_heartbeat(request).await.map_err(api_error)?;
    internal_topics::create(call, groups, &group_id, &mut accepted).await;
    Ok(accepted)
}

fn decode(
    call: &Call,
    request: Request,
    topology: Option<TopologySpec>,
) -> Result<StreamsHeartbeatRequest, ApiError> {
    let tasks = match [request.active_tasks, request.standby_tasks, request.warmup_tasks] {
        [Some(active), Some(standby), Some(warmup)] => {
            let roles =
                [(TaskRole::Active, active), (TaskRole::Standby, standby), (TaskRole::Warmup, warmup)];
            Some(owned_tasks(roles)?)
        }
        [None, None, None] => None,
        _ => {
            let message = "The active, standby and warm-up tasks must either all be present or all be null.";
            return Err(ApiError::new(Code::InvalidRequest, message));
        }
    };
    let tag = |tag: request::KeyValue| (tag.key.to_string(), tag.value.to_string());
    Ok(StreamsHeartbeatRequest {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: owned(request.instance_id),
        rack_id: owned(request.rack_id),
        client_id: call.client_id().unwrap_or_default().to_owned(),
        client_host: format!("/{}", call.client_ip()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != -1),
        topology,
        owned: tasks,
        process_id: owned(request.process_id),
        user_endpoint: request
            .user_endpoint
            .map(|it| UserEndpoint { host: it.host.to_string(), port: it.port }),
        client_tags: request.client_tags.map(|tags| tags.into_iter().map(tag).collect()),
        task_offsets: request.task_offsets.map(offsets),
        task_end_offsets: request.task_end_offsets.map(offsets),
        shutdown_application: request.shutdown_application,
    })
}

/// A task takes 4 bytes in the request and several times that in memory, so the number is checked before the conversion.
fn owned_tasks(roles: [(TaskRole, Vec<request::TaskIds>); 3]) -> Result<Tasks, ApiError> {
    let count: usize = roles.iter().flat_map(|(_, lists)| lists).map(|list| list.partitions.len()).sum();
    if count > MAX_TASKS {
        let message = format!("The member reports {count} tasks, but a group has at most {MAX_TASKS}.");
        return Err(ApiError::new(Code::InvalidRequest, message));
    }
    let mut tasks = Tasks::new();
    for (role, lists) in roles {
        for list in lists {
            let subtopology: Arc<str> = list.subtopology_id.as_str().into();
            tasks.extend(list.partitions.iter().map(|at| Task::new(role, Arc::clone(&subtopology), *at)));
        }
    }
    Ok(tasks)
}

fn offsets(offsets: Vec<request::TaskOffset>) -> TaskOffsets {
    let offset = |it: request::TaskOffset| {
        (TaskId { subtopology: it.subtopology_id.as_str().into(), partition: it.partition }, it.offset)
    };
    offsets.into_iter().map(offset).collect()
}

fn topology(topology: request::Topology) -> TopologySpec {
    let names = |names: Vec<TopicName>| names.iter().map(|name| name.as_str().to_owned()).collect();
    let group = |group: request::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics,
        source_topic_regex: group.source_topic_regex,
        repartition_source_topics: group.repartition_source_topics,
    };
    let subtopologies = topology.subtopologies.into_iter().map(|it| Subtopology {
        subtopology_id: it.subtopology_id.to_string(),
        source_topics: names(it.source_topics),
        source_topic_regex: it.source_topic_regex.iter().map(ToString::to_string).collect(),
        state_changelog_topics: it.state_changelog_topics.into_iter().map(topic).collect(),
        repartition_sink_topics: names(it.repartition_sink_topics),
        repartition_source_topics: it.repartition_source_topics.into_iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.into_iter().map(group).collect(),
    });
    TopologySpec { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}

fn topic(topic: request::TopicInfo) -> TopicInfo {
    let config = |it: request::KeyValue| TopicConfig { key: it.key.to_string(), value: it.value.to_string() };
    TopicInfo {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.into_iter().map(config).collect(),
    }
}

fn encode(version: i16, member_id: StrBytes, accepted: StreamsHeartbeat) -> Response {
    let statuses = accepted.statuses.into_iter();
    let statuses = statuses
        .filter(|it| it.code != StatusCode::MissingClientTags || version >= CLIENT_TAGS_STATUS_FROM)
        .map(|it| {
            response::Status::default().with_status_code(it.code as i8).with_status_detail(text(it.detail))
        });
    let tasks = |role| {
        let lists = Task::by_subtopology(accepted.assignment.as_ref()?, role).into_iter();
        Some(
            lists
                .map(|(id, partitions)| {
                    response::TaskIds::default().with_subtopology_id(text(id)).with_partitions(partitions)
                })
                .collect(),
        )
    };
    Response::default()
        .with_member_id(member_id)
        .with_member_epoch(accepted.member_epoch)
        .with_heartbeat_interval_ms(accepted.heartbeat_interval_ms)
        .with_task_offset_interval_ms(accepted.task_offset_interval_ms)
        .with_acceptable_recovery_lag(accepted.acceptable_recovery_lag.unwrap_or(-1))
        .with_status(Some(statuses.collect()))
        .with_active_tasks(tasks(TaskRole::Active))
        .with_standby_tasks(tasks(TaskRole::Standby))
        .with_warmup_tasks(tasks(TaskRole::Warmup))
        .with_endpoint_information_epoch(accepted.endpoint_epoch)
        .with_partitions_by_user_endpoint(accepted.endpoints.map(|all| all.iter().map(endpoint).collect()))
}

fn endpoint(it: &EndpointPartitions) -> response::EndpointToPartitions {
    let partitions = |topics: &PartitionsByTopic| {
        let topics = topics.iter().cloned();
        topics
            .map(|(topic, partitions)| {
                response::TopicPartition::default()
                    .with_topic(TopicName(text(topic)))
                    .with_partitions(partitions)
            })
            .collect()
    };
    response::EndpointToPartitions::default()
        .with_user_endpoint(
            response::Endpoint::default().with_host(text(&it.endpoint.host)).with_port(it.endpoint.port),
        )
        .with_active_partitions(partitions(&it.active))
        .with_standby_partitions(partitions(&it.standby))
}
