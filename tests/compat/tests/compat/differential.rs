//! Sends the same raw requests, most of them invalid, to Apache Kafka and Aquifer, and compares the
//! responses.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_compat::{Node, Target, run_script};
use aquifer_services::{Artifact, or_skip};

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

/// The broker's response to each call. The test `exchanges` compares the advertised versions.
async fn ask(target: Target) -> Option<BTreeMap<String, String>> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(target, dir.path(), &[]).await;
    let said = run_script("differential.py", &[&node.bootstrap()], "", LIMIT).await?;
    node.stop().await;
    assert_eq!(said.last().map(String::as_str), Some("done"), "{target:?} was asked everything");
    let calls = said
        .iter()
        .filter_map(|line| line.strip_prefix("answer ")?.split_once(" -> "))
        .map(|(call, answer)| (call.to_owned(), answer.to_owned()));
    Some(calls.collect())
}

#[tokio::test]
async fn raw_calls_are_answered_as_kafka_answers_them() {
    if or_skip(Artifact::Kafka.find()).is_none() {
        return;
    }
    let Some(ours) = ask(Target::chosen()).await else { return };
    let kafkas = ask(Target::Kafka).await.expect("it ran before");
    let mut differences = Vec::new();
    for (call, theirs) in &kafkas {
        let our = ours.get(call).map_or("nothing", String::as_str);
        if our != theirs && !ON_PURPOSE.iter().any(|(known, _)| known == call) {
            differences.push(format!("{call}\n    Kafka   {theirs}\n    Aquifer {our}"));
        }
    }
    let stale = ON_PURPOSE.iter().filter(|(known, _)| kafkas.get(*known) == ours.get(*known));
    differences.extend(stale.map(|(known, _)| format!("{known}\n    is the same now: take it off the list")));
    let count = kafkas.len();
    assert!(differences.is_empty(), "{} of {count} differ:\n{}", differences.len(), differences.join("\n"));
}
