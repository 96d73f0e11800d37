//! A cluster of three brokers that forward requests to each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_image::{MovePartition, MovePartitions};
use aquifer_record::Batches;
use aquifer_server::{ForwardError, Forwarder, Server, ServerConfig};
use aquifer_stream::StreamsConfig;
use aquifer_types::{NodeId, TopicId};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;
use uuid::Uuid;

use crate::client::Client;
use crate::node::{NOW_MS, Node, Setup, open_store};
use crate::transactions;

pub(crate) const LATENCY: Duration = Duration::from_millis(5);
pub(crate) const NOT_LEADER: i16 = 6;

/// The network between the brokers.
#[derive(Default)]
pub(crate) struct Network {
    servers: Mutex<BTreeMap<NodeId, Server>>,
    pub(crate) calls: AtomicUsize,
    pub(crate) extra_latency: Mutex<Duration>,
    /// The result of the next call.
    pub(crate) fault: Mutex<Option<ForwardError>>,
}

impl Network {
    /// Waits for the latency, and returns the leader and the fault of this call.
    async fn reach(&self, leader: NodeId) -> (Server, Option<ForwardError>) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let latency = LATENCY + *self.extra_latency.lock();
        sleep(latency).await;
        (self.servers.lock()[&leader].clone(), self.fault.lock().take())
    }
}

impl Forwarder for Network {
    fn send(
        &self,
        leader: NodeId,
        request: Bytes,
        _: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            match self.reach(leader).await {
                (server, None) => server.append_forwarded(request).await,
                (_, Some(error @ ForwardError::NotDelivered(_))) => Err(error),
                (server, Some(error @ ForwardError::Unknown(_))) => {
                    server.append_forwarded(request).await.and(Err(error))
                }
            }
        })
    }

    fn fetch(
        &self,
        leader: NodeId,
        request: Bytes,
        _: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            match self.reach(leader).await {
                (server, None) => server.read_relayed(request).await,
                (_, Some(error)) => Err(error),
            }
        })
    }

    fn note_dependent_client(&self) {}
}

/// Broker 1 leads the internal topics and both partitions of the topic `t`.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Arc<Network>,
    pub(crate) topic: Uuid,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        Self::start_with(StreamsConfig::default()).await
    }

    pub(crate) async fn start_with(streams: StreamsConfig) -> Self {
        Self::start_as(|_| Setup { streams: streams.clone(), ..Setup::default() }).await
    }

    /// `setup` has the options of a broker, apart from those that make it a member.
    pub(crate) async fn start_as(setup: impl Fn(NodeId) -> Setup) -> Self {
        let (network, store) = (Arc::new(Network::default()), open_store("memory://").await);
        let mut cluster = Self { nodes: Vec::new(), network, topic: Uuid::nil() };
        for id in (1..=3).map(NodeId) {
            let node = Node::start_as(Setup {
                config: ServerConfig::new(id),
                store: Some(store.clone()),
                cluster: cluster.nodes.first().map(|first| first.metadata.clone()),
                forwarder: Some(cluster.network.clone()),
                ..setup(id)
            })
            .await;
            if cluster.nodes.is_empty() {
                cluster.topic = node.client().create("t", 2).await;
                transactions::init(&mut node.client()).await;
            }
            cluster.network.servers.lock().insert(id, node.server.clone());
            cluster.nodes.push(node);
        }
        cluster
    }

    pub(crate) fn client(&self, broker: u32) -> Client {
        self.nodes[broker as usize - 1].client()
    }

    /// Moves partition 0, and returns when the image names the new leader.
    pub(crate) async fn move_to(&self, broker: u32) {
        let (metadata, topic, to) = (&self.nodes[0].metadata, TopicId(self.topic), Some(NodeId(broker)));
        let moves = vec![MovePartition { topic, index: 0, to, replicas: None }];
        metadata.propose(MovePartitions { moves }).await.expect("the move is valid");
        while metadata.image().partition(topic, 0).expect("it exists").leader != to {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// The values of partition 0 at its leader, after all forwarding has finished.
    pub(crate) async fn values(&self, leader: u32) -> Vec<i32> {
        sleep(Duration::from_secs(1)).await;
        let (mut client, mut values) = (self.client(leader), Vec::new());
        loop {
            let data = client.fetch("t", values.len() as i64).await;
            assert_eq!(data.error_code, 0);
            values.extend(values_of(data.records.unwrap_or_default()));
            if values.len() as i64 >= data.high_watermark {
                return values;
            }
        }
    }

    pub(crate) async fn stop(self) {
        for node in self.nodes.into_iter().rev() {
            node.stop().await;
        }
    }
}

/// Each batch has one record, whose timestamp is its value.
fn values_of(records: Bytes) -> Vec<i32> {
    let headers = Batches::new(records).map(|batch| batch.expect("it is valid").0);
    headers.map(|header| i32::try_from(header.max_timestamp - NOW_MS).expect("it is small")).collect()
}
