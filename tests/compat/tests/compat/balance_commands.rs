//! `aquifer balance` against real processes, and what the other tools show of balancing.

use std::time::Duration;

use aquifer_compat::{JavaTools, LIMIT, Node, QuickstartCluster, aquifer};
use aquifer_services::http;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

const TOPIC_COMMAND: &str = "org.apache.kafka.tools.TopicCommand";
const POLL: Duration = Duration::from_millis(200);

/// Runs `aquifer balance` through node `via`, and returns its exit code and its output.
async fn balance(cluster: &QuickstartCluster, via: u16, words: &[&str]) -> (i32, String) {
    cluster.admin_command(via, &[&["balance"], words].concat()).await
}

/// The JSON output of a command that must succeed.
async fn balance_json(cluster: &QuickstartCluster, via: u16, words: &[&str]) -> Value {
    let (code, output) = balance(cluster, via, &[words, &["--format", "json"]].concat()).await;
    assert_eq!(code, 0, "{words:?}: {output}");
    serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
}

/// Waits until the text that `read` returns contains `expected`.
async fn until_shown(expected: &str, read: impl AsyncFn() -> String) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        let text = read().await;
        if text.contains(expected) {
            return text;
        }
        assert!(Instant::now() < deadline, "{expected:?} is not in\n{text}");
        sleep(POLL).await;
    }
}

async fn output(command: &mut Command) -> (Option<i32>, String) {
    let output = command.kill_on_drop(true).output().await.expect("the binary runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

async fn metrics_of_all_nodes(cluster: &QuickstartCluster) -> String {
    let mut pages = String::new();
    for node in 1..=3 {
        pages += &http::get(cluster.http_port(node), "/metrics").await.expect("a page").body;
    }
    pages
}

async fn pause_is_visible_everywhere(cluster: &QuickstartCluster) {
    assert_eq!(balance_json(cluster, 1, &["pause"]).await, json!({ "paused": true, "changed": true }));
    assert_eq!(balance_json(cluster, 2, &["pause"]).await, json!({ "paused": true, "changed": false }));
    for via in 1..=3 {
        let text = until_shown("paused: ", async || balance(cluster, via, &["status"]).await.1).await;
        assert!(text.starts_with("paused: ") && text.contains("\nBROKER "), "{text}");
    }
    let status = ["cluster", "status", "--bootstrap-server", &cluster.bootstrap()];
    until_shown("balancing is paused", async || output(Command::new(aquifer()).args(status)).await.1).await;
    for series in [
        "aquifer_balance_paused 1",
        "aquifer_balance_state{state=\"paused\"} 1",
        "aquifer_balance_load_bytes_per_second{broker=\"3\"} ",
        "aquifer_balance_moves_total{reason=\"load\"} ",
    ] {
        until_shown(series, async || metrics_of_all_nodes(cluster).await).await;
    }
    let page = async || http::get(cluster.http_port(2), "/console/balance").await.expect("a page").body;
    let page = until_shown("<strong>Paused.</strong>", page).await;
    assert!(page.contains("Broker 3") && page.contains("Resume balancing"), "{page}");
}

/// The topic `pinned` has six partitions, all of which are assigned to broker 1.
async fn pins_are_removed(cluster: &QuickstartCluster) {
    for (words, exit_code, expected) in [
        (&["unpin", "missing"][..], 1, "there is no topic 'missing'"),
        (&["unpin", "pinned", "--partition", "0,6"], 1, "has no partition 6"),
        (&["unpin", "no/topic"], 2, "a topic name has"),
        (
            &["unpin", "pinned", "--partition", "2", "--partition", "0"],
            0,
            "2 partitions of topic 'pinned': 0, 2",
        ),
        (&["unpin", "pinned", "--partition", "2"], 0, "nothing was changed"),
    ] {
        let (code, output) = balance(cluster, 2, words).await;
        assert!(code == exit_code && output.contains(expected), "{words:?}: {code}, {output}");
    }
    let rest = json!({ "topic": "pinned", "unpinned": [1, 3, 4, 5], "changed": true, "replication_factor": 1, "with_fewer_replicas": [] });
    assert_eq!(balance_json(cluster, 3, &["unpin", "pinned"]).await, rest);
}

async fn the_replication_factor_is_a_setting(cluster: &QuickstartCluster) {
    let says = async |line: &str, expected: &str| {
        let mut command = Command::new(aquifer());
        let (_, text) = output(command.args(line.split(' ')).args(["-b", &cluster.bootstrap()])).await;
        assert!(text.contains(expected), "{line}: {text}");
    };
    let unpin = async || balance(cluster, 1, &["unpin", "raised"]).await.1;
    cluster.until_copies(3).await;
    says("topic create raised --partitions 2 --config min.insync.replicas=3", "created").await;
    says("topic describe raised", "limits min.insync.replicas=3 to 1\ncopies of each record: 3 in the WAL")
        .await;
    says("config alter topic raised --set replication.factor=2 --dry-run", "changes from 1 to 2").await;

    says("partition move raised:0 --to 1,2,3 --execute", "1,2,3").await;
    says("topic alter raised -r 2 --partitions 9", "aquifer balance unpin raised").await;
    assert!(unpin().await.contains("the replication factor of 1 partition has fallen to 1"));

    says("partition move raised --to 1,2,3 --execute", "1,2,3").await;
    assert_eq!(unpin().await, "unpinned 2 partitions of topic 'raised': 0, 1\n");
    says("topic alter raised -r 3", "already has replication factor 3").await;
    says("topic alter raised -r 2 --dry-run", "changes from 3 to 2").await;
    says("partition move raised --to 2", "lowers the replication factor of 2 partitions").await;

    says("topic alter raised -r 5", "from 3 to 5; clients see only 3 replicas").await;
    assert!(unpin().await.contains("nothing was changed"));
    says("topic delete raised", "deleted").await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools"]
async fn an_operator_pauses_unpins_previews_and_resumes() {
    let mut tools = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let audit = dir.path().join("audit.log");
    let mut cluster =
        QuickstartCluster::start_with(dir.path(), 3, &[&format!("audit.log={}", audit.display())]).await;
    let bootstrap = cluster.bootstrap();
    let create = ["--create", "--topic", "pinned", "--replica-assignment", "1,1,1,1,1,1"];
    tools.run(TOPIC_COMMAND, &[&["--bootstrap-server", &bootstrap][..], &create].concat()).await.ok();

    pause_is_visible_everywhere(&cluster).await;
    pins_are_removed(&cluster).await;
    until_shown("\npinned-", async || balance(&cluster, 1, &["plan"]).await.1).await;
    let status = balance_json(&cluster, 2, &["status"]).await;
    assert_eq!(status["brokers"][0]["partitions"], 6, "nothing moves during a pause: {status}");

    assert_eq!(balance_json(&cluster, 3, &["resume"]).await, json!({ "paused": false, "changed": true }));
    let text = until_shown("Recent moves:", async || balance(&cluster, 1, &["status"]).await.1).await;
    assert!(text.contains(" pinned-") && text.contains(" count: "), "{text}");
    for event in [
        r#""action":"pause","resource":"balance""#,
        r#""action":"resume","resource":"balance""#,
        r#""action":"unpin","resource":"topic:pinned","details":"partitions [0,2]""#,
    ] {
        until_shown(event, async || std::fs::read_to_string(&audit).expect("the audit log")).await;
    }
    the_replication_factor_is_a_setting(&cluster).await;

    cluster.kill(2);
    cluster.kill(3);
    let (code, output) = balance(&cluster, 1, &["status"]).await;
    assert!(code == 3 && output.starts_with("the metadata quorum is lost"), "{code}, {output}");
    let (code, output) = balance(&cluster, 1, &["pause"]).await;
    assert!(code == 1 && output.contains("No change was made"), "{code}, {output}");
    cluster.kill(1);
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_standalone_node_has_nothing_to_balance() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    for (action, exit_code, expected) in [
        ("status", 0, "runs alone"),
        ("plan", 0, "runs alone"),
        ("pause", 1, "runs alone"),
        ("resume", 0, "not paused"),
    ] {
        let (code, text) =
            output(Command::new(aquifer()).args(["balance", action, "--config"]).arg(node.properties()))
                .await;
        assert!(code == Some(exit_code) && text.contains(expected), "{action}: {code:?}, {text}");
    }
    node.stop().await;
}
