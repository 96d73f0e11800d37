//! A transaction's records are visible either completely or not at all, regardless of node failures.

use std::process::Stdio;
use std::time::Duration;

use aquifer_compat::{JavaTools, Node, Script, Target, assert_answers_as_kafka, java_program, run_script};
use aquifer_services::evidence;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(180);
const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";

/// Where Aquifer differs on purpose, and why.
const ON_PURPOSE: &[(&str, &str)] = &[
    (
        "going on 14, state",
        "a producer that was fenced long ago is refused; in Kafka it is too, but aborts the present one's transaction before",
    ),
    ("an epoch for each 6, commit 5 p4/0", COMMIT_AFTER_ABORT),
    ("time-outs 10, commit 5 p7/2", COMMIT_AFTER_ABORT),
];
const COMMIT_AFTER_ABORT: &str =
    "PRODUCER_FENCED, as in Kafka's releases after 4.4 (KAFKA-20785): INVALID_TXN_STATE is fatal";

#[tokio::test]
#[ignore = "needs Kafka's jars"]
async fn each_call_of_a_transactional_producer_is_answered_as_kafka_answers_it() {
    let words = java_program("TransactionCalls.java");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let quick = [("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500")];
    let mut node = Node::start_as(Target::chosen(), dir.path(), &quick).await;
    let mut calls = Command::new(&words[0]);
    calls.args(&words[1..]).arg(node.bootstrap()).kill_on_drop(true);
    let output = timeout(LIMIT, calls.output()).await.expect("it ends").expect("java starts");
    let said = String::from_utf8(output.stdout).expect("text");
    assert!(said.ends_with("done\n"), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    node.stop().await;
    let answers: Vec<_> = said.lines().filter_map(|line| line.strip_prefix("answer ")).collect();
    assert_answers_as_kafka("transactions", &answers, ON_PURPOSE);
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_transaction_that_is_open_when_the_node_is_killed_is_committed_afterwards() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node =
        Node::start_as(Target::chosen(), dir.path(), &[("group.min.session.timeout.ms", "6000")]).await;
    let mut script = Script::start("transactions.py", &[&node.bootstrap(), "events"]).await;
    script.expect("open", LIMIT).await;
    node.kill();
    node.start_again().await;
    script.tell("go on").await;
    script.expect("committed", LIMIT).await;
    script.expect("offsets", LIMIT).await;
    script.finish(LIMIT).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn a_topic_is_copied_exactly_once_while_its_node_is_killed() {
    const RECORDS: &str = "3000";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node =
        Node::start_as(Target::chosen(), dir.path(), &[("group.min.session.timeout.ms", "6000")]).await;
    let bootstrap = node.bootstrap();
    let words = java_program("Copy.java");
    let arguments = [bootstrap.as_str(), "source", "copy", RECORDS];
    run_script("copied.py", &[&["fill"], &arguments[..]].concat(), "done", LIMIT).await;
    let mut copy = Command::new(&words[0])
        .args(&words[1..])
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(evidence::create("Copy.java.stderr"))
        .kill_on_drop(true)
        .spawn()
        .expect("java starts");
    let mut lines = BufReader::new(copy.stdout.take().expect("it is piped")).lines();
    for stop in [500, 1_500] {
        let reached = async {
            while let Some(line) = lines.next_line().await.expect("it can be read") {
                let copied = line.strip_prefix("copied ").and_then(|copied| copied.parse::<u32>().ok());
                if copied.is_some_and(|copied| copied >= stop) {
                    return;
                }
            }
            panic!("the copy ended early");
        };
        timeout(LIMIT, reached).await.expect("the copy goes on");
        node.kill();
        node.start_again().await;
    }
    let rest = async { while lines.next_line().await.expect("it can be read").is_some() {} };
    timeout(LIMIT, rest).await.expect("the copy ends");
    assert!(copy.wait().await.expect("it ended").success());
    let check = [&["check"], &arguments[..]].concat();
    run_script("copied.py", &check, "done", LIMIT).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn the_transactions_tool_lists_describes_and_aborts() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(Target::chosen(), dir.path(), &[]).await;
    let bootstrap = node.bootstrap();
    let mut tools = JavaTools::start().await;
    let mut script = Script::start("transactions.py", &[&bootstrap, "events"]).await;
    script.expect("open", LIMIT).await;
    let mut transactions = async |arguments: &[&str]| {
        let mut all = vec!["--bootstrap-server", &bootstrap];
        all.extend(arguments);
        tools.run(TRANSACTIONS, &all).await.ok()
    };
    let listed = transactions(&["list"]).await;
    assert!(listed.contains("writer") && listed.contains("Ongoing"), "{listed}");
    let described = transactions(&["describe", "--transactional-id", "writer"]).await;
    assert!(described.contains("events-0,events-1,events-2"), "{described}");
    let producers = transactions(&["describe-producers", "--topic", "events", "--partition", "0"]).await;
    let line = producers.lines().last().expect("a producer").split_whitespace().collect::<Vec<_>>();
    let start = *line.last().expect("the start of its transaction");
    assert_ne!(start, "None", "{producers}");
    transactions(&["abort", "--topic", "events", "--partition", "0", "--start-offset", start]).await;
    let producers = transactions(&["describe-producers", "--topic", "events", "--partition", "0"]).await;
    assert!(producers.lines().last().is_some_and(|line| line.trim_end().ends_with("None")), "{producers}");
    drop(script);
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn a_hanging_transaction_is_counted_found_and_aborted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = [
        // Else the batch is refused.
        ("transaction.partition.verification.enable", "false"),
        ("transaction.max.timeout.ms", "500"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
    ];
    let mut node = Node::start(dir.path(), &settings).await;
    let bootstrap = node.bootstrap();
    let mut tools = JavaTools::start().await;
    let mut script = Script::start("hanging.py", &[&bootstrap, "events"]).await;
    script.expect("hanging", LIMIT).await;
    until_hanging(&node, 1).await;
    let find = ["--bootstrap-server", &bootstrap, "find-hanging", "--broker-id", "1"];
    let found = tools.run(TRANSACTIONS, &find).await.ok();
    let line: Vec<_> = found.lines().last().expect("a table").split_whitespace().collect();
    assert_eq!(line[..6], ["events", "0", "4711", "0", "-1", "0"], "{found}");
    let abort = ["--bootstrap-server", &bootstrap, "abort", "--topic", "events", "--partition", "0"];
    tools.run(TRANSACTIONS, &[&abort[..], &["--start-offset", line[5]]].concat()).await.ok();
    until_hanging(&node, 0).await;
    script.expect("read", LIMIT).await;
    script.finish(LIMIT).await;
    node.stop().await;
}

async fn until_hanging(node: &Node, transactions: u64) {
    let counted = async {
        while node.metric("aquifer_transactions_hanging").await != Some(transactions) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(LIMIT, counted).await.unwrap_or_else(|_| panic!("the node never counted {transactions}"));
}
