//! The active controller and departing brokers, with a real quorum in simulated time. The tests perform the brokers' handovers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_controller::{LoadDigest, LoadReport, MirrorSwap, SAMPLE_INTERVAL_MS};
use aquifer_heartbeat::{Port, address};
use aquifer_image::{
    CreateTopic, DrainBroker, Endpoint, HandOver, HandedOver, RegisterBroker, SecurityProtocol,
};
use aquifer_peer::{Listener, Peers, SimulatedNetwork, channels};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{CancellationToken, Random, TaskGroup};
use aquifer_types::{BrokerEpoch, MoveReason, NodeId, SegmentId, TopicId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::port::{LOAD, SWAP_MIRROR};
use crate::{BalancerHandle, ForwardingActivity, HandoverCheck, depart, until_others_have_stopped};

/// The only voter, which is also a broker.
const CONTROLLER: NodeId = NodeId(1);
/// The broker that initially leads both partitions.
const LEADER: NodeId = NodeId(2);
const SECOND: Duration = Duration::from_secs(1);

struct Cluster {
    quorum: Quorum,
    metadata: MetadataClient,
    balancer: BalancerHandle,
    /// The ports of [`CONTROLLER`] and [`LEADER`].
    ports: [Port; 2],
    /// Makes the handover check fail.
    holds_excerpts: Arc<AtomicBool>,
}

fn open_port(node: NodeId, network: &SimulatedNetwork, tasks: &TaskGroup) -> Port {
    let endpoint = Endpoint {
        listener: "INTERNAL".to_owned(),
        host: format!("node-{node}"),
        port: 9093,
        security: SecurityProtocol::Plaintext,
    };
    let peers = Peers::new(node, 1, channels::ALL, network.transport(node, &address(&endpoint)), tasks);
    Port { listener: Listener::start(&peers), peers, endpoint }
}

impl Cluster {
    /// Balancing is disabled.
    async fn start() -> Self {
        let (random, tasks) = (Random::seeded(1), TaskGroup::new());
        let formation = Formation::Bootstrap([(CONTROLLER, String::new())].into());
        let config = QuorumConfig::new(CONTROLLER, Storage::Memory(MemoryStorage::new()), formation);
        let members = Router::new(random.clone()).endpoint(CONTROLLER);
        let quorum = Quorum::start(config, members, &random, &tasks).await.unwrap();
        let metadata =
            MetadataClient::start(quorum.clone(), ClientConfig::default(), &random, &tasks).await.unwrap();
        let network = SimulatedNetwork::new(random.clone());
        let ports = [CONTROLLER, LEADER].map(|node| open_port(node, &network, &tasks));
        for Port { peers, endpoint, .. } in &ports {
            let broker = RegisterBroker::new(peers.node(), random.uuid(), vec![endpoint.clone()], None);
            metadata.propose(broker).await.unwrap();
        }
        let topic = CreateTopic {
            name: "orders".to_owned(),
            id: TopicId(random.uuid()),
            replication_factor: 1,
            configs: Vec::new(),
            leaders: vec![LEADER; 2],
        };
        metadata.propose(topic).await.unwrap();
        let holds_excerpts = Arc::new(AtomicBool::new(false));
        let holds = holds_excerpts.clone();
        let check: HandoverCheck = Box::new(move |_, _| {
            let result = if holds.load(Ordering::Relaxed) { Err("excerpts".to_owned()) } else { Ok(()) };
            Box::pin(std::future::ready(result))
        });
        let balancer = crate::start(&quorum, &ports[0], false, check, &tasks);
        Self { quorum, metadata, balancer, ports, holds_excerpts }
    }

    fn epoch(&self, node: NodeId) -> BrokerEpoch {
        self.metadata.image().broker(node).unwrap().epoch
    }

    fn move_targets(&self) -> Vec<NodeId> {
        self.metadata.image().moving().map(|(_, to)| to).collect()
    }

    /// Completes the requested moves after `delay`.
    async fn hand_over(&self, delay: Duration) {
        sleep(delay).await;
        let image = self.metadata.image();
        let partitions = image.moving().map(|((topic, index), _)| {
            let asked_at = image.partition(topic, index).unwrap().moving.unwrap().asked_at;
            HandedOver { topic, index, asked_at, end: 0 }
        });
        let command =
            HandOver { node: LEADER, broker_epoch: self.epoch(LEADER), partitions: partitions.collect() };
        self.metadata.propose(command).await.unwrap();
        assert_eq!(self.metadata.image().led_count(LEADER), 0);
    }

    async fn depart(&self, node: NodeId) -> (bool, u64) {
        timed(depart(&self.metadata, node, self.epoch(node), &CancellationToken::new())).await
    }
}

/// The result, and the duration in whole seconds.
async fn timed<T>(future: impl Future<Output = T>) -> (T, u64) {
    let started = Instant::now();
    (future.await, started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn without_balancing_only_a_drain_moves_partitions() {
    let cluster = Cluster::start().await;
    sleep(60 * SECOND).await;
    assert!(cluster.move_targets().is_empty());
    cluster.metadata.propose(DrainBroker { node: LEADER, for_good: false }).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(cluster.move_targets(), [CONTROLLER; 2]);
    cluster.hand_over(5 * SECOND).await;
    sleep(5 * SECOND).await;
    assert_eq!(cluster.balancer.moves_total()[&MoveReason::Drain], 2, "each move is requested once");
    assert!(cluster.metadata.image().broker(LEADER).is_some(), "a drained broker stays registered");
}

#[tokio::test(start_paused = true)]
async fn a_decommissioned_broker_stays_registered_until_it_holds_nothing() {
    let cluster = Cluster::start().await;
    cluster.holds_excerpts.store(true, Ordering::Relaxed);
    cluster.metadata.propose(DrainBroker { node: LEADER, for_good: true }).await.unwrap();
    cluster.hand_over(SECOND).await;
    sleep(15 * SECOND).await;
    assert!(cluster.metadata.image().broker(LEADER).is_some());
    cluster.holds_excerpts.store(false, Ordering::Relaxed);
    sleep(SECOND).await;
    let image = cluster.metadata.image();
    assert!(image.broker(LEADER).is_none() && image.is_decommissioned(LEADER));
}

#[tokio::test(start_paused = true)]
async fn the_last_voter_is_not_decommissioned() {
    let cluster = Cluster::start().await;
    cluster.metadata.propose(DrainBroker { node: CONTROLLER, for_good: true }).await.unwrap();
    sleep(15 * SECOND).await;
    assert!(cluster.quorum.is_voter() && cluster.balancer.status().is_some());
    assert!(cluster.metadata.image().broker(CONTROLLER).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_stopping_broker_serves_until_a_second_after_its_handover() {
    let cluster = Cluster::start().await;
    let (departed, ()) = tokio::join!(cluster.depart(LEADER), cluster.hand_over(7 * SECOND));
    assert_eq!(departed, (true, 8));
}

#[tokio::test(start_paused = true)]
async fn a_stuck_handover_delays_a_shutdown_by_a_minute() {
    assert_eq!(Cluster::start().await.depart(LEADER).await, (true, 60));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_broker_reports_an_unavailable_quorum() {
    let cluster = Cluster::start().await;
    cluster.quorum.shutdown().await;
    assert_eq!(cluster.depart(LEADER).await, (false, 5));
}

#[tokio::test(start_paused = true)]
async fn brokers_that_stop_together_wait_for_each_other_but_not_for_handovers() {
    let cluster = Cluster::start().await;
    assert_eq!(cluster.depart(CONTROLLER).await, (true, 0));
    assert_eq!(timed(until_others_have_stopped(&cluster.metadata, CONTROLLER)).await.1, 0);
    assert_eq!(cluster.depart(LEADER).await, (true, 0));
    assert_eq!(timed(until_others_have_stopped(&cluster.metadata, CONTROLLER)).await.1, 30);
}

#[tokio::test(start_paused = true)]
async fn forwarding_delays_a_shutdown_for_a_limited_time() {
    let (activity, failed) = (ForwardingActivity::default(), CancellationToken::new());
    assert_eq!(timed(activity.until_finished(&failed)).await.1, 0);
    activity.note();
    assert_eq!(timed(activity.until_finished(&failed)).await.1, 3);
    activity.note();
    let client = async {
        for _ in 0..30 {
            sleep(SECOND).await;
            activity.note();
        }
    };
    let (((), seconds), ()) = tokio::join!(timed(activity.until_finished(&failed)), client);
    assert_eq!(seconds, 20);
    failed.cancel();
    assert_eq!(timed(activity.until_finished(&failed)).await.1, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_broker_is_queried_once_and_does_not_delay_the_samples() {
    let cluster = Cluster::start().await;
    let [stalled, healthy] = [(); 2].map(|()| Arc::new(AtomicU32::new(0)));
    LOAD.serve(&cluster.ports[0].listener, stalled.clone(), |calls, _, _| {
        calls.fetch_add(1, Ordering::Relaxed);
        std::future::pending()
    });
    let (calls, (digests, digest)) = (healthy.clone(), watch::channel(LoadDigest::default()));
    let report = move || {
        calls.fetch_add(1, Ordering::Relaxed);
        LoadReport { interval_ms: SAMPLE_INTERVAL_MS, ..LoadReport::default() }
    };
    crate::serve(&cluster.ports[1].listener, digests, report, |_| {});
    sleep(Duration::from_millis(SAMPLE_INTERVAL_MS * 7 / 2)).await;
    assert_eq!([stalled, healthy].map(|calls| calls.load(Ordering::Relaxed)), [1, 4]);
    assert_ne!(*digest.borrow(), LoadDigest::default());
}

#[tokio::test(start_paused = true)]
async fn a_broker_exchanges_the_bytes_of_the_released_versions() {
    let port = open_port(LEADER, &SimulatedNetwork::new(Random::seeded(1)), &TaskGroup::new());
    let (swaps, swapped) = watch::channel(None);
    let on_swap = move |swap| _ = swaps.send_replace(Some(swap));
    crate::serve(&port.listener, watch::Sender::default(), LoadReport::default, on_swap);

    let request = LOAD.encode(&LoadDigest::default());
    assert_eq!(&request[..], b"\x92\x80\x80");
    let report = port.peers.call(LEADER, &channels::LOAD, request, SECOND).await.unwrap();
    assert_eq!(&report[..], b"\x93\x00\x90\x92\xc0\x00");

    let swap = MirrorSwap { owner: LEADER, segment: SegmentId(7), leaving: NodeId(3), joining: NodeId(4) };
    let request = SWAP_MIRROR.encode(&swap);
    assert_eq!(&request[..], b"\x94\x02\x07\x03\x04");
    assert!(port.peers.call(LEADER, &channels::SWAP_MIRROR, request, SECOND).await.unwrap().is_empty());
    assert_eq!(*swapped.borrow(), Some(swap));
}
