//! The client of the admin API, for the command line.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError};
use aquifer_runtime::boxed;
use aquifer_tls::{http_client, http_failure};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::UnixStream;

use super::remote_client::RemoteClient;
use super::routes::Route;
use super::socket::{SocketAddress, SocketError};

/// The request timeout. It is longer than the node's own wait for the active controller.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request to the admin API failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The admin socket cannot be reached.
    #[error(
        "{0}; check that the node is running and has opened its metadata (the socket of any node in the cluster will do), and run this command as the \
         node's user or as root. From another host, use --bootstrap-server or --profile"
    )]
    Socket(#[from] SocketError),
    /// The connection to the admin socket failed.
    #[error("the connection to the node failed: {0}; if the node is shutting down, use another node")]
    Http(String),
    /// The node did not respond on its admin socket.
    #[error("the node did not respond within {TIMEOUT:?}; check its log, or use another node")]
    Timeout,
    /// The error that the node returned.
    #[error("{0}")]
    Refused(String),
    /// No broker can be reached, or the login failed.
    #[error(transparent)]
    Kafka(#[from] ClientError),
    /// The connection failed after a change may have been sent.
    #[error("{0}. The broker may have made the change; check the status before you run the command again")]
    Uncertain(String),
    /// The broker ignored the request.
    #[error(
        "the broker does not accept node commands over the Kafka protocol: it is Apache Kafka, or an older release of \
         Aquifer. For Aquifer, name an upgraded broker with --bootstrap-server, or run the command on the host of a node"
    )]
    Unsupported,
    /// The response is invalid.
    #[error(
        "cannot parse the node's response: {0}; check that the node runs the same release as this command"
    )]
    Malformed(String),
}

/// A client of a node's admin API.
pub struct AdminClient(Transport);

enum Transport {
    Socket(PathBuf),
    Kafka(Box<RemoteClient>),
}

impl AdminClient {
    /// A client of the admin socket at `socket`.
    pub fn new(socket: PathBuf) -> Self {
        Self(Transport::Socket(socket))
    }

    /// A client that sends its requests to a broker of the cluster that `client` connects to.
    pub fn remote(client: Client) -> Self {
        Self(Transport::Kafka(Box::new(RemoteClient::new(client))))
    }

    /// The id of the process that serves the socket; `None` if there is none, or this user may not connect.
    #[boxed]
    pub async fn process(&self) -> Option<i32> {
        let Transport::Socket(socket) = &self.0 else { return None };
        let address = SocketAddress::of(socket).ok()?;
        UnixStream::connect(address.path()).await.ok()?.peer_cred().ok()?.pid()
    }

    /// Sends one request without a body.
    pub async fn ask<T: DeserializeOwned>(&self, route: Route) -> Result<T, AdminError> {
        self.send(route, Vec::new()).await
    }

    /// Sends one request with a body.
    pub async fn send<T: DeserializeOwned>(&self, route: Route, body: Vec<u8>) -> Result<T, AdminError> {
        let value = self.request(route.method, &route.path, body).await?;
        serde_json::from_value(value).map_err(|error| AdminError::Malformed(error.to_string()))
    }

    #[boxed]
    async fn request(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Value, AdminError> {
        let (status, value) = match &self.0 {
            Transport::Socket(socket) => Self::exchange(socket, method, path, body).await?,
            Transport::Kafka(remote) => {
                let response = remote.exchange(method, path, &body).await?;
                let status = StatusCode::from_u16(response.status);
                (status.map_err(|error| AdminError::Malformed(error.to_string()))?, response.body)
            }
        };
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
        Ok(value)
    }

    async fn exchange(
        socket: &Path,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Value), AdminError> {
        let unreachable = |source| AdminError::Socket(SocketError::unreachable(socket, source));
        let failed = |error: reqwest::Error| {
            if error.is_timeout() {
                AdminError::Timeout
            } else if error.is_connect() {
                unreachable(io::Error::other(http_failure(&error)))
            } else {
                AdminError::Http(http_failure(&error))
            }
        };
        let address = SocketAddress::of(socket).map_err(unreachable)?;
        let client =
            http_client(None).unix_socket(address.path()).timeout(TIMEOUT).build().map_err(failed)?;
        let request = client.request(method, format!("http://aquifer{path}")).body(body);
        let response = request.send().await.map_err(failed)?;
        let (status, body) = (response.status(), response.bytes().await.map_err(failed)?);
        Ok((status, serde_json::from_slice(&body).map_err(|error| AdminError::Malformed(error.to_string()))?))
    }
}
