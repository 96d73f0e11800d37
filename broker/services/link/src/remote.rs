//! Requests to the admin API of a source that is an Aquifer cluster.

use aquifer_kafka_client::{Client, RemoteRequest, RemoteResponse};

use crate::{Result, other};

/// Sends one request to a broker that [`Client::admin_broker`] has named.
pub(crate) async fn send(
    client: &Client,
    broker: i32,
    method: &str,
    path: String,
    body: String,
) -> Result<RemoteResponse> {
    let request =
        serde_json::to_vec(&RemoteRequest { method: method.to_owned(), path, body }).map_err(other)?;
    let response = client.admin_request(broker, request.into()).await?.unwrap_or_default();
    // The parser's error could quote a user's key.
    serde_json::from_slice(&response)
        .map_err(|_| other("the response of the source's admin API is malformed"))
}
