//! Sends raw requests, most of them invalid, and compares the responses with those recorded from Apache Kafka.

use std::time::Duration;

use aquifer_compat::{Node, Target, assert_answers_as_kafka, run_script};

const LIMIT: Duration = Duration::from_secs(240);

/// Where Aquifer differs on purpose: the call, and why.
const ON_PURPOSE: &[(&str, &str)] = &[
    // Kafka's ConfigAdminManager also intends INVALID_REQUEST, but an uncaught exception occurs first.
    (
        "alter an unknown operation",
        "UNKNOWN_SERVER_ERROR is an accident of Kafka's, INVALID_REQUEST its intent",
    ),
    // A new cluster of Kafka 4.1 or later has eligible leader replicas (KIP-966), for which its controller writes the
    // value into the cluster's dynamic configs. There are none here, so the default stays a default.
    ("config compacted min.insync.replicas", "only its source differs: a side effect of ELR"),
    ("config plain min.insync.replicas", "only its source differs: a side effect of ELR"),
    ("config small min.insync.replicas", "only its source differs: a side effect of ELR"),
    // Kafka fills the last bytes of a partition's limit with a batch that is cut off, because it sends a piece of a
    // file; every client drops it and fetches it again. The first batch is whole in both (KIP-74).
    ("fetch 100 bytes", "no batch is sent that no client can use"),
    ("a removed version of produce", "Aquifer serves the versions that Kafka 4 removed"),
    // Kafka does not catch the IllegalArgumentException.
    (
        "produce an unknown codec",
        "UNSUPPORTED_COMPRESSION_TYPE names the fault, UNKNOWN_SERVER_ERROR hides it",
    ),
];

/// The test `exchanges` compares the advertised versions.
#[tokio::test]
#[ignore = "needs librdkafka"]
async fn raw_calls_are_answered_as_kafka_answers_them() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), &[]).await;
    let said = run_script("differential.py", &[&node.bootstrap()], "", LIMIT).await;
    node.stop().await;
    assert_eq!(said.last().map(String::as_str), Some("done"));
    let answers: Vec<_> = said.iter().filter_map(|line| line.strip_prefix("answer ")).collect();
    assert_answers_as_kafka("differential", &answers, ON_PURPOSE);
}
