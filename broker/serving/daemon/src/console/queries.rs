//! Queries the measurements of this node and of the other brokers.

use std::sync::Arc;

use aquifer_console::Gathered;
use aquifer_heartbeat::Port;
use aquifer_image::Image;
use aquifer_peer::codec::{Codec as _, JsonOrEmpty, Raw};
use aquifer_peer::{CallError, Caller, Declined, Rpc, RpcError, channels};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::join_all;
use serde::de::DeserializeOwned;

use super::host::QUERY_LIMIT;
use super::measurements::{Measurements, Query};

/// The reason for a broker that does not know the channel or the query.
pub(super) const EARLIER_RELEASE: &str = "the broker runs an earlier release";

const MEASUREMENTS: Rpc<JsonOrEmpty<Query>, Raw> = Rpc::on(&channels::CONSOLE_MEASUREMENTS);

/// Responds to the other nodes from now on.
pub(super) fn serve(port: &Port, measurements: Arc<Measurements>) {
    // Untyped, because the console shows the reason for an invalid query without adding any context.
    port.listener.serve(&channels::CONSOLE_MEASUREMENTS, move |_: Caller, request: Bytes| {
        let measurements = measurements.clone();
        async move {
            let query = JsonOrEmpty::<Query>::decode(request)
                .map_err(|error| Declined(format!("cannot parse the query: {error}")))?;
            let Some(query) = query else { return Ok(Bytes::new()) };
            measurements.respond(query).await.map(Bytes::from).map_err(Declined)
        }
    });
}

/// The sender of queries.
pub(super) struct Queries<'a> {
    pub(super) node: NodeId,
    pub(super) local: &'a Measurements,
    pub(super) port: Option<&'a Port>,
}

impl Queries<'_> {
    /// The response of one node, or the reason why there is none.
    pub(super) async fn ask<T: DeserializeOwned>(&self, node: NodeId, query: Query) -> Result<T, String> {
        let response = match self.port {
            _ if node == self.node => self.local.respond(query).await?.into(),
            Some(port) => call(port, node, query).await.map_err(reason)?,
            None => return Err(format!("there is no node {node}")),
        };
        serde_json::from_slice(&response).map_err(|error| format!("cannot parse the response: {error}"))
    }

    /// Queries all registered brokers concurrently. A broker that does not serve is reported without waiting for it.
    pub(super) async fn query_all_brokers<T: DeserializeOwned>(
        &self,
        image: &Image,
        query: &Query,
    ) -> Gathered<T> {
        let mut responses = Vec::new();
        for broker in image.brokers() {
            let (node, serves) = (broker.node, broker.serves());
            responses.push(async move {
                match serves {
                    true => (node.get(), self.ask(node, query.clone()).await),
                    false => (node.get(), Err("the broker is unavailable".to_owned())),
                }
            });
        }
        join_all(responses).await.into_iter().collect()
    }
}

async fn call(port: &Port, node: NodeId, query: Query) -> Result<Bytes, RpcError> {
    // A release without the channel declines an empty request, but closes the connection if the request has bytes.
    MEASUREMENTS.call(&port.peers, node, &None, QUERY_LIMIT).await?;
    MEASUREMENTS.call(&port.peers, node, &Some(query), QUERY_LIMIT).await
}

fn reason(error: RpcError) -> String {
    match error {
        error if error.is_unknown_channel() => EARLIER_RELEASE.to_owned(),
        error if error.to_string().contains("cannot parse the query: unknown variant") => {
            EARLIER_RELEASE.to_owned()
        }
        RpcError::Call(CallError::NotDelivered(text)) => text,
        error => error.to_string(),
    }
}
