//! Log compaction keeps the same records as in Apache Kafka, and a kill never loses a key's newest value.

use std::time::Duration;

use aquifer_compat::{Node, Script, Target, assert_answers_as_kafka, run_script};

const LIMIT: Duration = Duration::from_secs(300);

/// Settings for frequent compaction checks and uploads.
const HURRIED: [(&str, &str); 2] = [("log.cleaner.backoff.ms", "200"), ("store.offload.interval.ms", "300")];

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn compaction_leaves_what_kafkas_leaves() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), &HURRIED).await;
    let said = run_script("compaction.py", &[&node.bootstrap()], "", LIMIT).await;
    node.stop().await;
    assert_eq!(said.last().map(String::as_str), Some("done"));
    let answers: Vec<_> = said.iter().filter_map(|line| line.strip_prefix("answer ")).collect();
    assert_answers_as_kafka("compaction", &answers, &[]);
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_kill_during_compaction_keeps_the_newest_value_of_each_key() {
    const ROUNDS: u64 = 8;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), &HURRIED).await;
    let mut script = Script::start("compaction_kills.py", &[&node.bootstrap(), &ROUNDS.to_string()]).await;
    for round in 0..ROUNDS {
        script.expect("written", LIMIT).await;
        tokio::time::sleep(Duration::from_millis(150 * round)).await;
        node.kill();
        node.start_again().await;
        script.tell("go on").await;
    }
    script.finish(LIMIT).await;
    node.stop().await;
}
