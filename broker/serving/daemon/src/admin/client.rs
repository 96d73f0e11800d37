//! The client of the admin socket, for the command line.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_tls::{http_client, http_failure};
use bytes::Bytes;
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::UnixStream;

use super::socket::{SocketAddress, SocketError};

/// The request timeout. It is longer than the node's own wait for the active controller.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request to the admin socket failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(
        "{0}; check that the node is running (the socket of any node in the cluster will do), and run this command as the \
         node's user or as root"
    )]
    Socket(#[from] SocketError),
    #[error("the connection to the node failed: {0}; if the node is shutting down, use another node")]
    Http(String),
    #[error("the node did not respond within {TIMEOUT:?}; check its log, or use another node")]
    Timeout,
    /// The error that the node returned.
    #[error("{0}")]
    Refused(String),
    #[error(
        "cannot parse the node's response: {0}; check that the node runs the same release as this command"
    )]
    Malformed(String),
}

/// A client of a node's admin socket.
pub struct AdminClient {
    socket: PathBuf,
}

impl AdminClient {
    /// A client of the admin socket at `socket`.
    pub fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    /// The id of the process that serves the socket; `None` if there is none, or this user may not connect.
    pub async fn process(&self) -> Option<i32> {
        let address = SocketAddress::of(&self.socket).ok()?;
        UnixStream::connect(address.path()).await.ok()?.peer_cred().ok()?.pid()
    }

    /// Sends one request without a body.
    pub async fn ask<T: DeserializeOwned>(&self, method: Method, path: &str) -> Result<T, AdminError> {
        self.send(method, path, Vec::new()).await
    }

    /// Sends one request with a body.
    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, AdminError> {
        let (status, body) = self.exchange(method, path, body).await?;
        let value: Value =
            serde_json::from_slice(&body).map_err(|error| AdminError::Malformed(error.to_string()))?;
        if status != StatusCode::OK {
            let reason = value["error"].as_str().map_or_else(|| value.to_string(), str::to_owned);
            let advice = match status {
                StatusCode::NOT_FOUND => {
                    "; the node runs a release without this command, so upgrade it or use another node"
                }
                _ => "",
            };
            return Err(AdminError::Refused(reason + advice));
        }
        serde_json::from_value(value).map_err(|error| AdminError::Malformed(error.to_string()))
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Bytes), AdminError> {
        let unreachable = |source| AdminError::Socket(SocketError::unreachable(&self.socket, source));
        let failed = |error: reqwest::Error| {
            if error.is_timeout() {
                AdminError::Timeout
            } else if error.is_connect() {
                unreachable(io::Error::other(http_failure(&error)))
            } else {
                AdminError::Http(http_failure(&error))
            }
        };
        let address = SocketAddress::of(&self.socket).map_err(unreachable)?;
        let client =
            http_client(None).unix_socket(address.path()).timeout(TIMEOUT).build().map_err(failed)?;
        let request = client.request(method, format!("http://aquifer{path}")).body(body);
        let response = request.send().await.map_err(failed)?;
        Ok((response.status(), response.bytes().await.map_err(failed)?))
    }
}
