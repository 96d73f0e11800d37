//! The newest versions of ApiVersions, DescribeLogDirs, DeleteGroups and TxnOffsetCommit.

use aquifer_image::{DrainBroker, ResumeBroker};
use aquifer_messages::apis::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use aquifer_messages::apis::{
    ApiVersionsRequest, DeleteGroupsRequest, DescribeLogDirsRequest, TxnOffsetCommitRequest,
};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FindCoordinatorRequest;
use uuid::Uuid;

use crate::client::{Client, text};
use crate::node::{NODE, Node};
use crate::transactions;

/// Creates the offsets topic, and waits until the coordinator of group `g` has loaded.
async fn load_coordinator(client: &mut Client) {
    client.call(4, &FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")])).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
}

#[tokio::test(start_paused = true)]
async fn api_versions_5_checks_the_cluster_and_the_node() {
    let node = Node::start().await;
    let own = node.metadata.image().cluster_id().expect("it is founded").to_string();
    for (cluster_id, node_id, expected) in [
        (None, -1, None),
        (Some(&*own), 1, None),
        (Some(&*own), 2, Some(Code::RebootstrapRequired)),
        (Some("another"), 1, Some(Code::RebootstrapRequired)),
        (Some(&*own), -1, Some(Code::InvalidRequest)),
        (None, 1, Some(Code::InvalidRequest)),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: text("test"),
            client_software_version: text("1.0"),
            cluster_id: cluster_id.map(text),
            node_id,
        };
        let response = node.client().call(5, &request).await;
        assert_eq!(Code::try_from_code(response.error_code), expected, "{cluster_id:?} {node_id}");
        assert_eq!(response.finalized_features.is_empty(), expected.is_some());
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_log_directory_of_a_drained_broker_is_cordoned() {
    let node = Node::start().await;
    let mut client = node.client();
    let mut is_cordoned =
        async || client.call(5, &DescribeLogDirsRequest::default()).await.results[0].is_cordoned;
    assert!(!is_cordoned().await);
    node.metadata.propose(DrainBroker { node: NODE, for_good: false }).await.expect("it is registered");
    assert!(is_cordoned().await);
    node.metadata.propose(ResumeBroker { node: NODE }).await.expect("it is registered");
    assert!(!is_cordoned().await);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn delete_groups_3_explains_a_failure() {
    let node = Node::start().await;
    let mut client = node.client();
    load_coordinator(&mut client).await;
    let result =
        client.call(3, &DeleteGroupsRequest { groups_names: vec![text("g")] }).await.results.remove(0);
    assert_eq!(result.error_code, Code::GroupIdNotFound.code());
    assert!(result.error_message.expect("a message").starts_with("The group was not deleted: "));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn txn_offset_commit_6_names_topics_by_id_and_reports_an_unknown_group() {
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    load_coordinator(&mut client).await;
    let (producer_id, producer_epoch) = transactions::init(&mut client).await;
    for (version, topic_id, generation, expected) in [
        (6, Uuid::from_u128(9), -1, Some(Code::UnknownTopicId)),
        (6, Uuid::nil(), -1, Some(Code::UnknownTopicId)),
        (6, id, 3, Some(Code::GroupIdNotFound)),
        (5, Uuid::nil(), 3, Some(Code::IllegalGeneration)),
        (6, id, -1, None),
    ] {
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            transactional_id: transactions::id().0,
            group_id: text("g"),
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: generation,
            topics: vec![TxnOffsetCommitRequestTopic { name: text("t"), topic_id, partitions }],
            ..Default::default()
        };
        let topic = client.call(version, &request).await.topics.remove(0);
        assert_eq!(
            (topic.topic_id, Code::try_from_code(topic.partitions[0].error_code)),
            (topic_id, expected)
        );
    }
    node.stop().await;
}
