//! Calls to share coordinators on other brokers, through moves and broken connections.

use std::{sync::Arc, time::Duration};

use aquifer_group_configs::GroupOptions;
use aquifer_image::{MovePartition, MovePartitions};
use aquifer_peer::SimulatedNetwork;
use aquifer_runtime::Random;
use aquifer_server::ServerConfig;
use aquifer_share_state::{
    DeliveryState, SHARE_STATE_TOPIC, ShareKey, ShareStateError, StateBatch, StateWrite,
};
use aquifer_types::{NodeId, TopicId};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::client::batch;
use crate::node::{Node, Setup, open_store};

/// Three nodes. The first leads the topic `t`, which has three records.
async fn cluster(network: &SimulatedNetwork) -> (Vec<Node>, ShareKey) {
    let (store, mut options) = (open_store("memory://").await, GroupOptions::default());
    options.share_state.num_partitions = 1;
    let (mut nodes, mut topic) = (Vec::<Node>::new(), TopicId::ZERO);
    for id in (1..=3).map(NodeId) {
        let node = Node::start_as(Setup {
            config: ServerConfig { groups: Arc::new(options.clone()), ..ServerConfig::new(id) },
            store: Some(store.clone()),
            cluster: nodes.first().map(|first| first.metadata.clone()),
            network: Some(network.clone()),
            ..Setup::default()
        })
        .await;
        if nodes.is_empty() {
            let mut client = node.client();
            topic = TopicId(client.create("t", 1).await);
            assert_eq!(client.produce("t", batch(&["a", "b", "c"])).await.error_code, 0);
        }
        nodes.push(node);
    }
    (nodes, ShareKey::new("g", topic, 0))
}

async fn move_coordinator(node: &Node, to: u32) {
    let topic = node.metadata.image().topic_by_name(SHARE_STATE_TOPIC).expect("it was created").id;
    let to = Some(NodeId(to));
    let moves = vec![MovePartition { topic, index: 0, to, replicas: None }];
    node.metadata.propose(MovePartitions { moves }).await.expect("the move is valid");
    while node.metadata.image().partition(topic, 0).expect("it exists").leader != to {
        sleep(Duration::from_millis(1)).await;
    }
}

fn acknowledged(first_offset: i64, last_offset: i64) -> StateBatch {
    StateBatch { first_offset, last_offset, state: DeliveryState::Acknowledged, delivery_count: 1 }
}

fn acknowledge(offset: i64) -> StateWrite {
    let batches = vec![acknowledged(offset, offset)];
    StateWrite { state_epoch: 1, leader_epoch: 0, start_offset: 0, delivery_complete_count: 1, batches }
}

#[tokio::test(start_paused = true)]
async fn writes_continue_through_moves_and_broken_connections() {
    let network = SimulatedNetwork::new(Random::seeded(1));
    let (nodes, key) = cluster(&network).await;
    let states = &nodes[0].share_states;
    states.create(&key, 1, 0).await.expect("creates the topic and the state");
    states.read(&key, 0).await.expect("reads");
    network.set_delay(Duration::from_millis(1), Duration::from_millis(3));
    network.break_one_in(100);
    let writes = (1..=400).map(|offset: u32| {
        let key = &key;
        async move {
            sleep(Duration::from_millis(u64::from(offset / 4 * 20))).await;
            states.write(key, acknowledge(offset.into())).await
        }
    });
    let moves = async {
        for to in [2, 3, 1, 2] {
            move_coordinator(&nodes[0], to).await;
            sleep(Duration::from_millis(400)).await;
        }
    };
    let (written, ()) = join(join_all(writes), moves).await;
    assert_eq!(written, [Ok(()); 400]);
    network.break_one_in(0);

    let third = &nodes[2].share_states;
    assert_eq!(third.read(&key, 1).await.expect("reads").batches, [acknowledged(1, 400)]);
    assert_eq!(states.write(&key, acknowledge(401)).await, Err(ShareStateError::FencedLeaderEpoch));
    let progress = third.progress(std::slice::from_ref(&key)).await[0].expect("the coordinator responds");
    assert_eq!((progress.start_offset, progress.lag), (Some(0), Some(2)));

    network.set_cut(NodeId(3), NodeId(1), true);
    assert_eq!(third.progress(std::slice::from_ref(&key)).await[0].map(|it| it.lag), Ok(None));
    network.set_cut(NodeId(3), NodeId(2), true);
    let started = Instant::now();
    assert_eq!(third.summary(&key).await, Err(ShareStateError::NotAvailable));
    assert!(started.elapsed() <= Duration::from_secs(5));
    for node in nodes.into_iter().rev() {
        node.stop().await;
    }
}
