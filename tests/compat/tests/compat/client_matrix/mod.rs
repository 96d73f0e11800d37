//! The client matrix: every release in `matrix/clients.txt` works against one shared node.
//!
//! The node starts from data that release `e404473` wrote, which include a topic that it compacted. To write these data:
//! `AQUIFER_BIN=… AQUIFER_STORED_BY=e404473 cargo test -p aquifer-compat every_client_release -- --ignored`.
//! `AQUIFER_MATRIX=PREFIX` makes the standard test run the clients of both tiers whose `LIBRARY-RELEASE` has the prefix.

mod client;
mod exchange;
mod legacy;
mod protocols;
mod topic;

use std::fs;
use std::path::{Path, PathBuf};

use aquifer_compat::{Node, Target, archive};
use aquifer_services::Artifact;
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

async fn store_compacted_topic(release: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &SETTINGS).await;
    let topic = Topic::write("compacted", STORED_TOPIC, &node.bootstrap()).await;
    node.stop().await;
    archive::pack(dir.path(), &stored(release, "compacted.tar.gz"));
    fs::write(stored(release, "compacted.txt"), topic.entries).expect("written");
}

/// Starts the shared node and writes the topics that all clients read.
async fn prepare(dir: &Path) -> (Node, Vec<Topic>) {
    let mut topics = Vec::new();
    if !Target::chosen().is_kafka() {
        archive::unpack(&stored(STORED_BY, "compacted.tar.gz"), dir);
        let entries = fs::read_to_string(stored(STORED_BY, "compacted.txt")).expect("readable");
        topics.push(Topic { name: STORED_TOPIC.to_owned(), entries });
    }
    let node = Node::start_as(Target::chosen(), dir, &SETTINGS).await;
    for kind in ["compacted", "transactional", "trimmed"] {
        topics.push(Topic::write(kind, kind, &node.bootstrap()).await);
    }
    (node, topics)
}

/// Lets the writers fill the topics of the exchange. Returns their contents, and the failures.
async fn write_exchange(clients: &[Client], installed: &Path, bootstrap: &str) -> (Exchange, Vec<String>) {
    fixture("create-1", bootstrap, &CODECS.map(exchange::topic)).await;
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
#[ignore = "needs the client matrix and Kafka's Java tools"]
async fn every_client_release_produces_consumes_administers_and_reads_to_the_end() {
    match archive::release_to_store() {
        Some(release) => store_compacted_topic(&release).await,
        None => match std::env::var("AQUIFER_MATRIX") {
            Ok(prefix) => check_clients(|client| client.name().starts_with(&prefix)).await,
            Err(_) => check_clients(Client::is_standard).await,
        },
    }
}

mod extended {
    #[tokio::test]
    #[ignore = "needs the client matrix and Kafka's Java tools"]
    async fn the_other_java_releases_produce_consume_administer_and_read_to_the_end() {
        super::check_clients(|client| !client.is_standard()).await;
    }
}

async fn check_clients(is_selected: impl Fn(&Client) -> bool) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let installed = Artifact::Matrix.path();
    let (mut all, mut clients) = (Client::all(), Client::all());
    // The reference broker is Kafka 4.
    let is_supported = |client: &Client| !(client.is_legacy() && Target::chosen().is_kafka());
    all.retain(is_supported);
    clients.retain(|client| is_supported(client) && is_selected(client));
    assert!(!clients.is_empty(), "no client is selected");
    let (mut node, topics) = prepare(dir.path()).await;
    let bootstrap = node.bootstrap();
    let without_admin: Vec<_> =
        clients.iter().filter(|client| !client.creates_topics()).map(Client::name).collect();
    fixture("create-3", &bootstrap, &without_admin).await;
    let (exchange, mut failures) = write_exchange(&all, &installed, &bootstrap).await;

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
    let commits = fixture("committed", &bootstrap, &passed).await;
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
fn the_standard_tier_has_a_java_release_for_each_format_codec_and_group_protocol() {
    let mut java = Client::all();
    java.retain(|client| client.library == "java");
    for alike in
        java.chunk_by(|a, b| (a.format, &a.codecs, &a.protocols) == (b.format, &b.codecs, &b.protocols))
    {
        assert!(alike.iter().any(Client::is_standard), "{alike:?}");
    }
    assert!(java.last().is_some_and(Client::is_standard), "the newest release is not in the standard tier");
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
