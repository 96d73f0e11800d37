//! Builds the Produce response with the fields that the request's version supports.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_guard::produce::TopicKey;
use aquifer_types::NodeId;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceResponse, TopicName};

use super::{PartitionOutcome, legacy};
use crate::call::Call;
use crate::errors::{ApiError, BatchFailure, FatalRequestError, without_storage_error};
use crate::reply::{Reply, throttle_ms};
use crate::view;

const STORAGE_ERROR_FROM: i16 = 4;
const LOG_START_FROM: i16 = 5;
const MESSAGES_FROM: i16 = 8;
/// From this version on, an error names the partition's leader (KIP-951).
pub(super) const LEADERS_FROM: i16 = 10;

/// `late` replaces the outcome of each appended batch whose durability is unknown. Other batches of the request may still be
/// durable, for example if only one partition has moved. `pause` is the client's throttle time.
pub(super) fn respond(
    call: &Call,
    topics: Vec<(TopicKey, Vec<PartitionOutcome>)>,
    late: Option<&ApiError>,
    pause: Duration,
) -> Result<Reply, FatalRequestError> {
    let mut leaders = BTreeSet::new();
    let responses = topics
        .into_iter()
        .map(|(key, outcomes)| {
            let partitions =
                outcomes.into_iter().map(|outcome| partition(call, outcome, late, &mut leaders)).collect();
            let topic = TopicProduceResponse::default().with_partition_responses(partitions);
            match key {
                TopicKey::Name(name) => topic.with_name(TopicName(name)),
                TopicKey::Id(id) => topic.with_topic_id(id),
            }
        })
        .collect();
    let mut response =
        ProduceResponse::default().with_responses(responses).with_throttle_time_ms(throttle_ms(pause));
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    call.context.metrics.produce_errors.add(partitions.map(|partition| partition.error_code));
    if call.version < legacy::BATCHES_FROM {
        return legacy::reply(call, &response, pause);
    }
    if !leaders.is_empty() && call.version >= LEADERS_FROM {
        response = response.with_node_endpoints(endpoints(call, leaders.into_iter()));
    }
    Ok(Reply { pause, ..call.reply(&response)? })
}

fn partition(
    call: &Call,
    outcome: PartitionOutcome,
    late: Option<&ApiError>,
    leaders: &mut BTreeSet<NodeId>,
) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default().with_index(outcome.index);
    let result = match (outcome.result, late) {
        (Ok((_, Some(ticket))), Some(late)) if !ticket.is_met() => Err(late.clone().into()),
        (result, _) => result,
    };
    match result {
        Ok((appended, _)) => {
            let response = response
                .with_base_offset(appended.base_offset)
                .with_log_append_time_ms(appended.log_append_time_ms);
            if call.version >= LOG_START_FROM {
                response.with_log_start_offset(appended.log_start_offset)
            } else {
                response
            }
        }
        Err(refused) => failed(call, response, refused, leaders),
    }
}

fn failed(
    call: &Call,
    response: PartitionProduceResponse,
    BatchFailure { failure, records, leader }: BatchFailure,
    leaders: &mut BTreeSet<NodeId>,
) -> PartitionProduceResponse {
    let code =
        if call.version >= STORAGE_ERROR_FROM { failure.code } else { without_storage_error(failure.code) };
    let mut response = response.with_error_code(code).with_base_offset(-1);
    if call.version >= LOG_START_FROM {
        response = response.with_log_start_offset(-1);
    }
    if call.version >= MESSAGES_FROM {
        let records = records.into_iter().map(|record| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(record.index)
                .with_batch_index_error_message(Some(view::text(record.message)))
        });
        response = response.with_record_errors(records.collect()).with_error_message(failure.text());
    }
    if let Some((node, epoch)) = leader
        && call.version >= LEADERS_FROM
        && view::serves(&call.image(), node)
    {
        leaders.insert(node);
        let hint = LeaderIdAndEpoch::default().with_leader_id(view::broker_id(node)).with_leader_epoch(epoch);
        response = response.with_current_leader(hint);
    }
    response
}

fn endpoints(call: &Call, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeEndpoint> {
    let image = call.context.image();
    let found = nodes.filter_map(|node| {
        let broker = image.broker(node)?;
        let endpoint = broker.endpoint(&call.peer.listener)?;
        Some(
            NodeEndpoint::default()
                .with_node_id(view::broker_id(node))
                .with_host(view::text(&*endpoint.host))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.as_deref().map(view::text)),
        )
    });
    found.collect()
}
