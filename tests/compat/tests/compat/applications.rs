//! Applications that keep their state in Kafka produce the same output when they are killed or migrated.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_compat::{Application, Node, Script, Target};
use aquifer_services::free_port;

const LIMIT: Duration = Duration::from_secs(180);
/// The number of records that the scripts read.
const RECORDS: u64 = 4_000;

/// Compacts often, and removes dead members soon.
const SETTINGS: &[(&str, &str)] = &[
    ("log.cleaner.backoff.ms", "500"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.roll.ms", "1000"),
    ("group.min.session.timeout.ms", "3000"),
];

/// Waits until the script has read this many records.
async fn reached(script: &mut Script, records: u64) {
    while script.expect("read", LIMIT).await.parse::<u64>().expect("a number") < records {}
}

/// Kills the application, then the node, and waits until the script has read everything.
async fn run_with_kills(mut script: Script, mut application: Application, node: &mut Node) {
    reached(&mut script, RECORDS / 4).await;
    application.replace();
    reached(&mut script, RECORDS / 2).await;
    node.kill();
    node.start_again().await;
    script.expect("done", LIMIT).await;
    script.finish(LIMIT).await;
}

fn properties(dir: &Path, settings: &[(&str, &str)]) {
    let lines = settings.iter().map(|(name, value)| format!("{name}={value}\n"));
    fs::write(dir.join("application.properties"), lines.collect::<String>()).expect("written");
}

#[tokio::test]
#[ignore = "needs Kafka Streams and librdkafka"]
async fn kafka_streams_counts_each_word_exactly_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), SETTINGS).await;
    let bootstrap = node.bootstrap();
    let mut script = Script::start("word_counts.py", &[&bootstrap, &RECORDS.to_string()]).await;
    script.expect("ready", LIMIT).await;
    let arguments = [&bootstrap, "consumer.session.timeout.ms=6000"];
    let streams = Application::start(dir.path(), "WordCount.java", &arguments);
    run_with_kills(script, streams, &mut node).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka Connect and librdkafka"]
async fn connect_copies_a_file_exactly_once_and_finds_its_connectors_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), SETTINGS).await;
    let (bootstrap, worker) = (node.bootstrap(), format!("127.0.0.1:{}", free_port()));
    let listener = format!("http://{worker}");
    let settings = [
        ("bootstrap.servers", bootstrap.as_str()),
        ("listeners", &listener),
        ("group.id", "connect"),
        ("config.storage.topic", "connect-configs"),
        ("offset.storage.topic", "connect-offsets"),
        ("status.storage.topic", "connect-status"),
        ("config.storage.replication.factor", "1"),
        ("offset.storage.replication.factor", "1"),
        ("status.storage.replication.factor", "1"),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("exactly.once.source.support", "enabled"),
        ("consumer.isolation.level", "read_committed"),
        ("consumer.session.timeout.ms", "6000"),
        ("offset.flush.interval.ms", "1000"),
        ("session.timeout.ms", "6000"),
        ("heartbeat.interval.ms", "1000"),
        // A worker that is gone is replaced at once.
        ("scheduled.rebalance.max.delay.ms", "0"),
        ("plugin.discovery", "service_load"),
    ];
    properties(dir.path(), &settings);
    let main = "org.apache.kafka.connect.cli.ConnectDistributed";
    let connect = Application::start(dir.path(), main, &["application.properties"]);
    let (directory, lines) = (dir.path().display().to_string(), RECORDS.to_string());
    let script = Script::start("connect.py", &[&bootstrap, &worker, &directory, &lines]).await;
    run_with_kills(script, connect, &mut node).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka, MirrorMaker and librdkafka"]
async fn mirror_maker_copies_from_kafka_and_back_exactly_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut kafka = Node::start_as(Target::Kafka, &dir.path().join("kafka"), SETTINGS).await;
    let mut node = Node::start_as(Target::chosen(), &dir.path().join("aquifer"), SETTINGS).await;
    let (theirs, ours) = (kafka.bootstrap(), node.bootstrap());
    let settings = [
        ("clusters", "kafka, aquifer"),
        ("kafka.bootstrap.servers", theirs.as_str()),
        ("aquifer.bootstrap.servers", &ours),
        ("kafka->aquifer.enabled", "true"),
        ("aquifer->kafka.enabled", "true"),
        ("topics", "orders, returns"),
        ("groups", "readers"),
        ("kafka.exactly.once.source.support", "enabled"),
        ("aquifer.exactly.once.source.support", "enabled"),
        ("dedicated.mode.enable.internal.rest", "true"),
        ("listeners", "http://127.0.0.1:0"),
        ("replication.factor", "1"),
        ("checkpoints.topic.replication.factor", "1"),
        ("heartbeats.topic.replication.factor", "1"),
        ("offset-syncs.topic.replication.factor", "1"),
        ("config.storage.replication.factor", "1"),
        ("offset.storage.replication.factor", "1"),
        ("status.storage.replication.factor", "1"),
        ("sync.group.offsets.enabled", "true"),
        ("sync.group.offsets.interval.seconds", "1"),
        ("emit.checkpoints.interval.seconds", "1"),
        ("refresh.groups.interval.seconds", "2"),
        ("kafka.session.timeout.ms", "6000"),
        ("aquifer.session.timeout.ms", "6000"),
        ("kafka.heartbeat.interval.ms", "1000"),
        ("aquifer.heartbeat.interval.ms", "1000"),
        // A worker that is gone is replaced at once.
        ("kafka.scheduled.rebalance.max.delay.ms", "0"),
        ("aquifer.scheduled.rebalance.max.delay.ms", "0"),
    ];
    properties(dir.path(), &settings);
    let mut script = Script::start("mirrored.py", &[&theirs, &ours, &RECORDS.to_string()]).await;
    script.expect("ready", LIMIT).await;
    let main = "org.apache.kafka.connect.mirror.MirrorMaker";
    let maker = Application::start(dir.path(), main, &["application.properties"]);
    run_with_kills(script, maker, &mut node).await;
    node.stop().await;
    kafka.stop().await;
}
