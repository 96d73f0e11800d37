//! Carries produced batches and fetches over the internal port, from the broker that a client talks to, to the partition's leader.

use std::sync::Arc;
use std::time::Duration;

use aquifer_heartbeat::Port;
use aquifer_peer::channels::{FETCH_RELAY, PRODUCE_FORWARDING};
use aquifer_peer::{CallError, Caller, Channel, Declined, Peers};
use aquifer_rebalancing::ForwardingActivity;
use aquifer_server::{ForwardError, Forwarder, Server};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;

struct PeerForwarder {
    peers: Peers,
    activity: ForwardingActivity,
}

impl PeerForwarder {
    fn call(
        &self,
        leader: NodeId,
        channel: &'static Channel,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            self.peers.call(leader, channel, request, limit).await.map_err(|error| match error {
                CallError::NotDelivered(reason) => ForwardError::NotDelivered(reason),
                CallError::NoAnswer(reason) => ForwardError::Unknown(reason),
            })
        })
    }
}

impl Forwarder for PeerForwarder {
    fn send(
        &self,
        leader: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        self.call(leader, &PRODUCE_FORWARDING, request, limit)
    }

    fn fetch(
        &self,
        leader: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        self.call(leader, &FETCH_RELAY, request, limit)
    }

    fn note_dependent_client(&self) {
        self.activity.note();
    }
}

/// The sending side, for this node's Kafka server.
pub(crate) fn forwarder(port: &Port, activity: ForwardingActivity) -> Arc<dyn Forwarder> {
    Arc::new(PeerForwarder { peers: port.peers.clone(), activity })
}

/// Passes the batches and fetches of other brokers to `server`.
pub(crate) fn serve(port: &Port, server: Server) {
    let reader = server.clone();
    port.listener.serve(&FETCH_RELAY, move |_: Caller, request: Bytes| {
        let server = reader.clone();
        async move { server.read_relayed(request).await.map_err(|error| Declined(error.to_string())) }
    });
    port.listener.serve(&PRODUCE_FORWARDING, move |_: Caller, request: Bytes| {
        let server = server.clone();
        async move { server.append_forwarded(request).await.map_err(|error| Declined(error.to_string())) }
    });
}
