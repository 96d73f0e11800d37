//! Produce requests for a partition that this broker leads, but is still opening from the store.

use std::time::Duration;

use aquifer_image::{CreateTopic, FenceBroker, RegisterBroker, TakeOver};
use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_runtime::{Clock, Random};
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, ProduceRequest};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{Client, batch, fetch, produce};
use crate::node::{NODE, NOW_MS, Node, Setup};
use crate::reassignments::{reassign, registration, second};

const OTHER: NodeId = NodeId(2);

/// A broker, and the partition that it led, gave away, and is about to take over.
struct Returning {
    node: Node,
    store: SimulatedStore,
    client: Client,
    topic: Uuid,
}

impl Returning {
    /// Producer 7 has sent sequence 0.
    async fn new() -> Self {
        let (clock, _) = Clock::simulated(NOW_MS);
        let store = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        let (attached, _) = store.attach(&StoreOptions::default(), clock, Random::seeded(2));
        let node = Node::start_as(Setup { store: Some(attached), ..Setup::default() }).await;
        second(&node).await;
        let mut client = node.client();
        let topic = client.create("t", 1).await;
        let mut returning = Self { node, store, client, topic };
        assert_eq!(returning.send(7, 0).await, 0);
        assert_eq!(reassign(&mut returning.client, "t", 0, Some(&[2])).await, 0);
        while returning.leader() != Some(OTHER) {
            sleep(Duration::from_millis(1)).await;
        }
        returning
    }

    fn leader(&self) -> Option<NodeId> {
        self.node.metadata.image().partition(TopicId(self.topic), 0).and_then(|partition| partition.leader)
    }

    /// The other broker dies, and this one takes over.
    async fn take_over(&self) {
        let image = self.node.metadata.image();
        let epoch = |node| image.broker_epoch(node).expect("it is registered");
        let fence = FenceBroker { node: OTHER, broker_epoch: epoch(OTHER) };
        self.node.metadata.propose(fence).await.expect("it is fenced");
        let take_over = TakeOver {
            node: NODE,
            broker_epoch: epoch(NODE),
            owner: OTHER,
            segments: Vec::new(),
            objects: Vec::new(),
            leaders: vec![(TopicId(self.topic), 0, NODE)],
            now_ms: NOW_MS,
        };
        self.node.metadata.propose(take_over).await.expect("it is taken over");
    }

    fn batch(&self, producer: i64, sequence: i32) -> ProduceRequest {
        let mut builder = BatchBuilder::new(Compression::None).producer(producer, 0, sequence);
        builder.push(NewRecord { timestamp_ms: NOW_MS, value: Some(b"x"), ..NewRecord::default() });
        produce(13, "t", self.topic, 0, -1, builder.build().freeze())
    }

    async fn send(&mut self, producer: i64, sequence: i32) -> i16 {
        let request = self.batch(producer, sequence);
        let response = self.client.call(13, &request).await;
        response.responses[0].partition_responses[0].error_code
    }
}

#[tokio::test(start_paused = true)]
async fn produce_waits_for_a_partition_that_is_being_opened_and_keeps_its_order() {
    let mut returning = Returning::new().await;
    returning.store.set_faults(StoreFaults { latency_ms: 300, ..StoreFaults::default() });
    returning.take_over().await;
    let began = Instant::now();
    let mut sent = Vec::new();
    for sequence in 1..6 {
        let request = returning.batch(7, sequence);
        sent.push(returning.client.send(13, &request).await);
    }
    for (offset, correlation_id) in (1..).zip(sent) {
        let response = returning.client.receive::<ProduceRequest>(13, correlation_id).await;
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, offset));
    }
    assert!(began.elapsed() > Duration::from_millis(10), "the store was not asked: nothing is shown");
    returning.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_without_a_sequence_number_waits_for_a_slow_opening() {
    let mut returning = Returning::new().await;
    returning.store.set_faults(StoreFaults { refused_per_mille: 1_000, ..StoreFaults::default() });
    returning.take_over().await;
    let recovering = async {
        sleep(Duration::from_millis(1_500)).await;
        returning.store.set_faults(StoreFaults::default());
    };
    let (response, ()) = tokio::join!(returning.client.produce("t", batch(&["x"])), recovering);
    assert_eq!((response.error_code, response.base_offset), (0, 1));
    returning.node.stop().await;
}

/// A sequence gap would make librdkafka bump its epoch. If a producer's second batch were accepted, its first would be out of order.
#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_one_that_was_rejected_while_its_partition_was_opening() {
    let mut returning = Returning::new().await;
    returning.store.set_faults(StoreFaults { down: true, ..StoreFaults::default() });
    returning.take_over().await;
    let not_leader = Code::NotLeaderOrFollower.code();
    let began = Instant::now();
    assert_eq!(returning.send(7, 1).await, not_leader);
    assert!(began.elapsed() >= Duration::from_secs(1), "it is waited for");
    returning.store.set_faults(StoreFaults::default());
    while returning.client.fetch("t", 0).await.error_code != 0 {
        assert!([0, not_leader].contains(&returning.send(8, 0).await));
        sleep(Duration::from_millis(100)).await;
    }
    // The batches that were in flight behind the first batch arrive now.
    assert_eq!(returning.send(7, 2).await, not_leader);
    assert_eq!(returning.send(9, 1).await, not_leader, "nobody knows this producer's first batch yet");
    for (producer, sequence) in [(7, 1), (7, 2), (9, 0), (9, 1)] {
        assert_eq!(returning.send(producer, sequence).await, 0, "{sequence} of producer {producer}");
    }
    sleep(Duration::from_secs(10)).await;
    let gap = returning.send(7, 4).await;
    assert_eq!(gap, Code::OutOfOrderSequenceNumber.code(), "this one is the producer's own");
    returning.node.stop().await;
}

/// A consumer that knows an older leader need not look for the present one (KIP-951).
#[tokio::test(start_paused = true)]
async fn a_fetch_with_an_older_leader_epoch_returns_the_current_leader() {
    let mut returning = Returning::new().await;
    returning.take_over().await;
    while returning.client.fetch("t", 0).await.error_code != 0 {
        sleep(Duration::from_millis(100)).await;
    }
    let mut request = fetch(16, "t", returning.topic, 0);
    request.topics[0].partitions[0].current_leader_epoch = 0;
    let response = returning.client.call(16, &request).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, Code::FencedLeaderEpoch.code());
    assert_eq!((partition.current_leader.leader_id.0, partition.current_leader.leader_epoch), (1, 2));
    assert_eq!(response.node_endpoints[0].node_id.0, 1);
    returning.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_starting_broker_is_omitted_from_metadata_and_gets_no_partitions() {
    let node = Node::start().await;
    let mut client = node.client();
    node.metadata.propose(registration(2).starting()).await.expect("registers");
    client.create("t", 4).await;
    let everything = MetadataRequest::default().with_topics(None);
    let told = client.call(9, &everything).await;
    let named =
        |told: &MetadataResponse| told.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>();
    assert_eq!((named(&told), told.controller_id.0), (vec![1], 1));
    assert!(told.topics[0].partitions.iter().all(|partition| partition.leader_id.0 == 1));
    node.metadata.propose(registration(2)).await.expect("registers again");
    assert_eq!(named(&client.call(9, &everything).await), [1, 2]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_epoch_of_a_restarted_leader_appears_together_with_the_leader() {
    let node = Node::start().await;
    let mut client = node.client();
    node.metadata.propose(registration(2)).await.expect("registers");
    let topic = TopicId(Uuid::from_u128(1));
    let (name, leaders) = ("t".to_owned(), vec![OTHER]);
    let create = CreateTopic { name, id: topic, replication_factor: 1, configs: Vec::new(), leaders };
    node.metadata.propose(create).await.expect("created");

    let restarted = RegisterBroker { incarnation: Uuid::from_u128(99), ..registration(2) };
    for (step, listed, hinted) in
        [(restarted.clone().starting(), (-1, 0), (-1, -1)), (restarted, (2, 1), (2, 1))]
    {
        node.metadata.propose(step).await.expect("registers");
        let metadata = client.call(9, &MetadataRequest::default().with_topics(None)).await;
        let partition = &metadata.topics[0].partitions[0];
        assert_eq!((partition.leader_id.0, partition.leader_epoch), listed);
        let fetched = client.call(16, &fetch(16, "t", topic.0, 0)).await;
        let hint = &fetched.responses[0].partitions[0].current_leader;
        assert_eq!((hint.leader_id.0, hint.leader_epoch), hinted);
        let produced = client.call(10, &produce(10, "t", topic.0, 0, -1, batch(&["a"]))).await;
        let hint = &produced.responses[0].partition_responses[0].current_leader;
        assert_eq!((hint.leader_id.0, hint.leader_epoch), hinted);
    }
    node.stop().await;
}
