//! ShareGroupDescribe: the epochs, members and assignments of share groups.

use std::collections::BTreeSet;

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, PartitionId, ShareMemberDescription};
use aquifer_image::Image;
use aquifer_server::handler::{Answer, ApiError, Call, distinct, join_bounded, text, topic_name};
use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::{admit, group_error};

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: ShareGroupDescribeRequest| async move {
        let with_operations = request.include_authorized_operations;
        let described = distinct(request.group_ids, GroupId::clone).map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                let group = match describe(call, groups, &group_id).await {
                    Ok(group) => group.with_authorized_operations(
                        call.operations(with_operations, Resource::Group(&group_id)),
                    ),
                    Err(error) => {
                        DescribedGroup::default().with_error_code(error.code).with_error_message(error.text())
                    }
                };
                group.with_group_id(group_id)
            }
        });
        ShareGroupDescribeResponse::default().with_groups(join_bounded(described.collect()).await)
    })
}

async fn describe(call: &Call, groups: &Groups, group_id: &str) -> Result<DescribedGroup, ApiError> {
    admit(call, groups, Operation::Describe, group_id)?;
    let group = groups.describe_share_group(group_id).await.map_err(group_error)?;
    let image = call.image();
    let mut topic_ids = BTreeSet::new();
    for member in &group.members {
        topic_ids.extend(member.assignment.iter().map(|partition| partition.topic_id));
    }
    for topic in topic_ids.into_iter().filter_map(|id| image.topic(id)) {
        call.allow(Operation::Describe, Resource::Topic(&topic.name))?;
    }
    Ok(DescribedGroup::default()
        .with_group_state(text(group.state.name()))
        .with_group_epoch(group.group_epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(text(group.assignor))
        .with_members(group.members.into_iter().map(|it| member(&image, it)).collect()))
}

/// Partitions of deleted topics are left out.
fn member(image: &Image, member: ShareMemberDescription) -> Member {
    let topics = PartitionId::by_topic(&member.assignment).into_iter().filter_map(|(id, indexes)| {
        let name = topic_name(&image.topic(id)?.name);
        Some(TopicPartitions::default().with_topic_id(id.0).with_topic_name(name).with_partitions(indexes))
    });
    Member::default()
        .with_member_id(text(member.member_id))
        .with_rack_id(member.rack_id.map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_subscribed_topic_names(member.topics.iter().map(|name| topic_name(name)).collect())
        .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
}
