//! TxnOffsetCommit: offsets that count once the transaction is committed.

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::TransactionalProducer;
use aquifer_groups::{CommitRequest, OffsetToCommit};
use aquifer_transactions::Producer;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use uuid::Uuid;

use super::membership::{self, Batches};
use super::partition_codes::{AskedTopic, PartitionCode, PartitionCodes};
use super::transactional;
use crate::dispatch::{Answer, Call};
use crate::errors;
use crate::view::owned;

/// Clients before this version may crash when they are told that the coordinator is loading (KAFKA-7296).
const LOADING_FROM: i16 = 2;
/// From here on clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// From here on the group's partition joins the transaction by itself (KIP-890).
const JOINS_FROM: i16 = 5;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: TxnOffsetCommitRequest| async move {
        let asked = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let said = (partition.committed_offset, partition.committed_leader_epoch);
                (partition.partition_index, (said, partition.committed_metadata.clone()))
            });
            (AskedTopic { name: topic.name.clone(), id: Uuid::nil() }, partitions)
        });
        let (mut codes, existing) = PartitionCodes::new(&call, asked);
        let offsets =
            existing.into_iter().map(|(partition, topic_id, ((offset, leader_epoch), metadata))| {
                (partition, OffsetToCommit { topic_id, offset, leader_epoch, metadata: owned(metadata) })
            });
        let offsets: Vec<_> = offsets.collect();
        let allowed = call
            .allow(Operation::Write, Resource::TransactionalId(&request.transactional_id))
            .and_then(|()| call.allow(Operation::Read, Resource::Group(&request.group_id)))
            .and_then(|()| transactional::transactions(&call).map(drop));
        if let Err(failure) = allowed {
            codes.refuse_all(failure.code);
        } else if !offsets.is_empty() {
            match commit(&call, &request, offsets).await {
                Ok(results) => codes.fill(results),
                Err(code) => codes.refuse(code),
            }
        }
        TxnOffsetCommitResponse::default().with_topics(codes.into_topics(topic))
    })
}

async fn commit(
    call: &Call,
    request: &TxnOffsetCommitRequest,
    offsets: Vec<(aquifer_groups::TopicPartition, OffsetToCommit)>,
) -> Result<Vec<Result<(), aquifer_groups::GroupError>>, i16> {
    let code = |code: i16| match code == Code::CoordinatorLoadInProgress.code() {
        true if call.version < LOADING_FROM => Code::CoordinatorNotAvailable.code(),
        _ => code,
    };
    let (id, epoch) = (request.producer_id.0, request.producer_epoch);
    let of_client = Batches {
        join: call.version >= JOINS_FROM,
        knows_abortable: call.version >= ABORTABLE_FROM,
        retry: Code::CoordinatorNotAvailable,
    };
    let transactional_id = request.transactional_id.as_str();
    let admitted =
        membership::of_group(call, transactional_id, Producer { id, epoch }, &request.group_id, of_client)
            .await
            .map_err(|failure| failure.code)?;
    let request = CommitRequest {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.clone()),
        retention_ms: None,
        understands_group_id_not_found: false,
        transaction: Some(TransactionalProducer { id, epoch, admitted }),
        offsets,
    };
    let committed = call.context.services.groups.commit_offsets(request).await;
    let results = committed.map_err(|error| code(errors::group_code(error)))?;
    Ok(results.into_iter().map(|one| one.result).collect())
}

fn topic(asked: AskedTopic, partitions: Vec<PartitionCode>) -> TxnOffsetCommitResponseTopic {
    let partitions = partitions.into_iter().map(|(index, code)| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
    });
    TxnOffsetCommitResponseTopic::default().with_name(asked.name).with_partitions(partitions.collect())
}
