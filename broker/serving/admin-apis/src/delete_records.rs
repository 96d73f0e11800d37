//! DeleteRecords: advances the log start offset of partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_partition::{DeleteError, Partition};
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use aquifer_server::view;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use crate::undo;

/// The number of partitions that are trimmed concurrently. Each trim is a proposal to the quorum.
const DELETIONS_IN_FLIGHT: usize = 128;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: DeleteRecordsRequest| async move {
        let mut requested = Vec::new();
        for topic in &request.topics {
            for asked in &topic.partitions {
                let partition = find(&call, &topic.name, asked.partition_index);
                // Records that arrive while the request waits for a restore point are not deleted.
                let offset = match &partition {
                    Ok(partition) if asked.offset == -1 && !partition.follows() => partition.high_watermark(),
                    _ => asked.offset,
                };
                requested.push((partition.inspect(|it| it.expect_deletion(offset)), offset));
            }
        }
        let removing = requested.iter().filter_map(|(partition, offset)| {
            partition.as_ref().ok().filter(|partition| partition.would_delete(*offset))
        });
        let topics: BTreeSet<_> = removing.map(|partition| partition.id().topic_id).collect();
        Box::pin(undo::before_deletion(&call, topics.into_iter())).await;
        let mut results = Vec::with_capacity(requested.len());
        for some in requested.chunks(DELETIONS_IN_FLIGHT) {
            let deletions = some.iter().map(|(partition, offset)| delete(&call, partition.clone(), *offset));
            results.extend(futures::future::join_all(deletions).await);
        }
        let mut results = results.into_iter();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (asked, deleted) in topic.partitions.into_iter().zip(&mut results) {
                let result =
                    DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
                let code = deleted.as_ref().map_or_else(|failure| failure.code, |_| NONE);
                call.audit(code, || {
                    let partition = format!("partition:{}-{}", &*topic.name.0, asked.partition_index);
                    (partition, format!("before offset {}", asked.offset))
                });
                partitions.push(match deleted {
                    Ok(start) => result.with_low_watermark(start),
                    Err(failure) => result.with_error_code(failure.code).with_low_watermark(-1),
                });
            }
            topics
                .push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
        }
        DeleteRecordsResponse::default().with_topics(topics)
    })
}

fn find(call: &Call, topic: &str, index: i32) -> Result<Arc<Partition>, ApiError> {
    call.allow(Operation::Delete, Resource::Topic(topic))?;
    if view::is_internal(topic) {
        let message = format!("Cannot delete records of internal topic {topic}.");
        return Err(ApiError::new(Code::InvalidTopicException, message));
    }
    Ok(call.services().partitions.get_by_name(topic, index)?)
}

async fn delete(
    call: &Call,
    partition: Result<Arc<Partition>, ApiError>,
    offset: i64,
) -> Result<i64, ApiError> {
    let partition = partition?;
    match (partition.delete_records(offset).await, &call.services().links) {
        (Err(DeleteError::Linked), Some(links)) => {
            let start = links.delete_records(&partition, offset).await?;
            Ok(partition.raise_log_start(start).await?)
        }
        (deleted, _) => Ok(deleted?),
    }
}
