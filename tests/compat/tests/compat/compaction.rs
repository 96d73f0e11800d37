//! Log compaction keeps the same records as in Apache Kafka, and a kill never loses a key's newest value.

use std::time::Duration;

use aquifer_compat::{Node, Script, Target, run_script};
use aquifer_services::{Artifact, or_skip};

const LIMIT: Duration = Duration::from_secs(300);

/// Settings for frequent compaction checks and uploads.
const HURRIED: [(&str, &str); 2] = [("log.cleaner.backoff.ms", "200"), ("store.offload.interval.ms", "300")];

async fn left_by(target: Target) -> Option<Vec<String>> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(target, dir.path(), &HURRIED).await;
    let said = run_script("compaction.py", &[&node.bootstrap()], "", LIMIT).await?;
    node.stop().await;
    assert_eq!(said.last().map(String::as_str), Some("done"), "{target:?} was asked everything");
    Some(said)
}

#[tokio::test]
async fn compaction_leaves_what_kafkas_leaves() {
    if or_skip(Artifact::Kafka.find()).is_none() {
        return;
    }
    let Some(ours) = left_by(Target::chosen()).await else { return };
    let kafkas = left_by(Target::Kafka).await.expect("it ran before");
    let differ = ours.iter().zip(&kafkas).find(|(ours, kafkas)| ours != kafkas);
    assert_eq!(differ, None, "the first difference, ours and Kafka's");
    assert_eq!(ours.len(), kafkas.len());
}

#[tokio::test]
async fn killed_while_it_compacts_a_broker_has_the_newest_value_of_each_key() {
    const ROUNDS: u64 = 8;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &HURRIED).await;
    let arguments = [node.bootstrap(), ROUNDS.to_string()];
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let Some(mut script) = Script::start("compaction_kills.py", &arguments).await else { return };
    for round in 0..ROUNDS {
        script.expect("written", LIMIT).await;
        tokio::time::sleep(Duration::from_millis(150 * round)).await;
        node.kill();
        node.start_again().await;
        script.tell("go on").await;
    }
    let left = script.expect("left", LIMIT).await;
    let left: u64 = left.parse().expect("a number");
    assert!(left < 5_000 * ROUNDS, "{left} records are left: nothing was compacted");
    node.stop().await;
}
