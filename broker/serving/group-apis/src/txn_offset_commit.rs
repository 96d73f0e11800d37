//! TxnOffsetCommit: offsets that take effect when their transaction commits.

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::{OffsetsLog, TransactionalProducer};
use aquifer_groups::{CommitRequest, GroupError, Groups, OFFSETS_TOPIC, OffsetToCommit, TopicPartition};
use aquifer_partition::VerificationGuard;
use aquifer_server::handler::{Answer, ApiError, Call, VerifyOptions, owned};
use aquifer_transactions::{Partitions, Producer};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use crate::errors;
use crate::partition_codes::{PartitionCode, PartitionCodes, RequestedTopic};

/// Clients before this version may crash when they are told that the coordinator is loading (KAFKA-7296).
const LOADING_FROM: i16 = 2;
/// From this version on, clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// From this version on, the group's partition is added to the transaction implicitly (KIP-890).
const JOINS_FROM: i16 = 5;
/// From this version on, clients know GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.
const GROUP_ERRORS_FROM: i16 = 6;
/// From this version on, requests name topics by id (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: TxnOffsetCommitRequest| async move {
        let asked = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let said = (partition.committed_offset, partition.committed_leader_epoch);
                (partition.partition_index, (said, partition.committed_metadata.clone()))
            });
            (RequestedTopic { name: topic.name.clone(), id: topic.topic_id }, partitions)
        });
        let (mut codes, existing) = PartitionCodes::new(&call, asked);
        if call.version() >= TOPIC_IDS_FROM {
            codes.refuse_nil_ids();
        }
        let offsets =
            existing.into_iter().map(|(partition, topic_id, ((offset, leader_epoch), metadata))| {
                (partition, OffsetToCommit { topic_id, offset, leader_epoch, metadata: owned(metadata) })
            });
        let offsets: Vec<_> = offsets.collect();
        let allowed = call
            .allow(Operation::Write, Resource::TransactionalId(&request.transactional_id))
            .and_then(|()| call.allow(Operation::Read, Resource::Group(&request.group_id)))
            .and_then(|()| call.transactions().map(drop));
        if let Err(failure) = allowed {
            codes.refuse_all(failure.code);
        } else if !offsets.is_empty() {
            match commit(&call, &groups, &request, offsets).await {
                Ok(results) => codes.fill(results),
                Err(code) => codes.refuse(code),
            }
        }
        TxnOffsetCommitResponse::default().with_topics(codes.into_topics(topic))
    })
}

async fn commit(
    call: &Call,
    groups: &Groups,
    request: &TxnOffsetCommitRequest,
    offsets: Vec<(TopicPartition, OffsetToCommit)>,
) -> Result<Vec<Result<(), GroupError>>, i16> {
    let code = |code: i16| match code == Code::CoordinatorLoadInProgress.code() {
        true if call.version() < LOADING_FROM => Code::CoordinatorNotAvailable.code(),
        _ => code,
    };
    let (id, epoch) = (request.producer_id.0, request.producer_epoch);
    let options = VerifyOptions {
        join: call.version() >= JOINS_FROM,
        knows_abortable: call.version() >= ABORTABLE_FROM,
        retry: Code::CoordinatorNotAvailable,
    };
    if call.image().is_producer_from_before_restore(id) {
        // The transaction cannot commit, so its offsets are discarded. With the first protocol, no error of this API makes a client
        // ask for a new producer id. The error of its next record or of its commit does.
        let discarded = offsets.iter().map(|_| Ok(())).collect();
        return if options.join { Err(Code::TransactionAbortable.code()) } else { Ok(discarded) };
    }
    call.admit_group(&request.group_id).await.map_err(|failure| code(failure.code))?;
    let transactional_id = request.transactional_id.as_str();
    let admitted = verify(call, groups, transactional_id, Producer { id, epoch }, &request.group_id, options)
        .await
        .map_err(|failure| failure.code)?;
    let request = CommitRequest {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id_or_member_epoch,
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.clone()),
        retention_ms: None,
        understands_group_id_not_found: call.version() >= GROUP_ERRORS_FROM,
        transaction: Some(TransactionalProducer { id, epoch, admitted }),
        offsets,
    };
    let committed = groups.commit_offsets(request).await;
    let results = committed.map_err(|error| code(errors::group_code(error)))?;
    Ok(results.into_iter().map(|one| one.result).collect())
}

/// Verifies that the group's partition of `__consumer_offsets` is part of the transaction, unless the transaction is already open there.
async fn verify(
    call: &Call,
    groups: &Groups,
    transactional_id: &str,
    producer: Producer,
    group_id: &str,
    options: VerifyOptions,
) -> Result<VerificationGuard, ApiError> {
    let local = &call.services().partitions;
    let noted = local.verification_guard();
    let Some(index) = groups.partition_of(group_id) else {
        return Err(ApiError::new(options.retry, "The group coordinator is not available."));
    };
    let partition = local.get_by_name(OFFSETS_TOPIC, index);
    if partition.is_ok_and(|partition| partition.has_transaction(producer.id, producer.epoch)) {
        return Ok(noted);
    }
    let partitions = Partitions::from([(OFFSETS_TOPIC.to_owned(), [index].into())]);
    call.verify_partitions(transactional_id, producer, partitions, options).await
}

fn topic(asked: RequestedTopic, partitions: Vec<PartitionCode>) -> TxnOffsetCommitResponseTopic {
    let partitions = partitions.into_iter().map(|(partition_index, error_code)| {
        TxnOffsetCommitResponsePartition::default()
            .with_partition_index(partition_index)
            .with_error_code(error_code)
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(asked.name)
        .with_topic_id(asked.id)
        .with_partitions(partitions.collect())
}
