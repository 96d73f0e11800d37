//! Clients that share no code with librdkafka or Java.

use std::time::Duration;

use aquifer_compat::{Node, Script, Target};
use aquifer_services::Artifact;

const LIMIT: Duration = Duration::from_secs(180);

async fn assert_script_succeeds(name: &str, settings: &[(&str, &str)]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), settings).await;
    let script = Script::start_with(Artifact::Clients, name, &[&node.bootstrap()]).await;
    let said = script.finish(LIMIT).await;
    assert_eq!(said.last().map(String::as_str), Some("done"), "{said:?}");
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs kafka-python"]
async fn kafka_python_writes_reads_in_a_group_and_administers() {
    // The script's closed producers may send one more Metadata request that allows topic creation. That would
    // recreate the deleted topic, in Kafka too.
    assert_script_succeeds("kafka_python_client.py", &[("auto.create.topics.enable", "false")]).await;
}

#[tokio::test]
#[ignore = "needs aiokafka"]
async fn aiokafka_writes_idempotently_and_reads_in_a_group() {
    assert_script_succeeds("aiokafka_client.py", &[]).await;
}
