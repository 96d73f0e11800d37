//! The newest versions of ApiVersions, DescribeLogDirs, DeleteGroups and TxnOffsetCommit.

use aquifer_image::{DrainBroker, ResumeBroker};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, DeleteGroupsRequest, DescribeLogDirsRequest, FindCoordinatorRequest, GroupId,
    ProducerId, TxnOffsetCommitRequest,
};
use uuid::Uuid;

use crate::client::{Client, text, topic};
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
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("test"))
            .with_client_software_version(text("1.0"))
            .with_cluster_id(cluster_id.map(text))
            .with_node_id(node_id);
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
    let result = client
        .call(3, &DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]))
        .await
        .results
        .remove(0);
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
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(7)];
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(transactions::id())
            .with_group_id(GroupId(text("g")))
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(producer_epoch)
            .with_generation_id_or_member_epoch(generation)
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default()
                    .with_name(topic("t"))
                    .with_topic_id(topic_id)
                    .with_partitions(partitions),
            ]);
        let topic = client.call(version, &request).await.topics.remove(0);
        assert_eq!(
            (topic.topic_id, Code::try_from_code(topic.partitions[0].error_code)),
            (topic_id, expected)
        );
    }
    node.stop().await;
}
