//! OffsetCommit: commits a group's offsets, and responds when they are durable.

mod versions;

use aquifer_access::{Operation, Resource};
use aquifer_groups::{CommitRequest, Groups, OffsetToCommit};
use aquifer_server::handler::{Answer, Call, owned};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use crate::errors;
use crate::partition_codes::{PartitionCode, PartitionCodes, RequestedTopic};

/// From this version on, clients know GROUP_ID_NOT_FOUND as a response to a commit.
const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
/// The `retention_time_ms` that selects the broker's default.
const DEFAULT_RETENTION: i64 = -1;

pub(super) fn handle(mut call: Call, groups: Groups) -> Answer {
    let request = versions::decode(&mut call);
    // Responses of versions 0 and 1 have the layout of version 2.
    call.treat_as_version(call.version().max(2));
    call.later_to(request, |call, request: OffsetCommitRequest| async move {
        let asked = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let said = (partition.committed_offset, partition.committed_leader_epoch);
                (partition.partition_index, (said, partition.committed_metadata))
            });
            (RequestedTopic { name: topic.name, id: topic.topic_id }, partitions)
        });
        let (mut codes, existing) = PartitionCodes::new(&call, asked);
        let offsets =
            existing.into_iter().map(|(partition, topic_id, ((offset, leader_epoch), metadata))| {
                (partition, OffsetToCommit { topic_id, offset, leader_epoch, metadata: owned(metadata) })
            });
        let offsets: Vec<_> = offsets.collect();
        if let Err(failure) = call.allow(Operation::Read, Resource::Group(&request.group_id)) {
            codes.refuse_all(failure.code);
        } else if let Err(failure) = call.admit_group(&request.group_id).await {
            codes.refuse(failure.code);
        } else if !offsets.is_empty() {
            let request = CommitRequest {
                group_id: request.group_id.to_string(),
                generation_id: request.generation_id_or_member_epoch,
                member_id: request.member_id.to_string(),
                instance_id: owned(request.group_instance_id),
                retention_ms: Some(request.retention_time_ms).filter(|ms| *ms != DEFAULT_RETENTION),
                understands_group_id_not_found: call.version() >= GROUP_ID_NOT_FOUND_FROM,
                transaction: None,
                offsets,
            };
            match groups.commit_offsets(request).await {
                Ok(results) => codes.fill(results.into_iter().map(|one| one.result)),
                Err(error) => codes.refuse(errors::group_code(error)),
            }
        }
        OffsetCommitResponse::default().with_topics(codes.into_topics(topic))
    })
}

fn topic(asked: RequestedTopic, partitions: Vec<PartitionCode>) -> OffsetCommitResponseTopic {
    let partitions = partitions.into_iter().map(|(index, code)| {
        OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
    });
    OffsetCommitResponseTopic::default()
        .with_name(asked.name)
        .with_topic_id(asked.id)
        .with_partitions(partitions.collect())
}
