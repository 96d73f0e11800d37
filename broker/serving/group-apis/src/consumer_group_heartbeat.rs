//! ConsumerGroupHeartbeat: a member joins, stays in or leaves a consumer group, and receives its assignment (KIP-848).

use aquifer_access::{Operation, Resource};
use aquifer_groups::{ConsumerHeartbeat, DetailedError, GroupError, Groups, PartitionId};
use aquifer_image::features::GROUP_VERSION;
use aquifer_server::handler::{Answer, Call, owned, text};
use aquifer_types::TopicId;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use crate::errors;

/// From this version on, the client generates its member id (KIP-1082).
const OWN_MEMBER_ID_FROM: i16 = 1;
/// The rebalance timeout of a member that has not changed it.
const UNCHANGED_TIMEOUT: i32 = -1;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: ConsumerGroupHeartbeatRequest| async move {
        heartbeat(&call, &groups, request).await.unwrap_or_else(|(code, message)| {
            ConsumerGroupHeartbeatResponse::default()
                .with_error_code(code)
                .with_error_message(message.map(text))
                .with_member_id(None)
                .with_assignment(None)
        })
    })
}

/// Fails with an error code and an optional message.
async fn heartbeat(
    call: &Call,
    groups: &Groups,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, (i16, Option<String>)> {
    let failed = |failure: DetailedError| (errors::group_code(failure.error), Some(failure.message));
    groups.require_feature(GROUP_VERSION).map_err(failed)?;
    call.allow(Operation::Read, Resource::Group(&request.group_id)).map_err(|denied| (denied.code, None))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        call.allow(Operation::Describe, Resource::Topic(topic)).map_err(|denied| (denied.code, None))?;
    }
    if call.version() >= OWN_MEMBER_ID_FROM && request.member_id.trim().is_empty() {
        return Err(failed(GroupError::InvalidRequest.with("MemberId must not be empty.")));
    }
    call.admit_group(&request.group_id).await.map_err(|waits| (waits.code, Some(waits.message)))?;
    let may_describe = |topic: &str| call.may(Operation::Describe, Resource::Topic(topic));
    let response = groups.consumer_heartbeat(convert(call, request), may_describe).await.map_err(failed)?;
    let assignment = response.assignment.map(|partitions| {
        let topics = PartitionId::by_topic(&partitions).into_iter();
        let topics = topics
            .map(|(id, indexes)| TopicPartitions::default().with_topic_id(id.0).with_partitions(indexes));
        Assignment::default().with_topic_partitions(topics.collect())
    });
    Ok(ConsumerGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(text(response.member_id)))
        .with_member_epoch(response.member_epoch)
        .with_heartbeat_interval_ms(response.heartbeat_interval_ms)
        .with_assignment(assignment))
}

fn convert(call: &Call, request: ConsumerGroupHeartbeatRequest) -> ConsumerHeartbeat {
    let partitions = request.topic_partitions.map(|topics| {
        let partitions = topics.into_iter().flat_map(|topic| {
            let topic_id = TopicId(topic.topic_id);
            topic.partitions.into_iter().map(move |index| PartitionId { topic_id, index })
        });
        partitions.collect()
    });
    ConsumerHeartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        instance_id: owned(request.instance_id),
        rack_id: owned(request.rack_id),
        client_id: call.client_id().unwrap_or_default().to_owned(),
        // Formats the address as Java does.
        client_host: format!("/{}", call.client_ip()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED_TIMEOUT),
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        regex: owned(request.subscribed_topic_regex),
        assignor: owned(request.server_assignor),
        owned: partitions,
    }
}
