//! A broker that is cut off from its cluster sends away the clients that it cannot serve, and continues to serve the others.

use std::time::Duration;

use aquifer_guard::COPIES_TAG;
use bytes::Bytes;
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use tokio::time::{Instant, sleep};

use crate::client::{Client, batch, fetch, produce};
use crate::node::Node;

async fn set_isolated(node: &Node, is_isolated: bool) {
    node.is_isolated.send_replace(is_isolated);
    sleep(Duration::from_millis(1)).await;
}

fn client(node: &Node, client_id: &'static str) -> Client {
    let mut client = node.client();
    client.client_id = client_id;
    client
}

async fn receives_metadata(node: &Node, client_id: &'static str) -> bool {
    let mut client = client(node, client_id);
    client.send(9, &MetadataRequest::default()).await;
    client.reply().await.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_producer_is_denied_the_outdated_metadata_and_a_tool_is_not() {
    let node = Node::start().await;
    let mut earlier = node.client();
    let topic = earlier.create("t", 1).await;
    set_isolated(&node, true).await;
    assert!(earlier.reply().await.is_none(), "the existing connections are closed");

    let mut producer = client(&node, "producer");
    producer.send(9, &produce(9, "t", topic, 0, -1, batch(&["a"]))).await;
    assert!(producer.reply().await.is_none());
    assert!(!receives_metadata(&node, "producer").await);
    assert!(receives_metadata(&node, "tool").await);

    set_isolated(&node, false).await;
    assert!(receives_metadata(&node, "producer").await);
    assert_eq!(client(&node, "producer").produce("t", batch(&["a"])).await.base_offset, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_consumer_reads_to_the_end_before_it_is_turned_away() {
    let node = Node::start().await;
    let topic = node.client().create("t", 1).await;
    node.client().produce("t", batch(&["a"])).await;
    set_isolated(&node, true).await;

    let mut consumer = client(&node, "consumer");
    assert!(consumer.fetch("t", 0).await.records.is_some_and(|records| !records.is_empty()));
    let began = Instant::now();
    loop {
        consumer.send(11, &fetch(11, "t", topic, 1).with_max_wait_ms(500).with_min_bytes(1)).await;
        if consumer.reply().await.is_none() {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(3), "the consumer still waits at the end of the log");
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
    assert!(!receives_metadata(&node, "consumer").await);
    sleep(Duration::from_secs(10)).await;
    assert!(receives_metadata(&node, "consumer").await, "it has found no other broker");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_copies_of_the_wal_are_reported_only_while_the_broker_can_know_them() {
    let node = Node::start().await;
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(COPIES_TAG, Bytes::new());
    for (is_isolated, expected) in [(false, Some(Bytes::from_static(b"1"))), (true, None)] {
        set_isolated(&node, is_isolated).await;
        let mut response = client(&node, "tool").call(1, &request).await;
        assert_eq!(response.unknown_tagged_fields.remove(&COPIES_TAG), expected);
    }
    node.stop().await;
}
