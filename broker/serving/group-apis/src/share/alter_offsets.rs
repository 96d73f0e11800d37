//! AlterShareGroupOffsets: new start offsets for an empty share group.

use std::collections::BTreeMap;

use aquifer_access::Operation;
use aquifer_groups::{Groups, PartitionId};
use aquifer_image::Topic;
use aquifer_server::handler::{Answer, ApiError, Call};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition as RequestPartition;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as ResponsePartition,
    AlterShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

use super::{admit, error_fields, group_error};

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: AlterShareGroupOffsetsRequest| async move {
        match alter(&call, &groups, &request).await {
            Ok(topics) => {
                audit(&call, &request, &topics);
                AlterShareGroupOffsetsResponse::default().with_responses(topics)
            }
            Err(error) => {
                call.audit(error.code, || (format!("group:{}", &*request.group_id.0), String::new()));
                AlterShareGroupOffsetsResponse::default()
                    .with_error_code(error.code)
                    .with_error_message(error.text())
            }
        }
    })
}

/// The result has the topics and partitions of the request, in the same order.
async fn alter(
    call: &Call,
    groups: &Groups,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<ResponseTopic>, ApiError> {
    admit(call, groups, Operation::Read, &request.group_id)?;
    call.admit_group(&request.group_id).await?;
    let image = call.image();
    let (mut offsets, mut topics) = (BTreeMap::new(), Vec::new());
    for requested in &request.topics {
        let topic = call.topic(&image, &requested.topic_name, Operation::Read);
        let mut response = ResponseTopic::default().with_topic_name(requested.topic_name.clone());
        response.topic_id = topic.as_ref().map(|topic| topic.id.0).unwrap_or_default();
        for partition in &requested.partitions {
            let checked = topic.clone().and_then(|topic| check(topic, partition));
            if let Ok(id) = checked {
                offsets.insert(id, partition.start_offset);
            }
            let (code, message) = error_fields(checked.err());
            let result = ResponsePartition::default().with_partition_index(partition.partition_index);
            response.partitions.push(result.with_error_code(code).with_error_message(message));
        }
        topics.push(response);
    }
    groups.alter_share_offsets(&request.group_id, offsets).await.map_err(group_error)?;
    Ok(topics)
}

fn check(topic: &Topic, partition: &RequestPartition) -> Result<PartitionId, ApiError> {
    if !(0..topic.partition_count).contains(&partition.partition_index) {
        return Err(ApiError::new(Code::UnknownTopicOrPartition, "The topic has no such partition."));
    }
    if partition.start_offset < -1 {
        return Err(ApiError::new(Code::InvalidRequest, "The start offset must be at least -1."));
    }
    Ok(PartitionId { topic_id: topic.id, index: partition.partition_index })
}

fn audit(call: &Call, request: &AlterShareGroupOffsetsRequest, topics: &[ResponseTopic]) {
    for (requested, topic) in request.topics.iter().zip(topics) {
        for (requested, partition) in requested.partitions.iter().zip(&topic.partitions) {
            call.audit(partition.error_code, || {
                let (name, index, offset) =
                    (&*topic.topic_name.0, partition.partition_index, requested.start_offset);
                (
                    format!("group:{}", &*request.group_id.0),
                    format!("start offset {offset} for {name}-{index}"),
                )
            });
        }
    }
}
