//! The members, offsets and stored state of share groups (KIP-932) over the wire, with ACLs.

use std::{sync::Arc, time::Duration};

use aquifer_access::Operation::{Create, Describe, Read};
use aquifer_access::Resource::{Cluster, Group, Topic};
use aquifer_group_configs::GroupOptions;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupStateRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest, GroupId,
    InitializeShareGroupStateRequest, ReadShareGroupStateRequest, ReadShareGroupStateSummaryRequest,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    WriteShareGroupStateRequest, alter_share_group_offsets_request as alter,
    delete_share_group_offsets_request as delete_offsets, delete_share_group_state_request as delete,
    describe_share_group_offsets_request as describe, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::client::{Client, batch, text, topic};
use crate::node::{Node, Setup};
use crate::rights::Rights;

fn group() -> GroupId {
    GroupId(text("g"))
}

/// The wall clock of a test node stands still, so an assignment interval would never end.
fn setup() -> Setup {
    let (mut setup, mut options) = (Setup::default(), GroupOptions::default());
    options.share.assignment_interval_ms = 0;
    setup.config.groups = Arc::new(options);
    setup
}

/// Creates the topic `t` with two partitions and five records in the first, and waits for the group coordinator.
async fn prepare(client: &mut Client) -> Uuid {
    let id = client.create("t", 2).await;
    assert_eq!(client.produce("t", batch(&["a", "b", "c", "d", "e"])).await.error_code, 0);
    assert_eq!(client.call(0, &FindCoordinatorRequest::default().with_key(text("g"))).await.error_code, 0);
    sleep(Duration::from_secs(2)).await;
    id
}

async fn heartbeat(client: &mut Client, epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest::default().with_group_id(group()).with_member_id(text("m"));
    client
        .call(1, &request.with_member_epoch(epoch).with_subscribed_topic_names(Some(vec![topic("t")])))
        .await
}

/// Joins, and returns the assigned partitions.
async fn join(client: &mut Client) -> Vec<i32> {
    let joined = heartbeat(client, 0).await;
    assert_eq!(joined.error_code, 0, "{joined:?}");
    let topics =
        heartbeat(client, joined.member_epoch).await.assignment.expect("a full request").topic_partitions;
    topics.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// The error of the request, or else of its partition.
async fn alter_offset(client: &mut Client, index: i32, offset: i64) -> i16 {
    let partition = alter::AlterShareGroupOffsetsRequestPartition::default()
        .with_partition_index(index)
        .with_start_offset(offset);
    let altered = alter::AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic("t"));
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(group());
    let response = client.call(0, &request.with_topics(vec![altered.with_partitions(vec![partition])])).await;
    response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
}

async fn delete_topic_offsets(client: &mut Client) -> i16 {
    let topics =
        vec![delete_offsets::DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic("t"))];
    let response = client
        .call(0, &DeleteShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(topics))
        .await;
    response.responses.first().map_or(response.error_code, |topic| topic.error_code)
}

/// The error, the start offset and the lag of some partitions of `t`, or of all partitions of the group.
async fn offsets(client: &mut Client, version: i16, partitions: Option<Vec<i32>>) -> Vec<(i16, i64, i64)> {
    let topics = partitions.map(|partitions| {
        vec![
            describe::DescribeShareGroupOffsetsRequestTopic::default()
                .with_topic_name(topic("t"))
                .with_partitions(partitions),
        ]
    });
    let groups = vec![
        describe::DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group()).with_topics(topics),
    ];
    let group = client
        .call(version, &DescribeShareGroupOffsetsRequest::default().with_groups(groups))
        .await
        .groups
        .remove(0);
    assert_eq!(group.error_code, 0);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|partition| (partition.error_code, partition.start_offset, partition.lag)).collect()
}

/// Sends each of the five state APIs for partition 0, and returns their error codes.
async fn state_life_cycle(client: &mut Client, topic_id: Uuid) -> [i16; 5] {
    let partitions = vec![initialize::PartitionData::default().with_state_epoch(5).with_start_offset(1)];
    let topics =
        vec![initialize::InitializeStateData::default().with_topic_id(topic_id).with_partitions(partitions)];
    let request = InitializeShareGroupStateRequest::default().with_group_id(text("g")).with_topics(topics);
    let initialized = client.call(0, &request).await.results.remove(0).partitions.remove(0);

    let partition = write::PartitionData::default()
        .with_state_epoch(5)
        .with_start_offset(2)
        .with_delivery_complete_count(1)
        .with_state_batches(vec![
            write::StateBatch::default()
                .with_first_offset(3)
                .with_last_offset(3)
                .with_delivery_state(2)
                .with_delivery_count(1),
        ]);
    let topics =
        vec![write::WriteStateData::default().with_topic_id(topic_id).with_partitions(vec![partition])];
    let request = WriteShareGroupStateRequest::default().with_group_id(text("g")).with_topics(topics);
    let written = client.call(1, &request).await.results.remove(0).partitions.remove(0);

    let partitions = vec![read::PartitionData::default().with_leader_epoch(3)];
    let topics = vec![read::ReadStateData::default().with_topic_id(topic_id).with_partitions(partitions)];
    let request = ReadShareGroupStateRequest::default().with_group_id(text("g")).with_topics(topics);
    let state = client.call(0, &request).await.results.remove(0).partitions.remove(0);

    let topics = vec![
        summary::ReadStateSummaryData::default()
            .with_topic_id(topic_id)
            .with_partitions(vec![summary::PartitionData::default()]),
    ];
    let request = ReadShareGroupStateSummaryRequest::default().with_group_id(text("g")).with_topics(topics);
    let summary = client.call(1, &request).await.results.remove(0).partitions.remove(0);
    if summary.error_code == 0 {
        assert_eq!((state.start_offset, state.state_batches.len(), state.state_epoch), (2, 1, 5));
        assert_eq!((summary.leader_epoch, summary.delivery_complete_count), (3, 1));
        assert_eq!(offsets(client, 1, Some(vec![0])).await, [(0, 2, 2)]);
    }

    let partitions = vec![delete::PartitionData::default()];
    let topics = vec![delete::DeleteStateData::default().with_topic_id(topic_id).with_partitions(partitions)];
    let request = DeleteShareGroupStateRequest::default().with_group_id(text("g")).with_topics(topics);
    let deleted = client.call(0, &request).await.results.remove(0).partitions.remove(0);
    [initialized.error_code, written.error_code, state.error_code, summary.error_code, deleted.error_code]
}

async fn find(client: &mut Client, version: i16, key: &str) -> i16 {
    let request = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(vec![text(key)]);
    client.call(version, &request).await.coordinators[0].error_code
}

#[tokio::test(start_paused = true)]
async fn offsets_are_initialized_altered_and_deleted() {
    let node = Node::start_as(setup()).await;
    let mut client = node.client();
    prepare(&mut client).await;
    assert_eq!(offsets(&mut client, 1, Some(vec![0, 7])).await, [(0, -1, -1); 2]);
    assert!(node.metadata.image().topic_by_name("__share_group_state").is_none());
    assert_eq!(alter_offset(&mut client, 0, 1).await, 0);
    assert_eq!(alter_offset(&mut client, 0, 3).await, 0, "the group epoch is unchanged");
    assert_eq!(alter_offset(&mut client, 2, 3).await, Code::UnknownTopicOrPartition.code());
    assert_eq!(alter_offset(&mut client, 0, -2).await, Code::InvalidRequest.code());
    assert_eq!(join(&mut client).await, [0, 1]);
    assert_eq!(offsets(&mut client, 1, None).await, [(0, 3, 2), (0, 0, 0)]);
    assert_eq!(offsets(&mut client, 0, None).await, [(0, 3, -1), (0, 0, -1)]);
    let progress = node.groups.share_progress(2).await.expect("loaded").groups.remove(0);
    assert_eq!((progress.members, progress.offsets[0].progress.map(|it| it.lag)), (1, Ok(Some(2))));
    assert_eq!(node.groups.share_progress(1).await.expect("loaded").left_out, 1);
    let described = client.call(1, &ShareGroupDescribeRequest::default().with_group_ids(vec![group()])).await;
    assert_eq!((&*described.groups[0].group_state, described.groups[0].members.len()), ("Stable", 1));
    assert_eq!(alter_offset(&mut client, 0, 0).await, Code::NonEmptyGroup.code());
    assert_eq!(delete_topic_offsets(&mut client).await, Code::NonEmptyGroup.code());

    assert_eq!(heartbeat(&mut client, -1).await.member_epoch, -1);
    assert_eq!(delete_topic_offsets(&mut client).await, 0);
    assert_eq!(delete_topic_offsets(&mut client).await, Code::UnknownTopicOrPartition.code());
    assert_eq!(join(&mut client).await, [0, 1]);
    assert_eq!(offsets(&mut client, 1, None).await, [(0, -1, -1); 2]);

    heartbeat(&mut client, -1).await;
    assert_eq!(alter_offset(&mut client, 0, 3).await, 0);
    let deleted = client.call(2, &DeleteGroupsRequest::default().with_groups_names(vec![group()])).await;
    assert_eq!(deleted.results[0].error_code, 0);
    assert_eq!(offsets(&mut client, 1, Some(vec![0])).await, [(0, -1, -1)]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_share_coordinator_serves_kafkas_state_apis() {
    let node = Node::start_as(setup()).await;
    let mut client = node.client();
    let id = prepare(&mut client).await;
    assert_eq!(state_life_cycle(&mut client, id).await, [Code::NotCoordinator.code(); 5]);
    let key = format!("g:{}:0", TopicId(id));
    assert_eq!(find(&mut client, 5, &key).await, Code::InvalidRequest.code());
    assert_eq!(find(&mut client, 6, "g").await, Code::InvalidRequest.code());
    assert_eq!(find(&mut client, 6, &key).await, 0);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(state_life_cycle(&mut client, id).await, [0; 5]);
    assert_eq!(offsets(&mut client, 1, Some(vec![0])).await, [(0, -1, -1)]);
    let refused = client.produce("__share_group_state", batch(&["x"])).await;
    assert_eq!(refused.error_code, Code::InvalidTopicException.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_request_needs_kafkas_permissions() {
    let rights = Arc::new(Rights::default());
    let node = Node::start_as(Setup { authorizer: rights.clone(), ..setup() }).await;
    let mut client = node.client();
    rights.set(&[(Create, Cluster), (Describe, Group("g"))]);
    let id = client.create("t", 2).await;
    assert_eq!(client.call(0, &FindCoordinatorRequest::default().with_key(text("g"))).await.error_code, 0);
    sleep(Duration::from_secs(2)).await;
    let (for_group, for_topic) =
        (Code::GroupAuthorizationFailed.code(), Code::TopicAuthorizationFailed.code());
    assert_eq!(heartbeat(&mut client, 0).await.error_code, for_group);
    assert_eq!(alter_offset(&mut client, 0, 0).await, for_group);
    assert_eq!(state_life_cycle(&mut client, id).await, [Code::ClusterAuthorizationFailed.code(); 5]);
    assert_eq!(find(&mut client, 6, "g").await, Code::ClusterAuthorizationFailed.code());

    rights.set(&[(Read, Group("g")), (Describe, Group("g")), (Describe, Topic("t"))]);
    assert_eq!(alter_offset(&mut client, 0, 0).await, for_topic);
    assert_eq!(delete_topic_offsets(&mut client).await, for_group);
    assert_eq!(join(&mut client).await, [0, 1]);

    rights.set(&[(Read, Group("g")), (Describe, Group("g"))]);
    assert_eq!(heartbeat(&mut client, 0).await.error_code, for_topic);
    assert_eq!(offsets(&mut client, 1, None).await, []);
    assert_eq!(offsets(&mut client, 1, Some(vec![0])).await, [(for_topic, -1, -1)]);
    let described = client.call(1, &ShareGroupDescribeRequest::default().with_group_ids(vec![group()])).await;
    assert_eq!(described.groups[0].error_code, for_topic);
    node.stop().await;
}
