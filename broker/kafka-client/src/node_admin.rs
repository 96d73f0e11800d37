//! Carries requests to the admin API of an Aquifer broker, in a tagged field of DescribeCluster.

use aquifer_guard::ADMIN_TAG;
use aquifer_runtime::boxed;
use bytes::Bytes;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::client::Client;
use crate::error::ClientError;

/// The JSON content of the tagged field in a request.
#[derive(Serialize, Deserialize)]
pub struct RemoteRequest {
    /// The HTTP method.
    pub method: String,
    /// The route.
    pub path: String,
    /// The route's input.
    pub body: String,
}

/// The JSON content of the tagged field in a response.
#[derive(Serialize, Deserialize)]
pub struct RemoteResponse {
    /// The HTTP status.
    pub status: u16,
    /// The route's output, or an object with the field `error`.
    pub body: Value,
}

impl Client {
    /// The id of the first broker that responds, or `None` if that broker has no admin API on its listeners.
    ///
    /// # Errors
    /// No broker responds, or the login fails.
    #[boxed]
    pub async fn admin_broker(&self) -> Result<Option<i32>, ClientError> {
        self.live_brokers().await?;
        let id = payload(self.any(&carrying(Bytes::new())).await)?;
        Ok(id.and_then(|id| str::from_utf8(&id).ok()?.parse().ok()))
    }

    /// Sends an encoded admin request to one broker, once. Returns `None` if that broker has no admin API on its listeners.
    ///
    /// # Errors
    /// The broker does not respond. It may have executed the request.
    #[boxed]
    pub async fn admin_request(&self, broker: i32, request: Bytes) -> Result<Option<Bytes>, ClientError> {
        payload(self.at(broker, &carrying(request)).await)
    }
}

fn carrying(request: Bytes) -> DescribeClusterRequest {
    DescribeClusterRequest::default().with_unknown_tagged_field(ADMIN_TAG, request)
}

fn payload(response: Result<DescribeClusterResponse, ClientError>) -> Result<Option<Bytes>, ClientError> {
    match response {
        Ok(mut response) => Ok(response.unknown_tagged_fields.remove(&ADMIN_TAG)),
        Err(ClientError::Unsupported { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
