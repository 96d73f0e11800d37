//! Kafka's tools move partitions between three real nodes, without disrupting running clients.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_compat::{JavaTools, LatencyControl, QuickstartCluster, Script, run_script};

const LIMIT: Duration = Duration::from_secs(180);
const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const ELECT: &str = "org.apache.kafka.tools.LeaderElectionCommand";
const QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";
const CLIENT_METRICS: &str = "org.apache.kafka.tools.ClientMetricsCommand";
const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const ACLS: &str = "org.apache.kafka.tools.AclCommand";
const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const CONSOLE_PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";
const CLUSTER: &str = "org.apache.kafka.tools.ClusterTool";
const PARTITIONS: usize = 6;

/// A plan for `kafka-reassign-partitions.sh` with the replicas that `of` gives each partition.
fn plan(of: impl Fn(usize) -> String) -> String {
    let partitions = (0..PARTITIONS)
        .map(|index| format!(r#"{{"topic":"events","partition":{index},"replicas":[{}]}}"#, of(index)));
    format!(r#"{{"version":1,"partitions":[{}]}}"#, partitions.collect::<Vec<_>>().join(","))
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn partitions_move_by_kafkas_tools_and_no_client_notices() {
    let mut tools = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    // The tool must elect the preferred leaders, not the automatic balancer.
    let cluster = QuickstartCluster::start_with(dir.path(), 3, &["auto.leader.rebalance.enable=false"]).await;
    let bootstrap = cluster.bootstrap();
    let mut script = Script::start("moves.py", &[&bootstrap, "events", &PARTITIONS.to_string()]).await;
    script.expect("going", LIMIT).await;
    let control = LatencyControl::measure(&mut script).await;

    let file = dir.path().join("plan.json");
    let name = file.to_str().expect("a path of letters");
    for round in 0..3 {
        // Move each partition to the next node, until it is back on its original node.
        fs::write(&file, plan(|index| ((index + round + 1) % 3 + 1).to_string())).expect("written");
        let all = ["--bootstrap-server", &bootstrap, "--reassignment-json-file", name, "--execute"];
        let said = tools.run(REASSIGN, &all).await.ok();
        assert!(said.contains("Successfully started partition reassignments"), "{said}");
        until_reassigned(&mut tools, &bootstrap, name).await;
    }

    // A leader among the new replicas stays, until the preferred one is elected.
    fs::write(&file, plan(|_| "1,2,3".to_owned())).expect("written");
    let all = ["--bootstrap-server", &bootstrap, "--reassignment-json-file", name, "--execute"];
    tools.run(REASSIGN, &all).await.ok();
    until_reassigned(&mut tools, &bootstrap, name).await;
    let all = ["--bootstrap-server", &bootstrap, "--election-type", "preferred", "--all-topic-partitions"];
    let said = tools.run(ELECT, &all).await.ok();
    assert!(said.contains("Successfully completed leader election (PREFERRED)"), "{said}");

    the_cluster_is_shown(&mut tools, &bootstrap).await;
    a_running_controller_is_added(&mut tools, &cluster).await;
    a_cancelled_reassignment_leaves_no_trace(&cluster, &mut tools, &file).await;
    control.assert_unnoticed(&mut script).await;
    script.tell("enough").await;
    script.finish(LIMIT).await;
    cluster.stop().await;
}

/// Runs `kafka-reassign-partitions.sh` until its output has `phrase` once for each partition. The tool queries any
/// broker, and that broker may not have applied the latest change yet.
async fn until_reported(tools: &mut JavaTools, bootstrap: &str, action: &[&str], phrase: &str) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let said = tools.run(REASSIGN, &[&["--bootstrap-server", bootstrap], action].concat()).await.ok();
        if said.matches(phrase).count() == PARTITIONS {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "{action:?}: {said}");
    }
}

async fn until_reassigned(tools: &mut JavaTools, bootstrap: &str, plan_file: &str) {
    until_reported(tools, bootstrap, &["--reassignment-json-file", plan_file, "--verify"], "is completed")
        .await;
}

/// A reassignment to a drained node stays pending until it is cancelled.
async fn a_cancelled_reassignment_leaves_no_trace(
    cluster: &QuickstartCluster,
    tools: &mut JavaTools,
    file: &Path,
) {
    let (code, said) = cluster.node_command(1, &["drain", "3"]).await;
    assert_eq!(code, 0, "{said}");
    let bootstrap = cluster.bootstrap();
    let name = file.to_str().expect("a path of letters");
    let reassign = async |tools: &mut JavaTools, action: &[&str]| {
        tools.run(REASSIGN, &[&["--bootstrap-server", &bootstrap], action].concat()).await.ok()
    };
    let before = fs::read_to_string(file).expect("the last plan");
    fs::write(file, plan(|_| "3".to_owned())).expect("written");
    reassign(tools, &["--reassignment-json-file", name, "--execute"]).await;
    until_reported(tools, &bootstrap, &["--list"], "removing: 1,2.").await;
    let said = reassign(tools, &["--reassignment-json-file", name, "--cancel"]).await;
    assert!(said.contains("Successfully cancelled partition reassignments"), "{said}");
    fs::write(file, before).expect("written");
    until_reassigned(tools, &bootstrap, name).await;
    assert!(reassign(tools, &["--list"]).await.contains("No partition reassignments found."));
}

async fn a_running_controller_is_added(tools: &mut JavaTools, cluster: &QuickstartCluster) {
    let (bootstrap, dir) = (cluster.bootstrap(), cluster.directory(2));
    let (file, dir) = (format!("{}/controller.properties", dir.display()), dir.display());
    let options = format!(
        "node.id=2\nprocess.roles=controller\nmetadata.log.dir={dir}/metadata\ncontroller.listener.names=CONTROLLER\n\
         listeners=CONTROLLER://127.0.0.1:9093\n"
    );
    fs::write(&file, options).expect("written");
    let all = ["--bootstrap-server", &bootstrap, "--command-config", &file, "add-controller"];
    let output = tools.run(QUORUM, &all).await.ok();
    assert!(output.contains("Added controller 2"), "{output}");
}

/// Runs the tools that describe the cluster.
async fn the_cluster_is_shown(tools: &mut JavaTools, bootstrap: &str) {
    let at = ["--bootstrap-server", bootstrap];
    let mut ask = async |class: &str, asked: &[&str]| tools.run(class, &[&at, asked].concat()).await;
    let said = ask(QUORUM, &["describe", "--status"]).await.ok();
    let voters = said.lines().find(|line| line.starts_with("CurrentVoters:")).unwrap_or_default();
    assert_eq!(voters.matches("CONTROLLER://127.0.0.1:").count(), 3, "{said}");
    let said = ask(QUORUM, &["describe", "--replication"]).await.ok();
    assert_eq!((said.matches("Leader").count(), said.matches("Follower").count()), (1, 2), "{said}");
    assert_eq!(ask(CLIENT_METRICS, &["--list"]).await.ok().trim(), "");
    for kind in ["groups", "users", "clients", "ips"] {
        let said = ask(CONFIGS, &["--describe", "--entity-type", kind]).await.ok();
        assert!(!said.contains("Exception"), "{said}");
    }
    let all = ["--add", "--allow-principal", "User:a", "--operation", "read", "--topic", "events"];
    let said = ask(ACLS, &all).await.failed();
    assert!(said.contains("No Authorizer is configured"), "{said}");
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools"]
async fn kafkas_tools_query_a_follower_change_a_log_level_and_unregister_a_broker() {
    let mut tools = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 4).await;
    let bootstrap = cluster.bootstrap();
    let at = ["--bootstrap-server", bootstrap.as_str()];
    let words = |line: &'static str| at.into_iter().chain(line.split(' ')).collect::<Vec<_>>();

    let debug =
        words("--entity-type broker-loggers --entity-name 1 --alter --add-config aquifer_server=DEBUG");
    assert!(!cluster.node_log(1).contains("DEBUG"));
    tools.run(CONFIGS, &debug).await.ok();

    tools.run(TOPICS, &words("--create --topic t --replica-assignment 1:2")).await.ok();
    let input = dir.path().join("input");
    fs::write(&input, "a\n").expect("written");
    tools.run_with_input(CONSOLE_PRODUCER, &words("--topic t"), Some(&input)).await.ok();
    let at_leader = tools
        .run(TRANSACTIONS, &words("describe-producers --topic t --partition 0 --broker-id 1"))
        .await
        .ok();
    let at_follower = tools
        .run(TRANSACTIONS, &words("describe-producers --topic t --partition 0 --broker-id 2"))
        .await
        .ok();
    assert_eq!(at_leader.trim().lines().count(), 2, "a heading and one producer: {at_leader}");
    assert_eq!(at_follower, at_leader);
    assert!(cluster.node_log(1).contains("DEBUG"), "the tools' connections were logged when they closed");

    let said = tools.run(CLUSTER, &[&["unregister", "--id", "4"], &at[..]].concat()).await.ok();
    assert!(said.contains("Broker 4 is no longer registered"), "{said}");
    let said = cluster.until_ended(4).await;
    assert!(said.contains("this node has been decommissioned"), "{said}");
    cluster.stop().await;
}

/// Without idempotence, a rejected batch is retried after later batches. A log that is briefly full, as the
/// mirrors' windows are under this load, must therefore delay a batch instead of rejecting it.
#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_producer_at_full_speed_keeps_its_order_without_idempotence() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 3).await;
    let said = run_script("in_order.py", &[&cluster.bootstrap(), "600"], "in order", LIMIT).await;
    assert_eq!(said.len(), 1);
    cluster.stop().await;
}
