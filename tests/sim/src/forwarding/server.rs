//! The Kafka server of a simulated process.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::AllowAll;
use aquifer_admin_apis::ADMIN_APIS;
use aquifer_group_apis::GROUP_APIS;
use aquifer_heartbeat::Port;
use aquifer_lifecycle::{Broker, BrokerDeps};
use aquifer_link::Links;
use aquifer_peer::channels::{FETCH_RELAY, PRODUCE_FORWARDING};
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

use crate::links::LinkedBroker;
use crate::machine::Machine;
use crate::planted::Planted;

const SOCKET_BYTES: usize = 64 << 10;

/// Serves Kafka's APIs over pipes, and forwards over the simulated network.
pub(crate) struct KafkaServer {
    server: Server,
    pub(crate) links: Option<Links>,
}

impl fmt::Debug for KafkaServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KafkaServer")
    }
}

impl KafkaServer {
    pub(crate) fn start(deps: &BrokerDeps, broker: &Broker, port: &Port, machine: &Machine) -> Self {
        let (planted, mut config) = (machine.planted, ServerConfig::new(broker.node));
        let start =
            |source| Arc::new(LinkedBroker::start(source, (deps, broker, port), &mut config, planted));
        let linked = machine.link_source.clone().map(start);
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
            authorizer: linked.clone().map_or_else(|| Arc::new(AllowAll) as _, |linked| linked as _),
            audit: Default::default(),
            directory: None,
            readers: Pool::none(),
            replayers: Pool::none(),
            health: None,
            is_isolated: broker.is_isolated.clone(),
            links: linked.clone().map(|linked| linked as _),
            forwarder: Some(node),
        };
        let apis = ApiTable::core().with(ADMIN_APIS, None).with(GROUP_APIS, broker.groups.clone());
        let server = Server::start(config, apis, Vec::new(), services, &deps.tasks.serving);
        let receiver = server.clone();
        port.listener.serve(&PRODUCE_FORWARDING, move |_: Caller, request: Bytes| {
            let server = receiver.clone();
            async move { server.append_forwarded(request).await.map_err(|error| Declined(error.to_string())) }
        });
        let reader = server.clone();
        port.listener.serve(&FETCH_RELAY, move |_: Caller, request: Bytes| {
            let server = reader.clone();
            async move { server.read_relayed(request).await.map_err(|error| Declined(error.to_string())) }
        });
        Self { server, links: linked.map(|linked| linked.links.clone()) }
    }

    pub(crate) fn connect(&self, host: IpAddr) -> DuplexStream {
        let (client, server) = duplex(SOCKET_BYTES);
        self.server.serve("PLAINTEXT".into(), host, ready(Ok(split(server))));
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

    fn fetch(
        &self,
        to: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            let response = self.peers.call(to, &FETCH_RELAY, request, limit).await;
            response.map_err(|error| ForwardError::Unknown(error.to_string()))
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
        unreachable!("no simulated client unregisters a broker")
    }
}
