//! DescribeShareGroupOffsets: the start offsets and the lag of share groups.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, PartitionId};
use aquifer_server::handler::{Answer, ApiError, Call, distinct, join_bounded};
use aquifer_server::view::topic_name;
use aquifer_share_state::PartitionProgress;
use aquifer_types::TopicId;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

use super::{admit, error_fields, group_error, state_error};

/// A topic of the response.
struct Listed {
    topic: RequestTopic,
    /// `None` if the topic does not exist, and an error if the client may not describe it.
    id: Result<Option<TopicId>, ApiError>,
}

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: DescribeShareGroupOffsetsRequest| async move {
        let described =
            distinct(request.groups, |group: &RequestGroup| group.group_id.clone()).map(|group| {
                let (call, groups) = (&call, &groups);
                async move {
                    let RequestGroup { group_id, topics, .. } = group;
                    let (topics, error) = match describe(call, groups, &group_id, topics).await {
                        Ok(topics) => (topics, None),
                        Err(error) => (Vec::new(), Some(error)),
                    };
                    let (error_code, error_message) = error_fields(error);
                    ResponseGroup::default()
                        .with_group_id(group_id)
                        .with_topics(topics)
                        .with_error_code(error_code)
                        .with_error_message(error_message)
                }
            });
        DescribeShareGroupOffsetsResponse::default().with_groups(join_bounded(described.collect()).await)
    })
}

async fn describe(
    call: &Call,
    groups: &Groups,
    group_id: &str,
    topics: Option<Vec<RequestTopic>>,
) -> Result<Vec<ResponseTopic>, ApiError> {
    admit(call, groups, Operation::Describe, group_id)?;
    let listed = match topics {
        Some(topics) => named(call, topics),
        None => visible(call, &groups.share_partitions(group_id).await.map_err(group_error)?),
    };
    let mut partitions = Vec::new();
    for Listed { topic, id } in &listed {
        if let Ok(Some(topic_id)) = *id {
            partitions.extend(topic.partitions.iter().map(|index| PartitionId { topic_id, index: *index }));
        }
    }
    let mut offsets = groups.share_offsets(group_id, &partitions).await.into_iter();
    let topics = listed.into_iter().map(|Listed { topic, id }| {
        let partitions = topic.partitions.into_iter().map(|index| {
            let progress = match &id {
                Ok(Some(_)) => {
                    offsets.next().expect("each partition has a result").progress.map_err(state_error)
                }
                Ok(None) => Ok(PartitionProgress::default()),
                Err(denied) => Err(denied.clone()),
            };
            partition(index, progress)
        });
        let partitions = partitions.collect();
        ResponseTopic::default()
            .with_topic_name(topic.topic_name)
            .with_topic_id(id.ok().flatten().unwrap_or_default().0)
            .with_partitions(partitions)
    });
    Ok(topics.collect())
}

fn named(call: &Call, topics: Vec<RequestTopic>) -> Vec<Listed> {
    let image = call.image();
    let listed = topics.into_iter().map(|topic| {
        let allowed = call.allow(Operation::Describe, Resource::Topic(&topic.topic_name));
        let id = allowed.map(|()| image.topic_by_name(&topic.topic_name).map(|found| found.id));
        Listed { topic, id }
    });
    listed.collect()
}

/// The group's topics that the client may describe.
fn visible(call: &Call, partitions: &[PartitionId]) -> Vec<Listed> {
    let image = call.image();
    let listed = PartitionId::by_topic(partitions).into_iter().filter_map(|(id, partitions)| {
        let topic =
            image.topic(id).filter(|topic| call.may(Operation::Describe, Resource::Topic(&topic.name)))?;
        Some(Listed {
            topic: RequestTopic::default()
                .with_topic_name(topic_name(&topic.name))
                .with_partitions(partitions),
            id: Ok(Some(id)),
        })
    });
    listed.collect()
}

fn partition(index: i32, progress: Result<PartitionProgress, ApiError>) -> ResponsePartition {
    let PartitionProgress { start_offset, leader_epoch, lag } =
        progress.as_ref().copied().unwrap_or_default();
    let (error_code, error_message) = error_fields(progress.err());
    ResponsePartition::default()
        .with_partition_index(index)
        .with_start_offset(start_offset.unwrap_or(-1))
        .with_leader_epoch(leader_epoch)
        .with_lag(lag.unwrap_or(-1))
        .with_error_code(error_code)
        .with_error_message(error_message)
}
