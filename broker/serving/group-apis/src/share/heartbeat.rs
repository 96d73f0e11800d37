//! ShareGroupHeartbeat: a member joins, stays in or leaves a share group, and receives its assignment.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, PartitionId, ShareHeartbeat};
use aquifer_server::handler::{Answer, ApiError, Call, owned};
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::{admit, group_error};

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: ShareGroupHeartbeatRequest| async move {
        heartbeat(&call, &groups, request).await.unwrap_or_else(|error| {
            ShareGroupHeartbeatResponse::default()
                .with_error_code(error.code)
                .with_error_message(error.text())
        })
    })
}

async fn heartbeat(
    call: &Call,
    groups: &Groups,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ApiError> {
    admit(call, groups, Operation::Read, &request.group_id)?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        call.allow(Operation::Describe, Resource::Topic(topic))?;
    }
    call.admit_group(&request.group_id).await?;
    call.complete_group(&request.group_id, None).await?;
    let heartbeat = ShareHeartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        rack_id: owned(request.rack_id),
        client_id: call.client_id().unwrap_or_default().to_owned(),
        // Formats the address as Java does.
        client_host: format!("/{}", call.client_ip()),
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
    };
    let response = groups.share_heartbeat(heartbeat).await.map_err(group_error)?;
    let assignment = response.assignment.map(|partitions| {
        let topics = PartitionId::by_topic(&partitions).into_iter();
        let topics = topics
            .map(|(id, indexes)| TopicPartitions::default().with_topic_id(id.0).with_partitions(indexes));
        Assignment::default().with_topic_partitions(topics.collect())
    });
    Ok(ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(request.member_id))
        .with_member_epoch(response.member_epoch)
        .with_heartbeat_interval_ms(response.heartbeat_interval_ms)
        .with_assignment(assignment))
}
