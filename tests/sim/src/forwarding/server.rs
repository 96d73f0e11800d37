//! The Kafka server of a simulated process.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::AllowAll;
use aquifer_heartbeat::Port;
use aquifer_lifecycle::{Broker, BrokerDeps};
use aquifer_peer::channels::PRODUCE_FORWARDING;
use aquifer_peer::{CallError, Caller, Declined, Peers};
use aquifer_rebalancing::ForwardingActivity;
use aquifer_runtime::Pool;
use aquifer_server::{
    ApiTable, Decommissioner, ForwardError, Forwarder, Loggers, Server, ServerConfig, Services,
};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::{DuplexStream, duplex, split};
use tracing::level_filters::LevelFilter;

use crate::planted::Planted;

const SOCKET_BYTES: usize = 64 << 10;

/// Serves the core APIs over pipes, and forwards over the simulated network.
pub(crate) struct KafkaServer(Server);

impl fmt::Debug for KafkaServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KafkaServer")
    }
}

impl KafkaServer {
    pub(crate) fn start(deps: &BrokerDeps, broker: &Broker, port: &Port, planted: Option<Planted>) -> Self {
        let node = Arc::new(Node { peers: port.peers.clone(), activity: broker.forwarding.clone(), planted });
        let services = Services {
            clock: deps.clock.clone(),
            random: deps.random.clone(),
            metadata: broker.metadata.clone(),
            partitions: broker.partitions.clone(),
            share_states: broker.share_states.clone(),
            transactions: broker.transactions.clone(),
            loggers: node.clone(),
            decommissioner: node.clone(),
            authorizer: Arc::new(AllowAll),
            audit: Default::default(),
            readers: Pool::none(),
            health: None,
            forwarder: Some(node),
        };
        let config = ServerConfig::new(broker.node);
        let server = Server::start(config, ApiTable::core(), Vec::new(), services, &deps.tasks.serving);
        let receiver = server.clone();
        port.listener.serve(&PRODUCE_FORWARDING, move |_: Caller, request: Bytes| {
            let server = receiver.clone();
            async move { server.append_forwarded(request).await.map_err(|error| Declined(error.to_string())) }
        });
        Self(server)
    }

    pub(super) fn connect(&self) -> DuplexStream {
        let (client, server) = duplex(SOCKET_BYTES);
        self.0.serve("PLAINTEXT".into(), Ipv4Addr::LOCALHOST.into(), ready(Ok(split(server))));
        client
    }
}

/// The services that the daemon provides to a real server.
struct Node {
    peers: Peers,
    activity: ForwardingActivity,
    planted: Option<Planted>,
}

impl Forwarder for Node {
    fn send(
        &self,
        to: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            let call = || self.peers.call(to, &PRODUCE_FORWARDING, request.clone(), limit);
            if self.planted == Some(Planted::RepeatedForward) {
                let _ = call().await;
            }
            call().await.map_err(|error| match error {
                CallError::NotDelivered(reason) => ForwardError::NotDelivered(reason),
                CallError::NoAnswer(reason) => ForwardError::Unknown(reason),
            })
        })
    }

    fn note_dependent_client(&self) {
        self.activity.note();
    }
}

impl Loggers for Node {
    fn levels(&self) -> BTreeMap<String, LevelFilter> {
        BTreeMap::new()
    }

    fn set(&self, _: &str, _: Option<LevelFilter>) {}
}

impl Decommissioner for Node {
    fn decommission(&self, _: NodeId) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("the administrative APIs are not served")
    }
}
