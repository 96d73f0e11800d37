//! Collects the clients that use legacy protocol versions from all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_console::{LegacyClient, LegacyClients};
use aquifer_heartbeat::Port;
use aquifer_peer::codec::{Empty, Json};
use aquifer_peer::{Rpc, channels};
use aquifer_runtime::boxed;
use aquifer_types::NodeId;
use futures::future::join_all;

use crate::self_check::SelfCheck;

const LEGACY_CLIENTS: Rpc<Empty, Json<Vec<LegacyClient>>> = Rpc::on(&channels::LEGACY_CLIENTS);

/// How long another broker may take to respond.
const QUERY_LIMIT: Duration = Duration::from_secs(3);

/// The query for the whole cluster, shared by the admin socket and the console. Cheap to clone.
#[derive(Clone)]
pub struct LegacyClientQuery {
    check: SelfCheck,
    port: Option<Port>,
}

impl LegacyClientQuery {
    /// Also responds to the other nodes from now on.
    pub(super) fn start(check: SelfCheck, port: Option<Port>) -> Self {
        if let Some(port) = &port {
            LEGACY_CLIENTS.serve(
                &port.listener,
                check.clone(),
                |check, _, ()| async move { Ok(local(&check)) },
            );
        }
        Self { check, port }
    }

    /// Queries all registered brokers concurrently. A broker that does not respond is reported as missing.
    #[boxed]
    pub async fn run(&self) -> Result<LegacyClients, String> {
        let (mut clients, mut missing) = (local(&self.check), BTreeMap::new());
        if let Some(port) = &self.port {
            let others = self.brokers()?.into_iter().filter(|node| *node != self.check.node);
            let responses = others.map(|node| async move { (node, remote(port, node).await) });
            for (node, response) in join_all(responses).await {
                match response {
                    Ok(more) => clients.extend(more),
                    Err(reason) => missing.extend([(node.get(), reason)]),
                }
            }
        }
        Ok(LegacyClients { clients: merge(clients), missing })
    }

    fn brokers(&self) -> Result<Vec<NodeId>, String> {
        let image = self.check.image().ok_or("this node is starting")?;
        Ok(image.brokers().map(|broker| broker.node).collect())
    }
}

fn local(check: &SelfCheck) -> Vec<LegacyClient> {
    let clients = check.health().map(|health| health.legacy_clients()).unwrap_or_default();
    let client = |client: aquifer_server::LegacyClient| {
        let mut row = LegacyClient {
            client_id: client.client_id,
            principal: client.principal,
            address: client.address.to_string(),
            versions: BTreeMap::new(),
            brokers: [check.node.get()].into(),
            requests: client.requests,
            last_seen_ms: client.last_seen_ms,
        };
        for (api, version) in client.versions {
            row.versions.entry(api.to_owned()).or_default().insert(version);
        }
        row
    };
    clients.into_iter().map(client).collect()
}

async fn remote(port: &Port, node: NodeId) -> Result<Vec<LegacyClient>, String> {
    LEGACY_CLIENTS.call(&port.peers, node, &(), QUERY_LIMIT).await.map_err(|error| error.to_string())
}

/// Combines the rows that several brokers have for one client, and puts the most recently seen client first.
fn merge(mut clients: Vec<LegacyClient>) -> Vec<LegacyClient> {
    fn key(client: &LegacyClient) -> [&str; 3] {
        [&client.address, &client.client_id, &client.principal]
    }
    clients.sort_by(|a, b| key(a).cmp(&key(b)));
    clients.dedup_by(|next, kept| {
        if key(next) != key(kept) {
            return false;
        }
        for (api, versions) in std::mem::take(&mut next.versions) {
            kept.versions.entry(api).or_default().extend(versions);
        }
        kept.brokers.append(&mut next.brokers);
        kept.requests += next.requests;
        kept.last_seen_ms = kept.last_seen_ms.max(next.last_seen_ms);
        true
    });
    clients.sort_by_key(|client| std::cmp::Reverse(client.last_seen_ms));
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(client_id: &str, broker: u32, version: i16, last_seen_ms: i64) -> LegacyClient {
        LegacyClient {
            client_id: client_id.to_owned(),
            principal: "User:ann".to_owned(),
            address: "192.0.2.1".to_owned(),
            versions: [("Fetch".to_owned(), [version].into())].into(),
            brokers: [broker].into(),
            requests: 2,
            last_seen_ms,
        }
    }

    #[test]
    fn the_rows_of_one_client_are_combined() {
        let combined = LegacyClient {
            versions: [("Fetch".to_owned(), [0, 3].into())].into(),
            brokers: [1, 2].into(),
            requests: 4,
            ..row("b", 1, 0, 30)
        };
        let merged = merge(vec![row("b", 1, 0, 10), row("a", 1, 1, 20), row("b", 2, 3, 30)]);
        assert_eq!(merged, [combined, row("a", 1, 1, 20)]);
    }
}
