//! AlterPartitionReassignments (KIP-455): starts or cancels the reassignment of partitions.
//!
//! Replicas are nominal: the storage layer keeps the copies, so a reassignment copies no records. As in Kafka, the first new replica
//! becomes the preferred leader, and takes over unless the current leader is among the new replicas. Cancelling a reassignment
//! restores the former replicas.

use aquifer_image::{Broker, Image, MovePartition};
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use aquifer_server::view;
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use crate::assignments;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: AlterPartitionReassignmentsRequest| async move {
        let factor_may_change = request.allow_replication_factor_change;
        let image = call.image();
        let mut moves = Vec::new();
        let checked: Vec<_> = request
            .topics
            .into_iter()
            .map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let planned = plan(&image, &topic.name, asked, factor_may_change);
                    (asked.partition_index, planned.map(|asked| moves.push(asked)))
                });
                let partitions: Vec<_> = partitions.collect();
                (topic.name, partitions)
            })
            .collect();
        let mut results = assignments::move_partitions(&call, moves).await.into_iter();
        let topics = checked.into_iter().map(|(name, partitions)| {
            let told = |(index, planned): (i32, Result<(), ApiError>)| {
                let result = ReassignablePartitionResponse::default().with_partition_index(index);
                let done = planned.and_then(|()| results.next().expect("each planned move has a result"));
                let code = done.as_ref().map_or_else(|failure| failure.code, |()| NONE);
                call.audit(code, || (format!("partition:{}-{index}", &*name.0), String::new()));
                match done {
                    Ok(()) => result.with_error_message(None),
                    Err(failure) => result.with_error_code(failure.code).with_error_message(failure.text()),
                }
            };
            let partitions = partitions.into_iter().map(told).collect();
            ReassignableTopicResponse::default().with_name(name).with_partitions(partitions)
        });
        AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(factor_may_change)
            .with_error_message(None)
            .with_responses(topics.collect())
    })
}

/// Validates a requested reassignment, and converts it to a move.
fn plan(
    image: &Image,
    name: &str,
    asked: &ReassignablePartition,
    factor_may_change: bool,
) -> Result<MovePartition, ApiError> {
    let index = asked.partition_index;
    let (topic, partition) = view::find_partition(image, name, index)?;
    let present = view::replicas(image, topic, partition).len();
    let (to, replicas) = match &asked.replicas {
        None if image.reassignment(topic.id, index).is_none() => {
            return Err(ApiError::new(
                Code::NoReassignmentInProgress,
                "No partition reassignment is in progress.",
            ));
        }
        None => (None, None),
        Some(replicas) => {
            let replicas = assignments::replicas(image, replicas)?;
            if !factor_may_change && replicas.len() != present {
                let message = format!(
                    "The replication factor would change from {present} to {}, but the request does not allow replication factor changes.",
                    replicas.len()
                );
                return Err(ApiError::new(Code::InvalidReplicationFactor, message));
            }
            let stays = partition.leader.filter(|leader| replicas.contains(leader));
            let able = |node: &NodeId| image.broker(*node).is_some_and(Broker::accepts_partitions);
            // If none of the replicas is in service, the reassignment waits.
            let next = stays.or_else(|| replicas.iter().copied().find(able));
            (next, Some(replicas))
        }
    };
    Ok(MovePartition { topic: topic.id, index, to, replicas })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: AlterPartitionReassignmentsRequest| {
        let refused = ReassignablePartitionResponse::default()
            .with_error_code(failure.code)
            .with_error_message(failure.clone().text());
        let topics = request.topics.into_iter().map(|topic| {
            let indexes = topic.partitions.iter().map(|asked| asked.partition_index);
            let partitions = indexes.map(|index| refused.clone().with_partition_index(index)).collect();
            ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        });
        AlterPartitionReassignmentsResponse::default()
            .with_responses(topics.collect())
            .with_error_code(failure.code)
            .with_error_message(failure.text())
    })
}
