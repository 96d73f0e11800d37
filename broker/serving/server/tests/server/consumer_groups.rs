//! Consumer groups (KIP-848) over the wire, with ACLs.

use std::{sync::Arc, time::Duration};

use aquifer_access::Operation::{Create, Describe, Read};
use aquifer_access::Resource::{Cluster, Group, Topic};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::client::{Client, text, topic};
use crate::node::{Node, Setup};
use crate::rights::Rights;

fn group() -> GroupId {
    GroupId(text("g"))
}

fn heartbeat(epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
}

fn join() -> ConsumerGroupHeartbeatRequest {
    heartbeat(0).with_rebalance_timeout_ms(30_000).with_topic_partitions(Some(Vec::new()))
}

/// Retries while the coordinator starts.
async fn joined(
    client: &mut Client,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    assert_eq!(client.call(0, &FindCoordinatorRequest::default().with_key(text("g"))).await.error_code, 0);
    loop {
        let response = client.call(version, request).await;
        if ![Code::CoordinatorLoadInProgress.code(), Code::NotCoordinator.code()]
            .contains(&response.error_code)
        {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> Vec<(Uuid, Vec<i32>)> {
    let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.map(|topic| (topic.topic_id, topic.partitions.clone())).collect()
}

async fn describe(client: &mut Client, version: i16) -> consumer_group_describe_response::DescribedGroup {
    client
        .call(version, &ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]))
        .await
        .groups
        .remove(0)
}

#[tokio::test(start_paused = true)]
async fn a_member_joins_commits_and_leaves() {
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 2).await;
    let request = join().with_member_id(text("")).with_subscribed_topic_names(Some(vec![topic("t")]));
    assert_eq!(joined(&mut client, 1, &request).await.error_code, Code::InvalidRequest.code());
    let response = joined(&mut client, 0, &request).await;
    assert_eq!((response.error_code, response.member_epoch, response.heartbeat_interval_ms), (0, 2, 5_000));
    assert_eq!(assigned(&response), [(id, vec![0, 1])]);
    let member_id = response.member_id.expect("version 0 generates an id");

    for (version, member_type) in [(0, -1), (1, 1)] {
        let described = describe(&mut client, version).await;
        assert_eq!((&*described.group_state, &*described.assignor_name), ("Stable", "uniform"));
        assert_eq!(described.members[0].member_type, member_type);
        assert_eq!(described.members[0].assignment.topic_partitions[0].topic_name, topic("t"));
    }
    let listed =
        client.call(5, &ListGroupsRequest::default().with_types_filter(vec![text("consumer")])).await;
    assert_eq!((&*listed.groups[0].group_type, &*listed.groups[0].protocol_type), ("consumer", "consumer"));

    let offsets = OffsetCommitRequestTopic::default().with_name(topic("t"));
    let offsets = offsets.with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default().with_group_id(group()).with_member_id(member_id.clone());
    for (version, epoch, code) in
        [(9, 2, 0), (9, 3, Code::StaleMemberEpoch.code()), (8, 2, Code::UnsupportedVersion.code())]
    {
        let commit =
            commit.clone().with_generation_id_or_member_epoch(epoch).with_topics(vec![offsets.clone()]);
        assert_eq!(client.call(version, &commit).await.topics[0].partitions[0].error_code, code);
    }
    let fetch = OffsetFetchRequestGroup::default().with_group_id(group()).with_topics(None);
    for (epoch, code) in [(2, 0), (1, Code::StaleMemberEpoch.code())] {
        let fetch = fetch.clone().with_member_id(Some(member_id.clone())).with_member_epoch(epoch);
        assert_eq!(
            client.call(9, &OffsetFetchRequest::default().with_groups(vec![fetch])).await.groups[0]
                .error_code,
            code
        );
    }

    let left = client.call(1, &heartbeat(-1).with_member_id(member_id)).await;
    assert_eq!((left.error_code, left.member_epoch), (0, -1));
    assert_eq!(&*describe(&mut client, 1).await.group_state, "Empty");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn members_and_descriptions_see_only_permitted_topics() {
    let rights = Arc::new(Rights::default());
    let node = Node::start_as(Setup { authorizer: rights.clone(), ..Setup::default() }).await;
    let mut client = node.client();
    rights.set(&[(Create, Cluster), (Describe, Group("g"))]);
    let id = client.create("t-open", 1).await;
    client.create("t-secret", 1).await;
    let by_name = join().with_subscribed_topic_names(Some(vec![topic("t-secret")]));
    assert_eq!(joined(&mut client, 1, &by_name).await.error_code, Code::GroupAuthorizationFailed.code());
    rights.set(&[(Read, Group("g")), (Describe, Group("g")), (Describe, Topic("t-open"))]);
    assert_eq!(joined(&mut client, 1, &by_name).await.error_code, Code::TopicAuthorizationFailed.code());

    let by_regex = |regex| join().with_subscribed_topic_regex(Some(text(regex)));
    assert_eq!(
        joined(&mut client, 1, &by_regex("t-(")).await.error_code,
        Code::InvalidRegularExpression.code()
    );
    let first = joined(&mut client, 1, &by_regex("t-.*")).await;
    assert_eq!(assigned(&client.call(1, &heartbeat(first.member_epoch)).await), [(id, vec![0])]);
    assert_eq!(describe(&mut client, 1).await.members.len(), 1);
    // The Java client looks up the topics of such an assignment by id, with an empty name.
    let by_id =
        metadata_request::MetadataRequestTopic::default().with_topic_id(id).with_name(Some(topic("")));
    let found = client.call(12, &MetadataRequest::default().with_topics(Some(vec![by_id]))).await;
    assert_eq!(found.topics[0].name, Some(topic("t-open")));

    rights.set(&[(Describe, Group("g"))]);
    let hidden = describe(&mut client, 1).await;
    assert_eq!((hidden.error_code, hidden.members.len()), (Code::TopicAuthorizationFailed.code(), 0));
    rights.set(&[(Describe, Topic("t-open"))]);
    assert_eq!(describe(&mut client, 1).await.error_code, Code::GroupAuthorizationFailed.code());
    node.stop().await;
}
