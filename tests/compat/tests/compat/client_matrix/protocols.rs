//! The group protocols of Kafka 4: as a member of a consumer group or a share group, a client reads the same records as the others.

use std::path::Path;

use aquifer_compat::JavaTools;
use futures::{StreamExt as _, stream};

use super::client::Client;
use super::exchange::Exchange;
use super::topic::{Topic, fixture};
use super::{CONCURRENT_CLIENTS, read};

const FEATURES: &str = "org.apache.kafka.tools.FeatureCommand";

/// Runs each client with each of its protocols, and returns the failures.
pub(crate) async fn failures(
    clients: &[Client],
    installed: &Path,
    bootstrap: &str,
    topics: &[Topic],
    exchange: &Exchange,
) -> Vec<String> {
    // The node has started with the feature levels of an earlier release.
    let mut tools = JavaTools::start().await;
    tools.run(FEATURES, &["--bootstrap-server", bootstrap, "upgrade", "--release-version", "4.4"]).await.ok();
    drop(tools);
    let sharing = clients.iter().filter(|client| client.protocols.contains(&"share"));
    let share_groups: Vec<_> = sharing.map(|client| client.group("share")).collect();
    fixture("share", bootstrap, &share_groups).await;

    let check = async |client: &Client, protocol: &str| {
        let output =
            read(client, &[&format!("--{protocol}")], installed, bootstrap, topics, exchange).await?;
        match protocol {
            "consumer" => check_commits(&client.group(protocol), bootstrap, &output).await,
            _ => Ok(()),
        }
    };
    let runs =
        clients.iter().flat_map(|client| client.protocols.iter().map(move |protocol| (client, *protocol)));
    let runs = stream::iter(runs).map(async |(client, protocol)| {
        let problem = check(client, protocol).await.err()?;
        Some(format!("{} in a {protocol} group: {problem}", client.name()))
    });
    runs.buffer_unordered(CONCURRENT_CLIENTS).collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// Checks that the group has committed the end of each topic, and that the client has not fallen back to the classic protocol.
async fn check_commits(group: &str, bootstrap: &str, output: &str) -> Result<(), String> {
    let position = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [topic, offset, _, _, "end"] => {
            Some(format!("{group} consumer {topic} {}", offset.parse::<i64>().ok()? + 1))
        }
        _ => None,
    };
    let mut expected: Vec<_> = output.lines().filter_map(position).collect();
    let positions = fixture("positions", bootstrap, &[group.to_owned()]).await;
    let mut found: Vec<_> = positions.lines().collect();
    expected.sort_unstable();
    found.sort_unstable();
    if found == expected { Ok(()) } else { Err(format!("committed {found:?}, expected {expected:?}")) }
}

#[test]
fn the_manual_lists_the_protocols() {
    let manual = include_str!("../../../../../docs/reference/kafka.md");
    let mut clients = Client::all();
    clients.retain(|client| !client.protocols.is_empty());
    for row in clients.chunk_by(|a, b| (a.library, &a.protocols) == (b.library, &b.protocols)) {
        let releases: Vec<_> = row.iter().map(|client| client.release).collect();
        let line =
            format!("| {} | {} | {} |", row[0].library, releases.join(", "), row[0].protocols.join(", "));
        assert!(
            manual.lines().any(|found| found.eq_ignore_ascii_case(&line)),
            "docs/reference/kafka.md lacks: {line}"
        );
    }
}
