//! Nodes are stopped, drained and decommissioned without disrupting running clients.

use std::time::Duration;

use aquifer_compat::{LatencyControl, QuickstartCluster, Script, aquifer, java_program};
use aquifer_services::free_ports;

const LIMIT: Duration = Duration::from_secs(180);
const PARTITIONS: usize = 6;
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// librdkafka's, Java's and kcat's clients, each with producers and consumers that run continuously.
struct Clients {
    /// The first one is `moves.py`.
    scripts: Vec<Script>,
    control: LatencyControl,
}

impl Clients {
    async fn start_clients(cluster: &QuickstartCluster) -> Self {
        let java = java_program("Client.java");
        let (bootstrap, partitions) = (cluster.bootstrap(), PARTITIONS.to_string());
        let kcat = aquifer_services::kcat().display().to_string();
        let mut programs = vec![bootstrap.as_str(), &partitions, &kcat];
        programs.extend(java.iter().map(String::as_str));
        let mut scripts = vec![
            Script::start("moves.py", &[&bootstrap, "events", &partitions]).await,
            Script::start("programs.py", &programs).await,
        ];
        for script in &mut scripts {
            script.expect("going", LIMIT).await;
        }
        let control = LatencyControl::measure(&mut scripts[0]).await;
        Self { scripts, control }
    }

    async fn tell(&mut self, word: &str) {
        for script in &mut self.scripts {
            script.tell(word).await;
        }
    }

    async fn expect_from_all(&mut self, word: &str) -> Vec<String> {
        let mut answers = Vec::new();
        for script in &mut self.scripts {
            answers.push(script.expect(word, LIMIT).await);
        }
        answers
    }

    /// Waits until each client has made progress in every partition.
    async fn more(&mut self) {
        self.tell("more").await;
        self.expect_from_all("more").await;
    }

    /// Checks that no group was rebalanced, no record was delayed for long, and every record was read once.
    /// Returns the connections that were lost.
    async fn assert_undisturbed(mut self, cluster: &QuickstartCluster) -> Vec<String> {
        self.tell("rebalances").await;
        let rebalances = self.expect_from_all("rebalances").await;
        assert_eq!(rebalances, ["0", "0"], "{}", cluster.logged("rebalance"));
        self.control.assert_unnoticed(&mut self.scripts[0]).await;
        self.tell("enough").await;
        let mut said = Vec::new();
        for script in self.scripts {
            said.extend(script.finish(LIMIT).await);
        }
        said.retain(|line| line.starts_with("lost"));
        said
    }
}

/// Waits until `node` may be stopped, as an operator's tool does.
async fn until_safe(cluster: &QuickstartCluster, via: u16, node: u16) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let (code, said) = cluster.node_command(via, &["safe-to-stop", &node.to_string()]).await;
        match code {
            0 => return,
            3 => assert!(tokio::time::Instant::now() < deadline, "node {node} may never be stopped: {said}"),
            _ => panic!("safe-to-stop exits with {code}: {said}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until `aquifer cluster status` finds no problem, and returns its last report.
async fn settled_status(cluster: &QuickstartCluster) -> serde_json::Value {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let report = status(cluster).await;
        if report["well"] == true || tokio::time::Instant::now() >= deadline {
            return report;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The output of `aquifer cluster status`.
async fn status(cluster: &QuickstartCluster) -> serde_json::Value {
    let mut command = tokio::process::Command::new(aquifer());
    command.args(["cluster", "status", "--format", "json", "--bootstrap-server", &cluster.bootstrap()]);
    let output = tokio::time::timeout(LIMIT, command.kill_on_drop(true).output()).await;
    let output = output.expect("it ends").expect("it starts").stdout;
    serde_json::from_slice(&output).expect("a line of JSON")
}

#[tokio::test]
#[ignore = "needs kcat, Kafka's jars and librdkafka"]
async fn a_rolling_restart_of_every_node_is_unseen_by_clients() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start(dir.path(), 3).await;
    let mut clients = Clients::start_clients(&cluster).await;
    for node in 1..=3 {
        until_safe(&cluster, node % 3 + 1, node).await;
        let command = cluster.terminate(node).await;
        let said = cluster.node_log(node);
        assert!(said.contains("handed over all partitions to other brokers"), "{said}");
        clients.more().await;
        cluster.start_again(node, &command).await;
        clients.more().await;
    }
    clients.assert_undisturbed(&cluster).await;
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs kcat, Kafka's jars and librdkafka"]
async fn a_drained_node_leads_nothing_until_it_is_resumed_and_no_client_notices() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 3).await;
    let mut clients = Clients::start_clients(&cluster).await;

    let (code, said) = cluster.node_command(1, &["drain", "2"]).await;
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("is drained: it leads no partitions"), "{said}");
    let report = cluster.describe(3, 2).await;
    assert_eq!((report["state"].as_str(), report["leads"].as_u64()), (Some("drained"), Some(0)), "{report}");
    clients.more().await;
    let status = settled_status(&cluster).await;
    let node = &status["nodes"][1];
    assert_eq!(
        (node["leaving"].as_str(), status["well"].as_bool()),
        (Some("drained"), Some(true)),
        "{status}"
    );
    assert!(
        status["notes"][0].as_str().is_some_and(|note| note.contains("aquifer node resume 2")),
        "{status}"
    );

    until_safe(&cluster, 1, 2).await;
    // While node 2 is drained, only one other node can hold a WAL copy.
    let (code, said) = cluster.node_command(2, &["safe-to-stop", "1", "--format", "json"]).await;
    assert_eq!(code, 3, "{said}");
    let verdict: serde_json::Value = serde_json::from_str(&said).expect("a line of JSON");
    assert_eq!((verdict["node"].as_u64(), verdict["safe"].as_bool()), (Some(1), Some(false)));
    assert!(
        verdict["reasons"][0].as_str().is_some_and(|reason| reason.contains("would remain in service")),
        "{said}"
    );
    let (code, said) = cluster.node_command(2, &["safe-to-stop", "9"]).await;
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("there is no node 9"), "{said}");

    let (code, said) = cluster.node_command(3, &["resume", "2", "--format", "json"]).await;
    assert_eq!(code, 0, "{said}");
    assert!(said.contains(r#""state":"in-service""#), "{said}");
    let deadline = tokio::time::Instant::now() + LIMIT;
    while cluster.describe(1, 2).await["leads"] == 0 {
        assert!(tokio::time::Instant::now() < deadline, "it never gets its share");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    clients.more().await;
    assert_eq!(clients.assert_undisturbed(&cluster).await, [""; 0], "no node was stopped");
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs kcat, Kafka's jars and librdkafka"]
async fn a_decommissioned_controller_is_removed_and_cannot_rejoin_until_it_is_resumed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 4).await;
    let mut clients = Clients::start_clients(&cluster).await;
    let command = cluster.command(3);
    // The node handles its own decommission, so it must report completion before it exits.
    let (code, said) = cluster.node_command(3, &["decommission", "3", "--timeout", "120"]).await;
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("can be switched off"), "{said}");
    clients.more().await;
    let said = cluster.until_ended(3).await;
    assert!(said.contains("this node has been decommissioned"), "{said}");
    assert!(!said.contains("remain in the WAL until"), "{said}");
    let report = cluster.describe(4, 3).await;
    assert_eq!((report["state"].as_str(), report["voter"].as_bool()), (Some("decommissioned"), Some(false)));

    let (code, said) = ended(tokio::process::Command::from(command).kill_on_drop(true)).await;
    assert!(code == Some(1) && said.contains("aquifer node resume 3"), "{said}");
    // The command can be retried after a lost response.
    for _ in 0..2 {
        let (code, said) = cluster.node_command(1, &["resume", "3"]).await;
        assert!(code == 0 && said.contains("it may join"), "{said}");
    }
    let (code, said) = cluster.node_command(1, &["status", "4"]).await;
    assert!(code == 0 && said.contains("node 4: in service, alive, leads"), "{said}");
    clients.assert_undisturbed(&cluster).await;
    cluster.stop().await;
}

/// Runs a command until it exits, and returns its exit code and output.
async fn ended(command: &mut tokio::process::Command) -> (Option<i32>, String) {
    let output = tokio::time::timeout(LIMIT, command.output()).await;
    let output = output.expect("it ends by itself").expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned())
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_dedicated_controller_exits_when_decommissioned_and_rejoins_when_resumed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 3).await;
    let [port, http] = free_ports();
    let mut command = cluster.command(1);
    let metadata = dir.path().join("fourth").display().to_string();
    for (option, value) in [
        ("node.id", "4"),
        ("process.roles", "controller"),
        ("listeners", &format!("CONTROLLER://127.0.0.1:{port}")),
        ("http.listen", &format!("127.0.0.1:{http}")),
        ("metadata.dir", &metadata),
    ] {
        command.args(["--set", &format!("{option}={value}")]);
    }
    let mut fourth = tokio::process::Command::from(command);
    fourth.kill_on_drop(true);
    for resumed in [false, true] {
        let decommissioned = async {
            // The command fails while the node is unknown.
            while cluster.node_command(1, &["safe-to-stop", "4"]).await.0 == 1
                || cluster.describe(1, 4).await["voter"] != true
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let (code, said) = cluster.node_command(1, &["decommission", "4", "--timeout", "120"]).await;
            assert_eq!(code, 0, "{said}");
        };
        let ((code, said), ()) = tokio::join!(ended(&mut fourth), decommissioned);
        assert_eq!(code, Some(0), "resumed: {resumed}: {said}");
        assert!(said.contains("this node has been decommissioned"), "{said}");

        let (code, said) = ended(&mut fourth).await;
        assert!(code == Some(1) && said.contains("aquifer node resume 4"), "{said}");
        let (code, said) = cluster.node_command(1, &["resume", "4"]).await;
        assert_eq!(code, 0, "{said}");
    }
    cluster.stop().await;
}
