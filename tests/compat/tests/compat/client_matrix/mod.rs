//! The client matrix: every release in `matrix/clients.txt` works against one shared node.
//!
//! The node starts from data that release `e404473` wrote, which include a topic that it compacted. To write these data:
//! `AQUIFER_BIN=… AQUIFER_STORED_BY=e404473 cargo test -p aquifer-compat client_matrix::`.
//! `AQUIFER_MATRIX=PREFIX` runs only the clients whose `LIBRARY-RELEASE` starts with the prefix.

mod client;
mod exchange;
mod legacy;
mod protocols;
mod topic;

use std::fs;
use std::path::{Path, PathBuf};

use aquifer_compat::{Node, Target, archive};
use aquifer_services::{Artifact, or_skip};
use futures::{StreamExt as _, stream};

use self::client::{Client, Visibility};
use self::exchange::{CODECS, Exchange};
use self::topic::{Topic, fixture, records_of};

const STORED_BY: &str = "e404473";
const STORED_TOPIC: &str = "compacted-earlier";
/// What each driver produces and consumes in its group.
const RECORDS: u32 = 20;
/// Drivers spend much of their time waiting.
const CONCURRENT_CLIENTS: usize = 4;
const SETTINGS: [(&str, &str); 7] = [
    ("wal.size", "64MiB"),
    ("wal.unoffloaded.max.bytes", "16MiB"),
    ("store.offload.interval.ms", "100"),
    ("log.cleaner.backoff.ms", "200"),
    // A topic exists only if an admin call has created it.
    ("auto.create.topics.enable", "false"),
    // The first member of a share group receives its partitions with a later heartbeat.
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
];

fn stored(release: &str, file: &str) -> PathBuf {
    archive::releases().join(release).join(file)
}

async fn store_compacted_topic(release: &str, dir: &Path) {
    let mut node = Node::start(dir, &SETTINGS).await;
    let topic =
        Topic::write("compacted", STORED_TOPIC, &node.bootstrap()).await.expect("a client is installed");
    node.stop().await;
    archive::pack(dir, &stored(release, "compacted.tar.gz"));
    fs::write(stored(release, "compacted.txt"), topic.entries).expect("written");
}

/// Starts the shared node and writes the topics that all clients read.
async fn prepare(dir: &Path) -> Option<(Node, Vec<Topic>)> {
    let mut topics = Vec::new();
    if !Target::chosen().is_kafka() {
        archive::unpack(&stored(STORED_BY, "compacted.tar.gz"), dir);
        let entries = fs::read_to_string(stored(STORED_BY, "compacted.txt")).expect("readable");
        topics.push(Topic { name: STORED_TOPIC.to_owned(), entries });
    }
    let node = Node::start(dir, &SETTINGS).await;
    for kind in ["compacted", "transactional", "trimmed"] {
        topics.push(Topic::write(kind, kind, &node.bootstrap()).await?);
    }
    Some((node, topics))
}

/// Lets the writers fill the topics of the exchange. Returns their contents, and the failures.
async fn write_exchange(clients: &[Client], installed: &Path, bootstrap: &str) -> (Exchange, Vec<String>) {
    fixture("create-1", bootstrap, &CODECS.map(exchange::topic)).await.expect("it ran before");
    let runs = stream::iter(exchange::writers(clients)).map(async |client| {
        (client, client.run(installed, bootstrap, &[&["--write"], &client.codecs[..]].concat()).await)
    });
    let results: Vec<_> = runs.buffer_unordered(CONCURRENT_CLIENTS).collect().await;
    let exchange = Exchange::seal(bootstrap).await;
    let failures = results.into_iter().filter_map(|(client, result)| {
        let problem = result.and_then(|_| exchange.check_writer(client)).err()?;
        Some(format!("{} as a writer: {problem}", client.name()))
    });
    let failures = failures.collect();
    (exchange, failures)
}

/// Lets a client read the shared topics in the mode that `options` select, and checks the records. Returns the driver's output.
async fn read(
    client: &Client,
    options: &[&str],
    installed: &Path,
    bootstrap: &str,
    topics: &[Topic],
    exchange: &Exchange,
) -> Result<String, String> {
    let exchanged: Vec<_> = client.readable_codecs().iter().map(|codec| exchange::topic(codec)).collect();
    let names: Vec<_> =
        topics.iter().map(|topic| &topic.name).chain(&exchanged).map(String::as_str).collect();
    let output = client.run(installed, bootstrap, &[options, &names].concat()).await?;
    exchange.check_reader(client, &output)?;
    topics.iter().try_for_each(|topic| topic.check(&output, client.visibility))?;
    Ok(output)
}

fn check_own_topic(client: &Client, output: &str) -> Result<(), String> {
    let own = records_of(&client.name(), output);
    let mut values: Vec<_> = own.iter().map(|record| record.value.parse().ok()).collect();
    values.sort_unstable();
    if !values.into_iter().eq((0..RECORDS).map(Some)) {
        return Err(format!("its group did not return each produced record once: {own:?}"));
    }
    Ok(())
}

#[tokio::test]
async fn every_client_release_produces_consumes_administers_and_reads_to_the_end() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    if let Some(release) = archive::release_to_store() {
        return store_compacted_topic(&release, dir.path()).await;
    }
    let Some(installed) = or_skip(Artifact::Matrix.find()) else { return };
    let prefix = std::env::var("AQUIFER_MATRIX").unwrap_or_default();
    let mut clients = Client::all();
    clients.retain(|client| client.name().starts_with(&prefix));
    // The reference broker is Kafka 4.
    clients.retain(|client| !(client.is_legacy() && Target::chosen().is_kafka()));
    assert!(!clients.is_empty(), "no client's name starts with {prefix}");
    let Some((mut node, topics)) = prepare(dir.path()).await else { return };
    let bootstrap = node.bootstrap();
    let without_admin: Vec<_> =
        clients.iter().filter(|client| !client.creates_topics()).map(Client::name).collect();
    fixture("create-3", &bootstrap, &without_admin).await.expect("it ran before");
    let (exchange, mut failures) = write_exchange(&clients, &installed, &bootstrap).await;

    let runs = stream::iter(&clients).map(async |client| {
        let output = read(client, &[], &installed, &bootstrap, &topics, &exchange).await;
        (client.name(), output.and_then(|output| check_own_topic(client, &output)))
    });
    let mut passed = Vec::new();
    for (name, result) in runs.buffer_unordered(CONCURRENT_CLIENTS).collect::<Vec<_>>().await {
        match result {
            Ok(()) => passed.push(name),
            Err(problem) => failures.push(format!("{name}: {problem}")),
        }
    }
    let commits = fixture("committed", &bootstrap, &passed).await.expect("it ran before");
    for (name, sum) in commits.lines().filter_map(|line| line.split_once(' ')) {
        if sum.parse() != Ok(RECORDS) {
            failures.push(format!("{name}: its group committed {sum} of {RECORDS} records"));
        }
    }
    failures.extend(protocols::failures(&clients, &installed, &bootstrap, &topics, &exchange).await);
    assert!(
        failures.is_empty(),
        "{} of {} clients fail:\n{}",
        failures.len(),
        clients.len(),
        failures.join("\n")
    );
    node.stop().await;
}

#[test]
fn the_manual_lists_the_matrix() {
    let manual = include_str!("../../../../../docs/reference/kafka.md");
    for row in Client::all().chunk_by(|a, b| (a.library, a.visibility) == (b.library, b.visibility)) {
        let releases: Vec<_> = row.iter().map(|client| client.release).collect();
        let returns = match row[0].visibility {
            Visibility::Committed => "committed records",
            Visibility::Uncommitted => "committed and aborted records",
            Visibility::Markers => "committed and aborted records, and markers",
        };
        let line = format!("| {} | {} | {returns} |", row[0].library, releases.join(", "));
        assert!(
            manual.lines().any(|found| found.eq_ignore_ascii_case(&line)),
            "docs/reference/kafka.md lacks: {line}"
        );
    }
}
