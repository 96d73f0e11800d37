//! Sends admin requests to a broker's client listener.

use aquifer_kafka_client::{Client, ClientError, RemoteRequest, RemoteResponse};
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::Method;

use super::client::AdminError;

/// Uses one broker for as long as it responds, because a job exists only on the broker that started it.
pub(super) struct RemoteClient {
    client: Client,
    broker: Mutex<Option<i32>>,
}

impl RemoteClient {
    pub(super) fn new(client: Client) -> Self {
        Self { client, broker: Mutex::default() }
    }

    /// Repeats a query once if the connection fails. A change is never repeated.
    pub(super) async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: &[u8],
    ) -> Result<RemoteResponse, AdminError> {
        let body = String::from_utf8_lossy(body).into_owned();
        let request = RemoteRequest { method: method.to_string(), path: path.to_owned(), body };
        let request = Bytes::from(serde_json::to_vec(&request).expect("texts always encode"));
        let response = match self.send(self.broker().await?, request.clone()).await {
            Err(ClientError::Connection { .. }) if method == Method::GET => {
                self.send(self.broker().await?, request).await?
            }
            Err(error @ (ClientError::Connection { .. } | ClientError::Timeout { .. }))
                if method != Method::GET =>
            {
                return Err(AdminError::Uncertain(error.to_string()));
            }
            response => response?,
        };
        serde_json::from_slice(&response.ok_or(AdminError::Unsupported)?)
            .map_err(|error| AdminError::Malformed(error.to_string()))
    }

    async fn broker(&self) -> Result<i32, AdminError> {
        let selected = *self.broker.lock();
        if let Some(broker) = selected {
            return Ok(broker);
        }
        let broker = self.client.admin_broker().await?.ok_or(AdminError::Unsupported)?;
        *self.broker.lock() = Some(broker);
        Ok(broker)
    }

    async fn send(&self, broker: i32, request: Bytes) -> Result<Option<Bytes>, ClientError> {
        let response = self.client.admin_request(broker, request).await;
        if response.is_err() {
            *self.broker.lock() = None;
        }
        response
    }
}
