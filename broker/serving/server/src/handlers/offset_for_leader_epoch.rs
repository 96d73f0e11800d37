//! OffsetForLeaderEpoch: the end offset of a leader epoch, with which a client detects log truncation.

use aquifer_access::{Operation, Resource};
use aquifer_partition::ReadError;
use futures::future::join_all;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use crate::arrival;
use crate::call::{Answer, Call};
use crate::errors::ApiError;

/// Kafka's "no epoch" and "no offset".
const UNDEFINED: (i32, i64) = (-1, -1);

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: OffsetForLeaderEpochRequest| async move {
        let mut early = Vec::new();
        for topic in &request.topics {
            for asked in &topic.partitions {
                early.extend(arrival::if_early(
                    &call,
                    &topic.topic,
                    asked.partition,
                    asked.current_leader_epoch,
                ));
            }
        }
        arrival::hold(&call.context, early).await;
        let topics = request.topics.into_iter().map(|topic| topic_result(&call, topic));
        OffsetForLeaderEpochResponse::default().with_topics(join_all(topics).await)
    })
}

async fn topic_result(call: &Call, topic: OffsetForLeaderTopic) -> OffsetForLeaderTopicResult {
    let ends = topic.partitions.iter().map(|asked| async {
        let end = EpochEndOffset::default().with_partition(asked.partition);
        match find(call, &topic.topic, asked).await {
            Ok((epoch, offset)) => end.with_leader_epoch(epoch).with_end_offset(offset),
            Err(failure) => end.with_error_code(failure.code),
        }
    });
    let partitions = join_all(ends).await;
    OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
}

async fn find(call: &Call, topic: &str, asked: &OffsetForLeaderPartition) -> Result<(i32, i64), ApiError> {
    // ClusterAction permission, which brokers have, covers all topics.
    let partition = match call.may(Operation::ClusterAction, Resource::Cluster) {
        true => call.context.services.partitions.get_by_name(topic, asked.partition)?,
        false => call.partition(topic, asked.partition, Operation::Describe)?,
    };
    partition.check_leader_epoch(Some(asked.current_leader_epoch))?;
    if partition.may_copy_epoch(asked.leader_epoch) {
        // A client whose position is beyond the copy would take the copy's end for a truncation, and the source may not respond.
        return Ok((asked.leader_epoch, i64::MAX));
    }
    match partition.epoch_end_offset(asked.leader_epoch) {
        Some(end) => Ok(end),
        // Either the epoch's records were lost and the client must reset its offset, or this node is no longer the leader.
        None if partition.confirm_leadership().await => Ok(UNDEFINED),
        None => Err((&ReadError::NotLeader).into()),
    }
}
