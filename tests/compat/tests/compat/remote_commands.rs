//! Node commands and support bundles over the Kafka protocol: permissions, the audit log, and nodes that are down.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, Target, aquifer};
use aquifer_harness::follow_quickstart;
use aquifer_services::evidence::Follower;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

/// The exit code, and standard output followed by standard error.
struct Output(i32, String);

impl Output {
    #[track_caller]
    fn ok(self) -> String {
        assert_eq!(self.0, 0, "{}", self.1);
        self.1
    }

    #[track_caller]
    fn fails_with(self, text: &str) {
        assert!(self.0 == 1 && self.1.contains(text), "expected '{text}', but got {}: {}", self.0, self.1);
    }
}

/// Runs a command in `dir`, where it finds no node. Its standard input is one line.
async fn run(dir: &Path, line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = tokio::process::Command::new(aquifer());
    command.current_dir(dir).args(line.split(' ')).envs(variables.iter().copied());
    fs::write(dir.join("input"), "record\n").expect("written");
    let input = fs::File::open(dir.join("input")).expect("readable");
    let output = timeout(LIMIT, command.stdin(input).kill_on_drop(true).output()).await;
    let output = output.expect("the command ends").expect("the command starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Output(output.status.code().expect("it was not killed"), text)
}

async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_true().await {
        assert!(Instant::now() < deadline, "timed out: {what}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// `aquifer quickstart --secure --nodes 3`, with a client configuration `USER.properties` for each user.
struct SecuredCluster {
    dir: PathBuf,
    process: Child,
    _evidence: Vec<Follower>,
}

impl Drop for SecuredCluster {
    fn drop(&mut self) {
        signal("-TERM", u64::from(self.process.id()));
        let _ = self.process.wait();
    }
}

fn signal(name: &str, pid: u64) {
    // The process may have exited.
    let _ = Command::new("kill").args([name, &pid.to_string()]).status();
}

impl SecuredCluster {
    async fn start(dir: &Path) -> Self {
        let mut command = Command::new(aquifer());
        command
            .current_dir(dir)
            .args("quickstart --secure --nodes 3 --listen 127.0.0.1:0 --dir c".split(' '));
        let audit = format!("audit.log={}", dir.join("audit.log").display());
        for option in [&audit, "wal.size=64MiB", "wal.mirror.size=64MiB", "offsets.topic.num.partitions=3"] {
            command.args(["--set", option]);
        }
        // Only the nodes know this secret, which the test also uses as a topic's name.
        command.env("AQUIFER_CONFIG_DELEGATION_TOKEN_SECRET_KEY", "token-SECRET");
        let process = command.stdout(Stdio::null()).spawn().expect("the binary runs");
        let mut cluster =
            Self { dir: dir.to_owned(), process, _evidence: follow_quickstart(&dir.join("c"), 3) };
        let settings = dir.join("c/security/client.properties");
        until("the cluster is ready", async || {
            assert_eq!(cluster.process.try_wait().expect("a status"), None, "the quickstart has exited");
            settings.exists()
        })
        .await;
        let settings = fs::read_to_string(settings).expect("readable");
        fs::write(dir.join("admin.properties"), &settings).expect("written");
        for user in ["guest", "viewer", "operator"] {
            let own = settings.replace("username=\"admin\"", &format!("username=\"{user}\""));
            fs::write(dir.join(format!("{user}.properties")), own).expect("written");
        }
        cluster.grant().await;
        cluster
    }

    fn password(&self) -> String {
        fs::read_to_string(self.dir.join("c/security/password")).expect("readable")
    }

    async fn grant(&self) {
        let users =
            ["guest", "viewer", "operator"].map(|name| json!({"name": name, "password": self.password()}));
        let access = json!({"users": users, "acls": [
            {"principal": "User:viewer", "operations": ["Describe"], "cluster": true},
            {"principal": "User:viewer", "operations": ["Describe"], "topic": "public"},
            {"principal": "User:operator", "operations": ["Alter"], "cluster": true},
            {"principal": "User:operator", "operations": ["Delete"], "topic": "public"},
            {"principal": "User:operator", "operations": ["Describe"], "topic": "private"},
        ]});
        fs::write(self.dir.join("access.json"), access.to_string()).expect("written");
        run(&self.dir, "access apply access.json --config c/node-1/server.properties", &[]).await.ok();
        until("the ACLs apply", async || self.run("operator", "balance status").await.0 == 0).await;
    }

    async fn run(&self, user: &str, line: &str) -> Output {
        run(&self.dir, &format!("{line} --command-config {user}.properties"), &[]).await
    }

    /// Waits for an audit event that has all of these fields.
    async fn audited(&self, fields: Value) {
        let has_fields = |line: &str| {
            let event: Value = serde_json::from_str(line).unwrap_or_default();
            fields.as_object().expect("an object").iter().all(|(name, value)| event[name] == *value)
        };
        let log = || fs::read_to_string(self.dir.join("audit.log")).unwrap_or_default();
        until(&format!("the audit log has {fields}"), async || log().lines().any(has_fields)).await;
    }

    fn pid(&self, node: usize) -> u64 {
        let state = fs::read(self.dir.join("c/quickstart.json")).expect("readable");
        let state: Value = serde_json::from_slice(&state).expect("JSON");
        state["nodes"][node - 1]["pid"].as_u64().expect("a process id")
    }
}

/// The text of the archive's files that match a pattern; empty if there are none.
fn unpacked(archive: &Path, pattern: &str) -> String {
    let mut tar = Command::new("tar");
    let output = tar.arg("-xzOf").arg(archive).args(["--wildcards", pattern]).output().expect("tar runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn cluster_permissions_apply(cluster: &SecuredCluster) {
    cluster
        .run("guest", "node status 1")
        .await
        .fails_with("User:guest does not have the Describe permission");
    assert!(cluster.run("viewer", "node status 2").await.ok().starts_with("node 2: in service, alive"));
    assert!(cluster.run("viewer", "recover 2").await.ok().contains("no takeover of node 2 is blocked"));
    assert!(cluster.run("viewer", "store status --format json").await.ok().contains("\"current\":\"file://"));
    for line in
        ["node drain 2", "recover 2 --accept-loss", "balance pause", "store verify", "store detach", "bundle"]
    {
        cluster.run("viewer", line).await.fails_with("User:viewer does not have the Alter permission");
    }
    cluster
        .audited(json!({"event": "access", "user": "User:viewer", "action": "Alter", "resource": "cluster"}))
        .await;

    assert!(cluster.run("operator", "node drain 2").await.ok().contains("node 2 is drained"));
    let drained =
        json!({"user": "User:operator", "listener": "SASL_SSL", "action": "drain", "resource": "node:2"});
    cluster.audited(drained).await;
    assert_eq!(cluster.run("operator", "node resume 2").await.ok(), "node 2: in service\n");
    cluster.run("operator", "store verify").await.ok();
    let from_environment = [("AQUIFER_COMMAND_CONFIG", "operator.properties")];
    run(&cluster.dir, "balance pause", &from_environment).await.ok();
    assert!(
        cluster.run("viewer", "balance status --format json").await.ok().contains("\"state\":\"paused\"")
    );
    cluster.run("operator", "node status 1 --socket s").await.fails_with("cannot be combined");
}

async fn topic_permissions_apply(cluster: &SecuredCluster) {
    for line in ["topic create public", "topic create private", "topic delete public", "topic delete private"]
    {
        cluster.run("admin", line).await.ok();
    }
    let listed = cluster.run("viewer", "topic deleted").await.ok();
    assert!(listed.contains("public") && !listed.contains("private"), "{listed}");
    cluster.run("viewer", "topic undelete public").await.fails_with("the Alter permission on the cluster");
    cluster
        .run("operator", "topic purge private --yes")
        .await
        .fails_with("Delete permission on topic 'private'");
    assert!(cluster.run("operator", "topic undelete public").await.ok().contains("undeleted topic 'public'"));
    cluster.run("admin", "topic purge private --yes").await.ok();
    cluster
        .audited(
            json!({"user": "User:admin", "action": "purge", "resource": "topic:private", "outcome": "done"}),
        )
        .await;
}

async fn bundles_cover_all_nodes(cluster: &SecuredCluster) {
    cluster.run("admin", "topic create token-SECRET").await.ok();
    cluster.run("admin", "produce public").await.ok();
    cluster.run("admin", "consume public --group readers --from-beginning --until-end").await.ok();
    let remote = cluster.run("operator", "bundle --output remote.tgz").await.ok();
    assert!(remote.contains("Nodes in the bundle: 1, 2, 3\n") && !remote.contains("Could not"), "{remote}");
    cluster.audited(json!({"user": "User:operator", "action": "bundle", "resource": "node:3"})).await;
    let local = "bundle --config c/node-2/server.properties --output";
    run(&cluster.dir, &format!("{local} local.tgz"), &[]).await.ok();
    for archive in ["remote.tgz", "local.tgz"].map(|name| cluster.dir.join(name)) {
        let has = |file: &str, text: &str| {
            assert!(unpacked(&archive, &format!("*/{file}")).contains(text), "{file} lacks '{text}'");
        };
        for node in 1..=3 {
            has(&format!("nodes/{node}/configuration.txt"), &format!("node.id={node} "));
            has(&format!("nodes/{node}/configuration.txt"), "cluster.first.users=(hidden)");
            has(&format!("nodes/{node}/log.txt"), &format!("serving node={node}"));
            has(&format!("nodes/{node}/metrics.txt"), "aquifer_wal_unoffloaded_bytes");
            has(&format!("nodes/{node}/status.json"), "\"live\": true");
        }
        has("cluster/status.json", "\"quorum_lost\": null");
        has("cluster/topics.jsonl", "\"topic\":\"public\"");
        has("cluster/topics.jsonl", "\"topic\":\"(hidden)\"");
        has("groups.jsonl", "\"group\":\"readers\"");
        let gathered = unpacked(&archive, "*/nodes/*") + &unpacked(&archive, "*/cluster/*");
        assert!(!gathered.contains("token-SECRET") && !unpacked(&archive, "*").contains(&cluster.password()));
    }
    assert!(unpacked(&cluster.dir.join("local.tgz"), "*/log/node.txt").contains("serving node=2"));
    run(&cluster.dir, &format!("{local} own.tgz --node-only"), &[]).await.ok();
    let own = cluster.dir.join("own.tgz");
    assert!(
        unpacked(&own, "*/nodes/*").is_empty() && unpacked(&own, "*/node/metrics.txt").contains("aquifer_")
    );
}

async fn a_stopped_node_is_reported(cluster: &SecuredCluster) {
    // The first bootstrap server, so that the command must also find another broker.
    signal("-KILL", cluster.pid(1));
    let is_fenced = async || cluster.run("viewer", "node status 1").await.1.contains("not alive");
    until("node 1 is fenced", is_fenced).await;
    let summary = cluster.run("operator", "bundle --output partial.tgz --format json").await.ok();
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    assert_eq!(summary["nodes"], json!([2, 3]), "{summary}");
    assert!(unpacked(&cluster.dir.join("partial.tgz"), "*/missing.txt").starts_with("node 1: "));
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn acls_decide_who_runs_node_commands_and_collects_bundles() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = SecuredCluster::start(dir.path()).await;
    cluster_permissions_apply(&cluster).await;
    topic_permissions_apply(&cluster).await;
    bundles_cover_all_nodes(&cluster).await;
    a_stopped_node_is_reported(&cluster).await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn anonymous_clients_make_changes_only_if_the_option_allows_it() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    for (settings, query, change) in [
        (&[][..], None, Some("has no authorizer")),
        (&[authorizer, ("super.users", "User:ANONYMOUS")], None, Some("has not authenticated")),
        (&[("admin.remote.access", "none")], Some("access=none"), Some("access=none")),
        (&[("admin.remote.access", "all")], None, None),
    ] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut node = Node::start(&dir.path().join("node"), settings).await;
        for (line, refusal) in [("node status 1", query), ("store verify", change), ("bundle", change)] {
            let output = run(dir.path(), &format!("{line} -b {}", node.bootstrap()), &[]).await;
            match refusal {
                Some(reason) => output.fails_with(reason),
                None => drop(output.ok()),
            }
        }
        node.stop().await;
    }
}

#[tokio::test]
#[ignore = "needs Apache Kafka"]
async fn apache_kafka_is_recognised() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut kafka = Node::start_as(Target::Kafka, &dir.path().join("kafka"), &[]).await;
    let output = run(dir.path(), &format!("node drain 1 -b {}", kafka.bootstrap()), &[]).await;
    output.fails_with("it is Apache Kafka, or an older release");
    kafka.kill();
}
