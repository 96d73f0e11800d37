//! Share partitions that move to another broker.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_image::features::newest_levels;
use aquifer_image::{ConfigResource, MovePartition, MovePartitions, SHARE_STATE_TOPIC};
use aquifer_peer::SimulatedNetwork;
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_server::ServerConfig;
use aquifer_types::{NodeId, TopicId};
use futures::future::{join, join_all};
use kafka_protocol::ResponseError as Code;
use tokio::time::{Instant, sleep};

use super::consumer::{ACCEPT, Consumer, Queue, REJECT, acquired};
use super::dead_letters::letters;
use crate::node::{Node, Setup, open_store};

#[tokio::test(start_paused = true)]
async fn a_move_waits_briefly_for_acknowledgements_and_costs_no_delivery_attempt() {
    let store = open_store("memory://").await;
    let mut queue = Queue::start_as(Setup { store: Some(store.clone()), ..Setup::default() }, 1).await;
    let (metadata, to) = (queue.node.metadata.clone(), Some(NodeId(2)));
    let (config, cluster) = (ServerConfig::new(NodeId(2)), Some(metadata.clone()));
    let next = Node::start_as(Setup { config, store: Some(store), cluster, ..Setup::default() }).await;
    queue.produce(6).await;
    let (mut quick, mut slow) = (queue.consumer("a"), queue.consumer("b"));
    assert_eq!(slow.fetch(2).await, [(0, 1, 1)]);
    assert_eq!(quick.fetch(2).await, [(2, 3, 1)]);

    // These brokers have no internal port, so the share coordinator moves too.
    let states = metadata.image().topic_by_name(SHARE_STATE_TOPIC).expect("it was created").id;
    let moves =
        [TopicId(queue.topic), states].map(|topic| MovePartition { topic, index: 0, to, replicas: None });
    let began = Instant::now();
    metadata.propose(MovePartitions { moves: moves.into() }).await.expect("the moves are valid");
    let mut early = Consumer::new(&next, queue.topic, "c");
    let arriving = early.begin_waiting(&[]).await;
    sleep(Duration::from_millis(150)).await;
    let waiting = quick.begin_waiting(&[(2, 3, ACCEPT)]).await;
    let response = quick.end_waiting(waiting).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(
        (partition.error_code, partition.acknowledge_error_code),
        (Code::NotLeaderOrFollower.code(), 0)
    );
    assert_eq!((partition.current_leader.leader_id, response.node_endpoints[0].node_id.0), (2, 2));
    assert_eq!(acquired(&early.end_waiting(arriving).await), [(0, 1, 1), (4, 5, 1)]);
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    assert_eq!(slow.acknowledge(0, 1, ACCEPT).await, Code::NotLeaderOrFollower.code());
    next.stop().await;
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_leader_answers_no_acknowledgement_and_stops_delivering() {
    let mut queue = Queue::start_as(Setup::default(), 1).await;
    queue.produce(4).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(2).await, [(0, 1, 1)]);
    queue.node.share_states.read(&queue.key(), 99).await.expect("a newer leader may read");
    assert_eq!(a.acknowledge(0, 1, ACCEPT).await, Code::NotLeaderOrFollower.code());
    for _ in 0..2 {
        let request = a.request(2, &[]);
        let partition = a.client.call(2, &request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(
            (partition.error_code, partition.acquired_records),
            (Code::NotLeaderOrFollower.code(), vec![])
        );
    }
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_fetch_whose_acknowledgement_is_fenced_or_late_delivers_nothing() {
    for expected in [Code::NotLeaderOrFollower, Code::CoordinatorNotAvailable] {
        let mut queue = Queue::start().await;
        queue.produce(4).await;
        let mut a = queue.consumer("a");
        assert_eq!(a.fetch(2).await, [(0, 1, 1)]);
        if expected == Code::NotLeaderOrFollower {
            queue.node.share_states.read(&queue.key(), 99).await.expect("a newer leader may read");
        } else {
            queue.stall_writes();
        }
        let request = a.request(2, &[(0, 1, ACCEPT)]);
        let partition = a.client.call(2, &request).await.responses.remove(0).partitions.remove(0);
        assert_eq!((partition.acknowledge_error_code, partition.acquired_records), (expected.code(), vec![]));
        assert_eq!(queue.node.share_sessions.shares().stats().locked_records, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_the_quorum_delivers_only_while_its_share_coordinator_can_write() {
    let (random, tasks) = (Random::seeded(2), TaskGroup::new());
    let (router, voters) = (Router::new(random.clone()), [NodeId(1), NodeId(2)]);
    let mut members = Vec::new();
    for node in voters {
        let formation = Formation::Bootstrap(voters.map(|voter| (voter, String::new())).into());
        let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
        let config = QuorumConfig { features: newest_levels(), ..config };
        let member = Quorum::start(config, router.endpoint(node), &random, &tasks).await.expect("it starts");
        router.attach(&member);
        members.push(member);
    }
    let metadata = MetadataClient::start(members[0].clone(), ClientConfig::default(), &random, &tasks).await;
    let cluster = Some(metadata.expect("the cluster forms"));
    let mut queue = Queue::start_as(Setup { cluster, ..Setup::default() }, 1).await;
    queue.produce(6).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(2).await, [(0, 1, 1)]);

    router.isolate(NodeId(1));
    let mut fetch_later = async || {
        sleep(Duration::from_secs(2)).await;
        let request = a.request(2, &[]).with_max_wait_ms(5_000);
        acquired(&a.client.call(2, &request).await)
    };
    assert_eq!(fetch_later().await, [(2, 3, 1)]);
    queue.stall_writes();
    assert_eq!(fetch_later().await, []);
}

#[tokio::test(start_paused = true)]
async fn no_record_returns_after_an_answered_acknowledgement_while_the_partition_keeps_moving() {
    const RECORDS: i64 = 300;
    let (store, network) = (open_store("memory://").await, SimulatedNetwork::new(Random::seeded(1)));
    let setup = || Setup { store: Some(store.clone()), network: Some(network.clone()), ..Setup::default() };
    // The first broker keeps the share coordinator and the dead-letter topic.
    let mut queue = Queue::start_as(setup(), 1).await;
    queue.admin.create("dlq.t", 1).await;
    queue
        .configure(ConfigResource::Topic("dlq.t".to_owned()), "errors.deadletterqueue.group.enable", "true")
        .await;
    queue.configure_group("errors.deadletterqueue.topic.name", "dlq.t").await;
    queue.produce(RECORDS as usize).await;
    let (metadata, topic) = (queue.node.metadata.clone(), TopicId(queue.topic));
    let second = Node::start_as(Setup {
        config: ServerConfig::new(NodeId(2)),
        cluster: Some(metadata.clone()),
        ..setup()
    })
    .await;
    network.set_delay(Duration::from_millis(1), Duration::from_millis(3));

    let (delivered, answered) = (RefCell::new(BTreeSet::new()), RefCell::new(BTreeSet::new()));
    let until = Instant::now() + Duration::from_secs(12);
    let consume = async |node: &Node, member, work_ms| {
        let mut consumer = Consumer::new(node, topic.0, member);
        while Instant::now() < until {
            let (request, before) = (consumer.request(1, &[]), answered.borrow().clone());
            let response = consumer.client.call(2, &request).await;
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let offset =
                partitions.flat_map(|it| &it.acquired_records).next().map(|range| range.first_offset);
            sleep(Duration::from_millis(work_ms)).await;
            let Some(offset) = offset else { continue };
            assert!(!before.contains(&offset), "offset {offset} was delivered again");
            delivered.borrow_mut().insert(offset);
            if consumer.acknowledge(offset, offset, if offset % 10 == 0 { REJECT } else { ACCEPT }).await == 0
            {
                answered.borrow_mut().insert(offset);
            }
        }
    };
    let members = [("a", 20), ("b", 300)]
        .map(|(member, work_ms)| [&queue.node, &second].map(|node| consume(node, member, work_ms)));
    let moving = async {
        for to in [2, 1, 2, 1, 2, 1, 2] {
            sleep(Duration::from_millis(700)).await;
            let moves = vec![MovePartition { topic, index: 0, to: Some(NodeId(to)), replicas: None }];
            metadata.propose(MovePartitions { moves }).await.expect("the move is valid");
        }
    };
    join(join_all(members.into_iter().flatten()), moving).await;

    let stored_start = queue.stored_start().await;
    assert_eq!((delivered.borrow().len() as i64, stored_start), (RECORDS, RECORDS));
    let letters = letters(&mut queue).await;
    let offsets: BTreeSet<_> = letters.iter().map(|letter| letter.headers[2].value.clone()).collect();
    assert_eq!(offsets.len() as i64, RECORDS / 10);
    assert!(second.share_sessions.shares().stats().dead_letters > 0, "dead letters travel between brokers");
    second.stop().await;
    queue.node.stop().await;
}

/// A network delay with which a round trip takes longer than a confirmation is valid.
const DELAY: Duration = Duration::from_millis(700);

/// A queue of four records, a leader that is not its share coordinator, and the network between the two.
async fn remote_coordinator() -> (Queue, Node, SimulatedNetwork) {
    let (store, network) = (open_store("memory://").await, SimulatedNetwork::new(Random::seeded(1)));
    let setup = || Setup { store: Some(store.clone()), network: Some(network.clone()), ..Setup::default() };
    let mut queue = Queue::start_as(setup(), 1).await;
    queue.produce(4).await;
    let (config, cluster) = (ServerConfig::new(NodeId(2)), Some(queue.node.metadata.clone()));
    let leader = Node::start_as(Setup { config, cluster, ..setup() }).await;
    let moves =
        vec![MovePartition { topic: TopicId(queue.topic), index: 0, to: Some(NodeId(2)), replicas: None }];
    queue.node.metadata.propose(MovePartitions { moves }).await.expect("the move is valid");
    sleep(Duration::from_secs(1)).await;
    (queue, leader, network)
}

#[tokio::test(start_paused = true)]
async fn a_delayed_confirmation_does_not_let_a_replaced_leader_deliver() {
    let (queue, leader, network) = remote_coordinator().await;
    let mut a = Consumer::new(&leader, queue.topic, "a");
    assert_eq!(a.fetch(2).await, [(0, 1, 1)]);

    network.set_delay(DELAY, DELAY);
    let replacing = async {
        while queue.stored_start().await < 2 {
            sleep(Duration::from_millis(10)).await;
        }
        queue.node.share_states.read(&queue.key(), 99).await.expect("a newer leader may read");
    };
    assert_eq!(join(a.acknowledge(0, 1, ACCEPT), replacing).await.0, 0);
    sleep(DELAY).await;
    assert_eq!(a.fetch(2).await, []);
    leader.stop().await;
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn fetches_wait_only_once_for_a_share_coordinator_whose_confirmations_arrive_expired() {
    let (queue, leader, network) = remote_coordinator().await;
    let mut a = Consumer::new(&leader, queue.topic, "a");
    assert_eq!(a.fetch(2).await, [(0, 1, 1)]);
    network.set_delay(DELAY, DELAY);
    sleep(2 * DELAY).await;
    assert_eq!(a.fetch(2).await, []);
    for _ in 0..10 {
        sleep(DELAY).await;
        let began = Instant::now();
        assert_eq!(a.fetch(2).await, []);
        assert!(began.elapsed() < Duration::from_millis(50), "other partitions would wait as long");
    }
    network.set_delay(Duration::ZERO, Duration::ZERO);
    sleep(4 * DELAY).await;
    assert_eq!(a.fetch(2).await, [(2, 3, 1)]);
    leader.stop().await;
    queue.node.stop().await;
}
