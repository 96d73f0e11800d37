//! ShareAcknowledge: acknowledges records without fetching more, or closes a share session.

use aquifer_server::handler::{Answer, ApiError, Call, NONE, text};
use aquifer_shares::DeliveryRules;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::messages::{BrokerId, ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::ShareSessions;
use super::acknowledgements::{AckResults, PendingAcks};
use super::leaders::LeaderHints;
use super::sessions::{FINAL_EPOCH, INITIAL_EPOCH, Member};

pub(crate) fn handle(call: Call, sessions: ShareSessions) -> Answer {
    call.later(|call, request: ShareAcknowledgeRequest| {
        let begun = begin(&call, &sessions, &request);
        async move {
            match begun {
                Ok((pending, rules)) => respond(&call, pending.durable().await, &rules),
                Err(error) => ShareAcknowledgeResponse::default()
                    .with_error_code(error.code)
                    .with_error_message(error.text()),
            }
        }
    })
}

fn begin(
    call: &Call,
    sessions: &ShareSessions,
    request: &ShareAcknowledgeRequest,
) -> Result<(PendingAcks, DeliveryRules), ApiError> {
    let group_id = request.group_id.as_ref().map(|id| id.as_str());
    let member = Member::authorize(call, group_id, request.member_id.as_deref())?;
    if request.share_session_epoch == INITIAL_EPOCH {
        return Err(ApiError::new(
            Code::InvalidShareSessionEpoch,
            "Only ShareFetch can open a share session.",
        ));
    }
    sessions.advance(&member, request.share_session_epoch)?;
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]));
            ((TopicId(topic.topic_id), partition.partition_index), batches)
        })
    });
    let rules = sessions.shares.rules(&member.group_id);
    let pending =
        PendingAcks::apply(call, &sessions.shares, (&member, &rules), request.is_renew_ack, partitions);
    if request.share_session_epoch == FINAL_EPOCH {
        sessions.close(&member);
    }
    Ok((pending, rules))
}

fn respond(call: &Call, results: AckResults, rules: &DeliveryRules) -> ShareAcknowledgeResponse {
    let mut leaders = LeaderHints::new(call);
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (key @ (TopicId(topic_id), partition_index), result) in results {
        let error = result.err();
        let (leader_id, leader_epoch) = leaders.for_partition(key, error.as_ref());
        let partition = PartitionData::default()
            .with_partition_index(partition_index)
            .with_error_code(error.as_ref().map_or(NONE, |error| error.code))
            .with_error_message(error.and_then(ApiError::text))
            .with_current_leader(
                LeaderIdAndEpoch::default().with_leader_id(leader_id).with_leader_epoch(leader_epoch),
            );
        match responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => responses.push(
                ShareAcknowledgeTopicResponse::default()
                    .with_topic_id(topic_id)
                    .with_partitions(vec![partition]),
            ),
        }
    }
    let endpoints = leaders.endpoints().into_iter().map(|(node_id, broker, endpoint)| {
        NodeEndpoint::default()
            .with_node_id(BrokerId(node_id))
            .with_host(text(&*endpoint.host))
            .with_port(endpoint.port.into())
            .with_rack(broker.rack.as_deref().map(text))
    });
    ShareAcknowledgeResponse::default()
        .with_acquisition_lock_timeout_ms(i32::try_from(rules.lock_duration.as_millis()).unwrap_or(i32::MAX))
        .with_responses(responses)
        .with_node_endpoints(endpoints.collect())
}
