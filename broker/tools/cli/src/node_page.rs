//! Reads a node's readiness and metrics from its HTTP port.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use aquifer_options::Secret;
use aquifer_tls::ClientTls;
use reqwest::StatusCode;
use serde::Serialize;

use crate::connect::ConnectionArgs;
use crate::http::HttpClient;
use crate::user::read_password;

/// How long one answer may take.
const LIMIT: Duration = Duration::from_secs(5);

/// The state that a node reports about itself.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct NodePage {
    /// The address of the HTTP port.
    pub(crate) address: String,
    /// Why it is not ready; absent if it is.
    pub(crate) not_ready: Option<String>,
    /// Bytes that are in the WAL and not in the object store yet.
    pub(crate) waiting_bytes: Option<u64>,
    /// The limit of the upload backlog, `wal.unoffloaded.max.bytes`.
    pub(crate) waiting_limit_bytes: Option<u64>,
    /// The number of synced copies of the WAL.
    pub(crate) log_copies: Option<u64>,
    /// How long the object store has been unavailable; 0 if it is available.
    pub(crate) store_away_s: Option<u64>,
    /// The free space in the spool.
    pub(crate) spool_room_bytes: Option<u64>,
    /// Objects that neither the store nor a live broker has.
    pub(crate) unreadable_objects: Option<u64>,
}

/// Reads the HTTP ports of nodes.
pub(super) struct NodeHttpClient(HttpClient);

const TLS: &str = "https://";

impl NodeHttpClient {
    /// `addresses` are the ports that will be queried.
    pub(super) fn new(
        connect: &ConnectionArgs,
        addresses: &[String],
        password: Option<&Path>,
    ) -> Result<Self, Box<dyn Error>> {
        let config = connect.config()?;
        let has_tls = addresses.iter().any(|address| address.starts_with(TLS));
        let tls = has_tls.then(|| ClientTls::load(&config.tls, config.options.verify_name.is_some()));
        let tls = tls.transpose()?;
        let password = password.map(read_password).transpose()?.map(Secret::new);
        Ok(Self(HttpClient::new(tls.as_ref(), password, LIMIT)))
    }

    /// Queries the port at `address`, which is `host:port`. If the query fails, the node is reported as not ready.
    pub(super) async fn read(&self, address: &str) -> NodePage {
        let asked = async {
            let (status, reason) = self.0.get(address, "/readyz").await?;
            let (told, metrics) = self.0.get(address, "/metrics").await?;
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
}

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
