//! CreateTopics plans its topics together, and chooses a live leader among assigned replicas.

use aquifer_image::FenceBroker;
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, CreateTopicsRequest, MetadataRequest};

use crate::client::{Client, topic};
use crate::node::Node;
use crate::reassignments::{register, second};

fn creatable(name: &str) -> CreatableTopic {
    CreatableTopic::default().with_name(topic(name)).with_num_partitions(1).with_replication_factor(1)
}

async fn create(client: &mut Client, topics: Vec<CreatableTopic>, validate_only: bool) -> Vec<i16> {
    let request = CreateTopicsRequest::default().with_topics(topics).with_validate_only(validate_only);
    client.call(7, &request).await.topics.iter().map(|topic| topic.error_code).collect()
}

async fn leaders(client: &mut Client) -> Vec<i32> {
    let topics = client.call(9, &MetadataRequest::default().with_topics(None)).await.topics;
    topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn colliding_names_are_refused_also_with_validate_only_and_within_one_request() {
    let node = Node::start().await;
    let mut client = node.client();
    let invalid = Code::InvalidTopicException.code();
    for validate_only in [true, false] {
        let topics = vec![creatable("a.b"), creatable("a_b"), creatable("c")];
        assert_eq!(create(&mut client, topics, validate_only).await, [0, invalid, 0]);
    }
    assert_eq!(create(&mut client, vec![creatable("a_b")], true).await, [invalid]);
    let metadata = vec![creatable("__cluster_metadata")];
    assert_eq!(create(&mut client, metadata, false).await, [Code::InvalidRequest.code()]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn topics_of_one_request_are_spread_over_the_brokers() {
    let node = Node::start().await;
    second(&node).await;
    let mut client = node.client();
    let topics = ["a", "b", "c", "d"].map(creatable).to_vec();
    assert_eq!(create(&mut client, topics, false).await, [0; 4]);
    let leaders = leaders(&mut client).await;
    assert_eq!(leaders.iter().filter(|leader| **leader == 1).count(), 2, "{leaders:?}");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn too_many_partitions_in_one_request_are_refused_before_they_are_made() {
    let node = Node::start().await;
    let mut client = node.client();
    let refused = Code::PolicyViolation.code();
    let large = |name, count| creatable(name).with_num_partitions(count);
    assert_eq!(create(&mut client, vec![large("a", 10_000)], true).await, [0]);
    assert_eq!(create(&mut client, vec![large("a", 5_000), large("b", 5_001)], false).await, [refused; 2]);
    assert!(leaders(&mut client).await.is_empty(), "as in Kafka, the whole request is refused");

    assert_eq!(create(&mut client, vec![creatable("a"), creatable("b")], false).await, [0; 2]);
    for (count, code) in [(5_001, 0), (5_002, refused)] {
        let grown = |name| {
            CreatePartitionsTopic::default().with_name(topic(name)).with_count(count).with_assignments(None)
        };
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown("a"), grown("b")])
            .with_validate_only(true);
        let results = client.call(3, &request).await.results;
        assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [code; 2]);
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_live_broker_of_a_replica_assignment_becomes_the_leader() {
    let node = Node::start().await;
    for id in [2, 3] {
        register(&node, id).await;
    }
    let dead = NodeId(2);
    let broker_epoch = node.metadata.image().broker_epoch(dead).expect("registered");
    node.metadata.propose(FenceBroker { node: dead, broker_epoch }).await.expect("fenced");
    let assigned = |name, brokers: &[i32]| {
        let broker_ids = brokers.iter().map(|id| BrokerId(*id)).collect();
        let assignment = CreatableReplicaAssignment::default().with_broker_ids(broker_ids);
        creatable(name).with_num_partitions(-1).with_replication_factor(-1).with_assignments(vec![assignment])
    };
    let mut client = node.client();
    let topics = vec![assigned("t", &[2, 3, 1]), assigned("nobody", &[2])];
    assert_eq!(create(&mut client, topics, false).await, [0, Code::InvalidReplicaAssignment.code()]);
    let told = client.call(9, &MetadataRequest::default().with_topics(None)).await;
    let partition = &told.topics[0].partitions[0];
    let replicas: Vec<_> = partition.replica_nodes.iter().map(|id| id.0).collect();
    assert_eq!((partition.leader_id.0, replicas), (3, vec![2, 3, 1]));
    node.stop().await;
}
