//! Requests that reach the next leader of a partition before the handover does.

use std::time::Duration;

use aquifer_image::{HandOver, HandedOver, MovePartition, MovePartitions};
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{batch, fetch, produce, topic};
use crate::node::{NODE, Node};
use crate::reassignments::second;

const OTHER: NodeId = NodeId(2);
/// The leader epoch of partition 0 after its return.
const NEXT_EPOCH: i32 = 2;

/// A broker that leads partition 1 of the topic `t`, and that partition 0 is moving to.
async fn next_leader() -> (Node, TopicId) {
    let node = Node::start().await;
    let topic = TopicId(node.client().create("t", 2).await);
    node.client().produce("t", batch(&["a"])).await;
    second(&node).await;
    let move_to =
        |to| MovePartitions { moves: vec![MovePartition { topic, index: 0, to: Some(to), replicas: None }] };
    node.metadata.propose(move_to(OTHER)).await.expect("the move is valid");
    while node.metadata.image().partition(topic, 0).expect("it exists").leader != Some(OTHER) {
        sleep(Duration::from_millis(1)).await;
    }
    node.metadata.propose(move_to(NODE)).await.expect("the move is valid");
    (node, topic)
}

async fn hand_over_later(node: &Node, topic: TopicId) {
    sleep(Duration::from_millis(300)).await;
    let image = node.metadata.image();
    let moving = image.partition(topic, 0).and_then(|partition| partition.moving).expect("it is moving");
    let partitions = vec![HandedOver { topic, index: 0, asked_at: moving.asked_at, end: 1 }];
    let broker_epoch = image.broker_epoch(OTHER).expect("it is registered");
    node.metadata
        .propose(HandOver { node: OTHER, broker_epoch, partitions })
        .await
        .expect("it is handed over");
}

fn early_fetch(epoch: i32) -> FetchRequest {
    let mut request = fetch(12, "t", Uuid::nil(), 0);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    request
}

#[tokio::test(start_paused = true)]
async fn early_requests_are_answered_when_the_partition_is_open() {
    let (node, id) = next_leader().await;
    let produced = async {
        let request = produce(13, "t", id.0, 0, -1, batch(&["b"]));
        node.client().call(13, &request).await.responses[0].partition_responses[0].error_code
    };
    let fetched = async |epoch| {
        let data = node.client().call(12, &early_fetch(epoch)).await.responses.remove(0).partitions.remove(0);
        (data.error_code, data.high_watermark > 0)
    };
    let listed = async {
        let latest = ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(NEXT_EPOCH);
        let topics = vec![ListOffsetsTopic::default().with_name(topic("t")).with_partitions(vec![latest])];
        let request = ListOffsetsRequest::default().with_topics(topics);
        node.client().call(7, &request).await.topics[0].partitions[0].error_code
    };
    let validated = async {
        let first = OffsetForLeaderPartition::default().with_current_leader_epoch(NEXT_EPOCH);
        let topics =
            vec![OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![first])];
        let request = OffsetForLeaderEpochRequest::default().with_topics(topics);
        node.client().call(4, &request).await.topics[0].partitions[0].error_code
    };
    let began = Instant::now();
    let results = tokio::join!(
        produced,
        fetched(-1),
        fetched(NEXT_EPOCH),
        listed,
        validated,
        hand_over_later(&node, id)
    );
    assert_eq!(results, (0, (0, true), (0, true), 0, 0, ()));
    assert!(began.elapsed() < Duration::from_millis(500));
    node.stop().await;
}

/// A fetch of the early partition 0, and of partition 1, which has a record.
async fn mixed_fetch(node: &Node, id: TopicId) -> FetchRequest {
    node.client().call(13, &produce(13, "t", id.0, 1, -1, batch(&["b"]))).await;
    let mut request = early_fetch(NEXT_EPOCH).with_max_wait_ms(500);
    let other = request.topics[0].partitions[0].clone().with_partition(1).with_current_leader_epoch(-1);
    request.topics[0].partitions.push(other);
    request
}

/// The index, the error code and the high watermark of each partition.
fn listed(response: &FetchResponse) -> Vec<(i32, i16, i64)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition_index, it.error_code, it.high_watermark)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_full_response_has_an_error_or_the_true_offsets_for_an_early_partition() {
    let (node, id) = next_leader().await;
    let request = mixed_fetch(&node, id).await;
    let (mut client, began) = (node.client(), Instant::now());
    for _ in 0..3 {
        let response = client.call(12, &request).await;
        assert_eq!(listed(&response), [(0, Code::NotLeaderOrFollower.code(), -1), (1, 0, 1)]);
    }
    assert!(began.elapsed() < Duration::from_millis(150), "the other partition is delayed only once");
    let shortly_before = async {
        sleep(Duration::from_millis(280)).await;
        node.client().call(12, &request).await
    };
    let (response, ()) = tokio::join!(shortly_before, hand_over_later(&node, id));
    assert_eq!(listed(&response), [(0, 0, 1), (1, 0, 1)]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_incremental_response_omits_an_early_partition_for_a_limited_time() {
    let (node, id) = next_leader().await;
    let request = mixed_fetch(&node, id).await;
    let (mut client, mut opening) = (node.client(), request.clone().with_session_epoch(0));
    opening.topics[0].partitions.remove(0);
    let request = request.with_session_id(client.call(12, &opening).await.session_id);
    let failed = (0, Code::NotLeaderOrFollower.code(), -1);
    for (epoch, expected) in [(1, vec![(1, 0, 1)]), (2, vec![failed, (1, 0, 1)])] {
        let began = Instant::now();
        assert_eq!(listed(&client.call(12, &request.clone().with_session_epoch(epoch)).await), expected);
        assert!(began.elapsed() < Duration::from_millis(100));
        sleep(Duration::from_secs(2)).await;
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_with_an_older_leader_epoch_is_not_held() {
    let (node, _) = next_leader().await;
    let began = Instant::now();
    let response = node.client().call(12, &early_fetch(0)).await;
    assert_eq!(response.responses[0].partitions[0].error_code, Code::FencedLeaderEpoch.code());
    assert!(began.elapsed() < Duration::from_millis(100));
    node.stop().await;
}
