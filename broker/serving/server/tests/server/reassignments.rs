//! Partition moves between brokers, as admin clients and producers see them.

use std::time::Duration;

use aquifer_image::{FenceBroker, RegisterBroker, TakeOver};
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    MetadataRequest,
};
use uuid::Uuid;

use crate::client::{Client, batch, produce, topic};
use crate::node::Node;

/// Registers a second broker without running it.
pub(crate) async fn second(node: &Node) {
    register(node, 2).await;
}

/// Registers a broker without running it.
pub(crate) async fn register(node: &Node, id: u16) {
    node.metadata.propose(registration(id)).await.expect("registers");
}

pub(crate) fn registration(id: u16) -> RegisterBroker {
    aquifer_fixture::registration(NodeId(id.into()), Uuid::from_u128(id.into()), "127.0.0.1", 9091 + id)
}

pub(crate) async fn reassign(client: &mut Client, name: &str, index: i32, replicas: Option<&[i32]>) -> i16 {
    let replicas = replicas.map(|ids| ids.iter().map(|id| BrokerId(*id)).collect());
    let partition = ReassignablePartition::default().with_partition_index(index).with_replicas(replicas);
    let asked = ReassignableTopic::default().with_name(topic(name)).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![asked]);
    let response = client.call(1, &request).await;
    assert_eq!(response.error_code, 0);
    response.responses[0].partitions[0].error_code
}

/// Leader and replicas of partition 0.
async fn shown(client: &mut Client, name: &str) -> (i32, Vec<i32>) {
    let asked = MetadataRequestTopic::default().with_name(Some(topic(name)));
    let response = client.call(9, &MetadataRequest::default().with_topics(Some(vec![asked]))).await;
    let partition = &response.topics[0].partitions[0];
    (partition.leader_id.0, partition.replica_nodes.iter().map(|id| id.0).collect())
}

#[tokio::test(start_paused = true)]
async fn the_new_first_replica_becomes_the_leader_and_producers_get_a_leader_hint() {
    let node = Node::start().await;
    second(&node).await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    client.produce("t", batch(&["a"])).await;
    assert_eq!(reassign(&mut client, "t", 0, Some(&[2])).await, 0);
    let request = produce(13, "t", id, 0, -1, batch(&["b"]));
    let mut codes = Vec::new();
    while codes.last() != Some(&Code::NotLeaderOrFollower.code()) {
        let response = client.call(13, &request).await;
        let partition = &response.responses[0].partition_responses[0];
        codes.push(partition.error_code);
        if partition.error_code != 0 {
            assert_eq!(partition.current_leader.leader_id, 2, "the hint saves a look-up");
        }
    }
    assert!(codes[..codes.len() - 1].iter().all(|code| *code == 0), "{codes:?}");
    assert_eq!(shown(&mut client, "t").await, (2, vec![2]));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_among_the_new_replicas_stays_until_the_preferred_one_is_elected() {
    let node = Node::start().await;
    second(&node).await;
    let mut client = node.client();
    client.create("t", 1).await;
    assert_eq!(reassign(&mut client, "t", 0, Some(&[2, 1])).await, 0);
    assert_eq!(shown(&mut client, "t").await, (1, vec![2, 1]));
    let response = client.call(0, &ListPartitionReassignmentsRequest::default()).await;
    assert!(response.topics.is_empty(), "nothing moves");
    let all = ElectLeadersRequest::default().with_topic_partitions(None);
    let response = client.call(2, &all.clone().with_timeout_ms(0)).await;
    assert_eq!(
        response.replica_election_results[0].partition_result[0].error_code,
        Code::RequestTimedOut.code(),
        "it does not say so before it is true"
    );
    let response = client.call(2, &all).await;
    let results = &response.replica_election_results;
    assert_eq!((results.len(), results[0].partition_result[0].error_code), (1, 0));
    assert_eq!(shown(&mut client, "t").await.0, 2);
    let named = TopicPartitions::default().with_topic(topic("t")).with_partitions(vec![0, 7]);
    let again = ElectLeadersRequest::default().with_topic_partitions(Some(vec![named]));
    let response = client.call(2, &again).await;
    let codes: Vec<_> =
        response.replica_election_results[0].partition_result.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [Code::ElectionNotNeeded.code(), Code::UnknownTopicOrPartition.code()]);
    // A dead leader's WAL must be taken over first. No election abandons its records.
    let broker_epoch = node.metadata.image().broker_epoch(NodeId(2)).expect("registered");
    node.metadata.propose(FenceBroker { node: NodeId(2), broker_epoch }).await.expect("fenced");
    for (kind, code) in [(0, Code::PreferredLeaderNotAvailable), (1, Code::EligibleLeadersNotAvailable)] {
        let response = client.call(2, &all.clone().with_election_type(kind)).await;
        assert_eq!(response.replica_election_results[0].partition_result[0].error_code, code.code());
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reassignment_to_dead_brokers_waits_and_a_cancelled_one_leaves_no_trace() {
    let node = Node::start().await;
    second(&node).await;
    register(&node, 3).await;
    let mut client = node.client();
    client.create("t", 1).await;
    assert_eq!(reassign(&mut client, "t", 0, Some(&[3, 1])).await, 0);
    for dead in [2, 3].map(NodeId) {
        let broker_epoch = node.metadata.image().broker_epoch(dead).expect("registered");
        node.metadata.propose(FenceBroker { node: dead, broker_epoch }).await.expect("fenced");
    }
    assert_eq!(reassign(&mut client, "t", 0, Some(&[2, 3])).await, 0);

    let response = client.call(0, &ListPartitionReassignmentsRequest::default()).await;
    let ongoing = &response.topics[0].partitions[0];
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    assert_eq!(ids(&ongoing.replicas), [2, 3, 1]);
    assert_eq!((ids(&ongoing.adding_replicas), ids(&ongoing.removing_replicas)), (vec![2], vec![1]));

    assert_eq!(reassign(&mut client, "t", 0, None).await, 0);
    assert_eq!(shown(&mut client, "t").await, (1, vec![3, 1]), "as it was assigned before");
    let response = client.call(0, &ListPartitionReassignmentsRequest::default()).await;
    assert!(response.topics.is_empty());
    assert_eq!(reassign(&mut client, "t", 0, None).await, Code::NoReassignmentInProgress.code());
    node.stop().await;
}

/// Kafka's tools cancel only reassignments that remove a replica.
#[tokio::test(start_paused = true)]
async fn the_leader_after_a_takeover_is_listed_among_the_removing_replicas() {
    let node = Node::start().await;
    second(&node).await;
    register(&node, 3).await;
    let mut client = node.client();
    let topic = TopicId(client.create("t", 1).await);
    assert_eq!(reassign(&mut client, "t", 0, Some(&[2])).await, 0);
    while shown(&mut client, "t").await.0 != 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let epoch = |id| node.metadata.image().broker_epoch(NodeId(id)).expect("registered");
    for dead in [2, 3] {
        let fence = FenceBroker { node: NodeId(dead), broker_epoch: epoch(dead) };
        node.metadata.propose(fence).await.expect("fenced");
    }
    let taken = TakeOver {
        node: NodeId(1),
        broker_epoch: epoch(1),
        owner: NodeId(2),
        segments: Vec::new(),
        objects: Vec::new(),
        leaders: vec![(topic, 0, NodeId(1))],
        now_ms: 0,
    };
    node.metadata.propose(taken).await.expect("it left nothing");
    assert_eq!(reassign(&mut client, "t", 0, Some(&[2, 3])).await, 0);
    let response = client.call(0, &ListPartitionReassignmentsRequest::default()).await;
    let ongoing = &response.topics[0].partitions[0];
    assert_eq!(ongoing.replicas, [2, 3, 1].map(BrokerId));
    assert_eq!(
        (&*ongoing.adding_replicas, &*ongoing.removing_replicas),
        (&[BrokerId(3)][..], &[BrokerId(1)][..])
    );
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reassignments_that_make_no_sense_are_refused_as_kafka_does() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    for (index, replicas, code) in [
        (0, None, Code::NoReassignmentInProgress),
        (0, Some(&[][..]), Code::InvalidReplicaAssignment),
        (0, Some(&[1, 1][..]), Code::InvalidReplicaAssignment),
        (0, Some(&[1, 9][..]), Code::InvalidReplicaAssignment),
        (0, Some(&[-1][..]), Code::InvalidReplicaAssignment),
        (5, Some(&[1][..]), Code::UnknownTopicOrPartition),
    ] {
        assert_eq!(reassign(&mut client, "t", index, replicas).await, code.code(), "{replicas:?}");
    }
    assert_eq!(reassign(&mut client, "none", 0, Some(&[1])).await, Code::UnknownTopicOrPartition.code());
    assert_eq!(shown(&mut client, "t").await, (1, vec![1]));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reassignment_of_more_partitions_than_one_entry_holds_is_split() {
    let node = Node::start().await;
    second(&node).await;
    let (id, count) = (TopicId(Uuid::from_u128(9)), aquifer_image::MAX_MOVES_PER_COMMAND + 1);
    let (name, configs, leaders) = ("t".to_owned(), Vec::new(), vec![NodeId(2); count]);
    let create = aquifer_image::CreateTopic { name, id, replication_factor: 1, configs, leaders };
    node.metadata.propose(create).await.expect("the topic is valid");
    let replicas = Some(vec![BrokerId(2), BrokerId(1)]);
    let partition =
        |index| ReassignablePartition::default().with_partition_index(index).with_replicas(replicas.clone());
    // Partition -1 does not exist.
    let partitions = (-1..).take(count + 1).map(partition).collect();
    let asked = ReassignableTopic::default().with_name(topic("t")).with_partitions(partitions);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![asked]);
    let response = node.client().call(1, &request).await;
    let results = &response.responses[0].partitions;
    let failed: Vec<_> =
        results.iter().filter(|it| it.error_code != 0).map(|it| it.partition_index).collect();
    assert_eq!(failed, [-1]);
    assert_eq!(node.metadata.image().assigned_partitions().count(), count);
    node.stop().await;
}
