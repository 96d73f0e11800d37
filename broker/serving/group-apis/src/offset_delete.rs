//! OffsetDelete: deletes a group's offsets for topics that the group is not subscribed to.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{DeleteOffsetsRequest, Groups};
use aquifer_server::handler::{Answer, Call};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use uuid::Uuid;

use crate::errors;
use crate::partition_codes::{PartitionCode, PartitionCodes, RequestedTopic};

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: OffsetDeleteRequest| async move {
        if let Err(failure) = call.allow(Operation::Delete, Resource::Group(&request.group_id)) {
            return OffsetDeleteResponse::default().with_error_code(failure.code);
        }
        let group_id = request.group_id.clone();
        let group = || format!("group:{}", &*group_id.0);
        let asked = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| (partition.partition_index, ()));
            (RequestedTopic { name: topic.name, id: Uuid::nil() }, partitions)
        });
        let (mut codes, existing) = PartitionCodes::new(&call, asked);
        let partitions = existing.into_iter().map(|(partition, _, ())| partition).collect();
        // The coordinator is called even if no partition remains, because an unknown group is a separate error.
        let request = DeleteOffsetsRequest { group_id: request.group_id.to_string(), partitions };
        match groups.delete_offsets(request).await {
            Ok(results) => {
                codes.fill(results.into_iter().map(|(_, result)| result));
                let topics = codes.into_topics(topic);
                for topic in &topics {
                    for partition in &topic.partitions {
                        call.audit(partition.error_code, || {
                            (group(), format!("offset of {}-{}", &*topic.name.0, partition.partition_index))
                        });
                    }
                }
                OffsetDeleteResponse::default().with_topics(topics)
            }
            Err(error) => {
                let code = errors::group_code(error);
                call.audit(code, || (group(), String::new()));
                OffsetDeleteResponse::default().with_error_code(code)
            }
        }
    })
}

fn topic(asked: RequestedTopic, partitions: Vec<PartitionCode>) -> OffsetDeleteResponseTopic {
    let partitions = partitions.into_iter().map(|(index, code)| {
        OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(code)
    });
    OffsetDeleteResponseTopic::default().with_name(asked.name).with_partitions(partitions.collect())
}
