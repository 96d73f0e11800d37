//! What a node's HTTP port tells of it.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use aquifer_options::Secret;
use aquifer_tls::{ClientTls, remedy};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect::ConnectionArgs;
use crate::user::read_password;

/// How long one answer may take.
const LIMIT: Duration = Duration::from_secs(5);
/// The largest page that is read.
const MOST_BYTES: usize = 16 << 20;

/// A node by its own word.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct NodePage {
    /// The port that was asked.
    pub(crate) address: String,
    /// Why it is not ready; absent if it is.
    pub(crate) not_ready: Option<String>,
    /// Bytes that are in its log and not in the object store yet.
    pub(crate) waiting_bytes: Option<u64>,
    /// The most that may wait before producers do.
    pub(crate) waiting_limit_bytes: Option<u64>,
    /// Synced copies of its log.
    pub(crate) log_copies: Option<u64>,
    /// For how long it has found the object store away; 0 if it is there.
    pub(crate) store_away_s: Option<u64>,
    /// How much more its spool can take.
    pub(crate) spool_room_bytes: Option<u64>,
    /// Objects that neither the store nor a live broker has.
    pub(crate) unreadable_objects: Option<u64>,
}

/// Reads the HTTP ports of nodes.
pub(super) struct NodeHttpClient {
    tls: Option<ClientTls>,
    password: Option<Secret>,
}

const TLS: &str = "https://";

impl NodeHttpClient {
    /// `addresses` are those that will be asked.
    pub(super) fn new(
        connect: &ConnectionArgs,
        addresses: &[String],
        password: Option<&Path>,
    ) -> Result<Self, Box<dyn Error>> {
        let config = connect.config()?;
        let has_tls = addresses.iter().any(|address| address.starts_with(TLS));
        let tls = has_tls.then(|| ClientTls::load(&config.tls, config.options.verify_name.is_some()));
        Ok(Self {
            tls: tls.transpose()?,
            password: password.map(read_password).transpose()?.map(Secret::new),
        })
    }

    /// Asks the port at `address`, `host:port`. A port that cannot be asked is a node that is not ready.
    pub(super) async fn read(&self, address: &str) -> NodePage {
        let asked = async {
            let (status, reason) = self.get(address, "/readyz").await?;
            let (told, metrics) = self.get(address, "/metrics").await?;
            match told {
                StatusCode::OK => {}
                StatusCode::UNAUTHORIZED => {
                    return Err(
                        "authentication required; pass http.password with --http-password-file".to_owned()
                    );
                }
                other => return Err(format!("/metrics returned {other}")),
            }
            let ready = status == StatusCode::OK;
            Ok::<_, String>((Some(reason.trim().to_owned()).filter(|_| !ready), metrics))
        };
        let (not_ready, metrics) = asked
            .await
            .unwrap_or_else(|error| (Some(format!("cannot query its HTTP port: {error}")), String::new()));
        NodePage {
            address: address.to_owned(),
            not_ready,
            waiting_bytes: metric(&metrics, "aquifer_wal_unoffloaded_bytes"),
            waiting_limit_bytes: metric(&metrics, "aquifer_wal_unoffloaded_limit_bytes"),
            log_copies: metric(&metrics, "aquifer_wal_copies"),
            store_away_s: metric(&metrics, "aquifer_store_away_seconds"),
            spool_room_bytes: metric(&metrics, "aquifer_spool_room_bytes"),
            unreadable_objects: metric(&metrics, "aquifer_spool_unreadable_objects"),
        }
    }

    async fn get(&self, address: &str, path: &str) -> Result<(StatusCode, String), String> {
        let answered = timeout(LIMIT, self.exchange(address, path)).await;
        answered.map_err(|_| format!("no response within {LIMIT:?}"))?.map_err(|error| error.to_string())
    }

    async fn exchange(&self, address: &str, path: &str) -> Exchanged {
        // As people copy it from a browser.
        let address = address.trim_end_matches('/');
        let Some((address, tls)) = address.strip_prefix(TLS).zip(self.tls.as_ref()) else {
            let address = address.trim_start_matches("http://");
            return self.ask(TcpStream::connect(address).await?, address, path).await;
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let stream = tls.connect(host, TcpStream::connect(address).await?).await;
        let stream = stream.map_err(|error| match remedy(&error) {
            Some(remedy) => format!("{error}; {remedy}"),
            None => error.to_string(),
        });
        self.ask(stream?, address, path).await
    }

    async fn ask(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: &str,
        path: &str,
    ) -> Exchanged {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut request = Request::get(path).header(HOST, address);
        if let Some(password) = &self.password {
            request = request.header(AUTHORIZATION, format!("Bearer {}", password.reveal()));
        }
        let request = request.body(Empty::<Bytes>::new())?;
        let answer = async {
            let response = sender.send_request(request).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), MOST_BYTES).collect().await?.to_bytes();
            Ok((status, String::from_utf8_lossy(&body).into_owned()))
        };
        tokio::pin!(answer, connection);
        tokio::select! {
            biased;
            answer = &mut answer => answer,
            ended = &mut connection => {
                ended?;
                answer.await
            }
        }
    }
}

type Exchanged = Result<(StatusCode, String), Box<dyn Error + Send + Sync>>;

/// The value of a metric without labels.
fn metric(page: &str, name: &str) -> Option<u64> {
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let page = "# HELP a b\na_bytes_total 1\na_bytes 2\na{x=\"y\"} 3\n";
        assert_eq!(metric(page, "a_bytes"), Some(2));
        assert_eq!(metric(page, "a"), None);
    }
}
