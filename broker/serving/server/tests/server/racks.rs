//! The replicas that clients see are spread over racks.

use std::collections::BTreeSet;

use aquifer_image::{CreateTopic, RegisterBroker};
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::messages::MetadataRequest;
use uuid::Uuid;

use crate::node::Node;
use crate::reassignments::registration;

/// The replicas of one partition per broker, for brokers 2 and up in these racks. Broker 1 has no rack.
async fn replicas(racks: &[&str], replication_factor: i16) -> Vec<Vec<i32>> {
    let node = Node::start().await;
    let mut leaders = Vec::new();
    for (id, rack) in (2..).zip(racks) {
        let broker = RegisterBroker { rack: Some((*rack).to_owned()), ..registration(id) };
        node.metadata.propose(broker).await.expect("registers");
        leaders.push(NodeId(u32::from(id)));
    }
    let (name, id) = ("t".to_owned(), TopicId(Uuid::from_u128(77)));
    let topic = CreateTopic { name, id, replication_factor, configs: Vec::new(), leaders };
    node.metadata.propose(topic).await.expect("created");
    let mut response = node.client().call(9, &MetadataRequest::default().with_topics(None)).await;
    node.stop().await;
    let partitions = response.topics.remove(0).partitions;
    partitions.iter().map(|partition| partition.replica_nodes.iter().map(|id| id.0).collect()).collect()
}

#[tokio::test(start_paused = true)]
async fn each_replica_is_in_another_rack_and_followers_are_spread() {
    let listed = replicas(&["a", "a", "b", "b", "c", "c"], 3).await;
    assert_eq!(listed, [[2, 4, 6], [3, 5, 7], [4, 6, 1], [5, 7, 1], [6, 1, 2], [7, 1, 3]]);
}

#[tokio::test(start_paused = true)]
async fn with_more_replicas_than_racks_no_broker_is_listed_twice() {
    for (leader, listed) in (2..).zip(replicas(&["a", "a", "a", "b"], 9).await) {
        assert_eq!((listed[0], listed.len()), (leader, 5));
        assert_eq!(listed.into_iter().collect::<BTreeSet<_>>(), (1..=5).collect());
    }
}
