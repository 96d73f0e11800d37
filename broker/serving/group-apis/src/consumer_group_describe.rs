//! ConsumerGroupDescribe: the epochs, members and assignments of consumer groups (KIP-848).

use std::collections::BTreeSet;

use aquifer_access::{Operation, Resource};
use aquifer_groups::{ConsumerDescription, ConsumerMemberDescription, DetailedError, Groups, PartitionId};
use aquifer_image::{Image, features::GROUP_VERSION};
use aquifer_server::handler::{Answer, Call, distinct, join_bounded, text, topic_name};
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};

use crate::errors;

/// From this version on, a member has a type: 0 for the classic protocol, 1 for the consumer protocol.
const MEMBER_TYPE_FROM: i16 = 1;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: ConsumerGroupDescribeRequest| async move {
        let with_operations = request.include_authorized_operations;
        let described = distinct(request.group_ids, GroupId::clone).map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                let group = match describe(call, groups, &group_id).await {
                    Ok(group) => group.with_authorized_operations(
                        call.operations(with_operations, Resource::Group(&group_id)),
                    ),
                    Err((code, message)) => {
                        DescribedGroup::default().with_error_code(code).with_error_message(message.map(text))
                    }
                };
                group.with_group_id(group_id)
            }
        });
        ConsumerGroupDescribeResponse::default().with_groups(join_bounded(described.collect()).await)
    })
}

/// Fails with an error code and an optional message.
async fn describe(
    call: &Call,
    groups: &Groups,
    group_id: &str,
) -> Result<DescribedGroup, (i16, Option<String>)> {
    let failed = |failure: DetailedError| (errors::group_code(failure.error), Some(failure.message));
    groups.require_feature(GROUP_VERSION).map_err(failed)?;
    call.allow(Operation::Describe, Resource::Group(group_id)).map_err(|denied| (denied.code, None))?;
    let ConsumerDescription { state, group_epoch, assignment_epoch, assignor, members, .. } =
        groups.describe_consumer_group(group_id).await.map_err(failed)?;
    let image = call.image();
    let partitions = members.iter().flat_map(|member| member.assignment.iter().chain(&member.target));
    let topic_ids: BTreeSet<_> = partitions.map(|partition| partition.topic_id).collect();
    for topic in topic_ids.into_iter().filter_map(|id| image.topic(id)) {
        call.allow(Operation::Describe, Resource::Topic(&topic.name)).map_err(|denied| {
            (
                denied.code,
                Some("The group has partitions of a topic that the client may not describe.".to_owned()),
            )
        })?;
    }
    Ok(DescribedGroup::default()
        .with_error_message(None)
        .with_group_state(text(state.name()))
        .with_group_epoch(group_epoch)
        .with_assignment_epoch(assignment_epoch)
        .with_assignor_name(text(assignor))
        .with_members(members.into_iter().map(|it| member(call.version(), &image, it)).collect()))
}

fn member(version: i16, image: &Image, member: ConsumerMemberDescription) -> Member {
    let wire = Member::default()
        .with_member_id(text(member.member_id))
        .with_instance_id(member.instance_id.map(text))
        .with_rack_id(member.rack_id.map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_subscribed_topic_names(member.topics.iter().map(|name| topic_name(name)).collect())
        .with_subscribed_topic_regex(Some(text(member.regex)))
        .with_assignment(assignment(image, &member.assignment))
        .with_target_assignment(assignment(image, &member.target));
    if version >= MEMBER_TYPE_FROM { wire.with_member_type(i8::from(!member.is_classic)) } else { wire }
}

/// Partitions of deleted topics are left out.
fn assignment(image: &Image, partitions: &BTreeSet<PartitionId>) -> Assignment {
    let topics = PartitionId::by_topic(partitions).into_iter().filter_map(|(id, indexes)| {
        let name = topic_name(&image.topic(id)?.name);
        Some(TopicPartitions::default().with_topic_id(id.0).with_topic_name(name).with_partitions(indexes))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
