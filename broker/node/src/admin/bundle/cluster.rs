//! The part of a bundle that one running node collects from the metadata and from all nodes.

use std::io;
use std::time::Duration;

use aquifer_admin::routes::{self, Route};
use aquifer_admin::{AdminClient, AdminError, BundleFiles, ClusterBundle};
use futures::{StreamExt as _, stream};
use serde_json::Value;
use tokio::time::timeout;

use super::Summary;
use super::archive::Archive;

/// The number of nodes that are queried concurrently. Each query is two requests.
const CONCURRENT_NODES: usize = 4;
/// The time limit of one request. It is longer than the responding node's own wait for another node.
const REQUEST_LIMIT: Duration = Duration::from_secs(25);

/// The cluster's nodes, status and topics.
pub(super) async fn describe(client: &AdminClient) -> Result<ClusterBundle, AdminError> {
    client.ask(routes::CLUSTER_BUNDLE).await
}

/// Adds `cluster/` and `nodes/` to the archive.
pub(super) async fn collect(
    archive: &mut Archive,
    client: &AdminClient,
    ClusterBundle { nodes, mut files }: ClusterBundle,
    summary: &mut Summary,
) -> io::Result<()> {
    let (balance, store, deleted_topics) = tokio::join!(
        report(client, routes::BALANCE),
        report(client, routes::STORE),
        report(client, routes::DELETED_TOPICS)
    );
    let reports = [("balance.json", balance), ("store.json", store), ("deleted-topics.json", deleted_topics)];
    files.extend(reports.map(|(name, text)| (name.to_owned(), text)));
    add_files(archive, "cluster", &files)?;
    let queries = stream::iter(nodes).map(|node| async move {
        let (status, files) = (routes::NODE.of(node), routes::NODE_BUNDLE.of(node));
        let (status, files) = tokio::join!(report(client, status), get::<BundleFiles>(client, files));
        (node, status, files)
    });
    let mut responses = queries.buffer_unordered(CONCURRENT_NODES);
    while let Some((node, status, files)) = responses.next().await {
        archive.add(&format!("nodes/{node}/status.json"), &status)?;
        match files {
            Ok(files) => {
                add_files(archive, &format!("nodes/{node}"), &files)?;
                summary.nodes.push(node.get());
            }
            Err(reason) => {
                summary
                    .missing
                    .push(format!("node {node}: {reason}. Run `aquifer bundle --node-only` on its host"));
            }
        }
    }
    summary.nodes.sort_unstable();
    Ok(())
}

async fn get<T: serde::de::DeserializeOwned>(client: &AdminClient, route: Route) -> Result<T, String> {
    match timeout(REQUEST_LIMIT, client.ask(route)).await {
        Ok(response) => response.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {REQUEST_LIMIT:?}")),
    }
}

/// The response to a query, or its error, as JSON.
async fn report(client: &AdminClient, route: Route) -> String {
    let response = get::<Value>(client, route).await;
    format!("{:#}", response.unwrap_or_else(|error| serde_json::json!({ "error": error })))
}

fn add_files(archive: &mut Archive, directory: &str, files: &BundleFiles) -> io::Result<()> {
    // The names come from the network, and must not lead out of the directory.
    let plain =
        |name: &str| name.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.', "-");
    files.iter().try_for_each(|(name, text)| {
        archive.add(&format!("{directory}/{}", plain(name.trim_start_matches('.'))), text)
    })
}
