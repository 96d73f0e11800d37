//! Legacy versions: the API versions that Kafka 3.9 serves and Kafka 4 has removed (KIP-896), and the clients that still use them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use crate::log_limiter::LogLimiter;
use crate::peer::Peer;
use crate::spec::ApiSpec;

/// Maximum number of clients that a broker remembers. A further client replaces the one that has been idle longest.
const MAX_CLIENTS: usize = 1_000;
/// Client ids and principals are truncated to this many bytes.
const MAX_NAME_BYTES: usize = 200;

/// A client that has sent requests in legacy versions to this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyClient {
    /// The client id of the requests.
    pub client_id: String,
    /// The authenticated principal, such as `User:alice`.
    pub principal: String,
    /// The client's address.
    pub address: IpAddr,
    /// The API names and versions.
    pub versions: Vec<(&'static str, i16)>,
    /// The number of such requests, including rejected ones.
    pub requests: u64,
    /// When the last one arrived, in milliseconds since 1970.
    pub last_seen_ms: i64,
}

/// Counts the requests in legacy versions. Other requests never reach it.
#[derive(Debug, Default)]
pub(crate) struct LegacyUsage {
    state: Mutex<State>,
    log_limiter: LogLimiter,
}

/// The name of an API and a version.
type ApiVersion = (&'static str, i16);

#[derive(Debug, Default)]
struct State {
    requests: BTreeMap<ApiVersion, u64>,
    clients: BTreeMap<ClientKey, Usage>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClientKey {
    address: IpAddr,
    client_id: String,
    principal: String,
}

#[derive(Debug, Default)]
struct Usage {
    versions: BTreeSet<ApiVersion>,
    requests: u64,
    last_seen_ms: i64,
}

impl LegacyUsage {
    /// Records a request. The request of a client that has yet to log in is ignored, so that strangers cannot fill the table.
    pub(crate) fn record(&self, peer: &Peer, client_id: &str, api: &ApiSpec, version: i16, now_ms: i64) {
        if !peer.is_known() {
            return;
        }
        let (client_id, name) = (truncated(client_id), api.shape.api);
        let principal = truncated(&peer.principal().to_string()).to_owned();
        let client = ClientKey { address: peer.ip, client_id: client_id.to_owned(), principal };
        let is_new = self.state.lock().record(client, (name, version), now_ms);
        if is_new && self.log_limiter.note((peer.ip, api.key, version), Instant::now()).is_some() {
            let user = peer.principal().to_string();
            info!(peer = %peer.ip, client_id, user, api = name, version, "a client uses a legacy protocol version");
        }
    }

    /// The number of requests for each API and version that has occurred.
    pub(crate) fn requests(&self) -> Vec<(&'static str, i16, u64)> {
        self.state.lock().requests.iter().map(|(&(api, version), &count)| (api, version, count)).collect()
    }

    pub(crate) fn clients(&self) -> Vec<LegacyClient> {
        let client = |(key, usage): (&ClientKey, &Usage)| LegacyClient {
            client_id: key.client_id.clone(),
            principal: key.principal.clone(),
            address: key.address,
            versions: usage.versions.iter().copied().collect(),
            requests: usage.requests,
            last_seen_ms: usage.last_seen_ms,
        };
        self.state.lock().clients.iter().map(client).collect()
    }
}

impl State {
    /// Returns whether this is the client's first request in this version.
    fn record(&mut self, client: ClientKey, version: ApiVersion, now_ms: i64) -> bool {
        *self.requests.entry(version).or_default() += 1;
        if self.clients.len() >= MAX_CLIENTS
            && !self.clients.contains_key(&client)
            && let Some((idle, _)) = self.clients.iter().min_by_key(|(_, usage)| usage.last_seen_ms)
        {
            let idle = idle.clone();
            self.clients.remove(&idle);
        }
        let usage = self.clients.entry(client).or_default();
        usage.requests += 1;
        usage.last_seen_ms = now_ms;
        usage.versions.insert(version)
    }
}

fn truncated(name: &str) -> &str {
    let end = (0..=MAX_NAME_BYTES.min(name.len())).rfind(|end| name.is_char_boundary(*end));
    &name[..end.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::CORE_APIS;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn a_new_client_replaces_the_longest_idle_one() {
        let (usage, produce) = (LegacyUsage::default(), &CORE_APIS[0].spec);
        let peer = Peer::without_sasl("A".into(), ADDRESS, None, Arc::default());
        for (number, now_ms) in (0..MAX_CLIENTS).zip(0..) {
            usage.record(&peer, &number.to_string(), produce, 1, now_ms);
        }
        usage.record(&peer, "0", produce, 2, 5_000);
        usage.record(&peer, &"€".repeat(1_000), produce, 2, 5_001);
        let clients = usage.clients();
        let find = |id: &str| clients.iter().find(|client| client.client_id == id);
        assert_eq!(clients.len(), MAX_CLIENTS);
        assert!(find("1").is_none() && find(&"€".repeat(66)).is_some());
        let first = find("0").expect("it was active again");
        assert_eq!(first.versions, [("Produce", 1), ("Produce", 2)]);
        assert_eq!((first.requests, first.last_seen_ms), (2, 5_000));
        assert_eq!(usage.requests(), [("Produce", 1, 1_000), ("Produce", 2, 2)]);
    }

    #[tokio::test]
    async fn a_client_that_has_not_logged_in_is_not_recorded() {
        let usage = LegacyUsage::default();
        usage.record(&Peer::before_login("A".into(), ADDRESS, Arc::default()), "x", &CORE_APIS[0].spec, 1, 0);
        assert!(usage.clients().is_empty() && usage.requests().is_empty());
    }
}
