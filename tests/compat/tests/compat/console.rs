//! The web console in a real browser, with names and records that attempt HTML injection.

use std::process::{Command, Stdio};

use aquifer_compat::{LIMIT, Node, Script, aquifer, script};
use aquifer_services::{Artifact, free_port, http};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;

/// Markup that would run a script if a page did not escape it.
const ATTACK: &str = "<img src=x onerror=\"window.attacked=1\"></td><script>window.attacked=2</script>";

/// Runs an `aquifer` command, which must succeed.
async fn command(words: &[&str], input: &str) {
    let mut command = tokio::process::Command::new(aquifer());
    command.args(words).stdin(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().expect("it starts");
    child.stdin.take().expect("it is piped").write_all(input.as_bytes()).await.expect("it listens");
    let ended = timeout(LIMIT, child.wait()).await.expect("it ends").expect("a child is waited for");
    assert!(ended.success(), "{words:?}");
}

/// Creates data for each page.
async fn fill(connect: &[&str]) {
    let run = async |words: &[&str], input: &str| command(&[words, connect].concat(), input).await;
    run(&["topic", "create", "orders", "--partitions", "3"], "").await;
    let header = format!("{ATTACK}={ATTACK}");
    let lines =
        format!("{ATTACK}\t{ATTACK}\nkey\t{{\"a\": 1}}\n").repeat(40) + "long\t" + &"é<b>".repeat(20_000);
    run(&["produce", "orders", "--key-separator", "\t", "--header", &header], &lines).await;
    run(&["group", "reset", ATTACK, "--topic", "orders", "--to-earliest", "--execute"], "").await;
}

/// Walks through all pages.
async fn walk(url: &str, login: &[&str]) -> Vec<String> {
    browse("console.js", url, login).await
}

/// Runs a browser script, and returns the kinds of page that it reports.
async fn browse(name: &str, url: &str, login: &[&str]) -> Vec<String> {
    let modules = Artifact::Browser.path();
    // Screenshots are slow, so they are taken only for a person who names a directory for them.
    let pictures = std::env::var_os("AQUIFER_SCREENSHOTS").unwrap_or_default();
    let mut node = tokio::process::Command::new("node");
    node.arg(script(name)).arg(modules).arg(url).arg(&pictures).args(login);
    let mut child = node.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let mut said = Vec::<String>::new();
    // The limit applies to each page, because the total time grows with the number of pages and with the machine's load.
    loop {
        let next = timeout(LIMIT * 2, lines.next_line()).await;
        let next = next.unwrap_or_else(|_| panic!("{name} makes no progress after {:?}", said.last()));
        let Some(line) = next.expect("it prints text") else { break };
        said.push(line);
    }
    let status = timeout(LIMIT, child.wait()).await.expect("it ends").expect("a child is waited for");
    assert!(status.success(), "{name} failed after {:?}", said.last());
    said.iter().filter_map(|line| line.strip_prefix("seen ")).map(str::to_owned).collect()
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn an_open_cluster_shows_all_pages_and_no_form_that_changes_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    fill(&["--bootstrap-server", &node.bootstrap()]).await;
    let url = format!("http://127.0.0.1:{}", node.http_port());
    let seen = walk(&url, &[]).await;
    for page in [
        "/console/",
        "/console/nodes",
        "/console/node id",
        "/console/legacy-clients",
        "/console/balance",
        "/console/topics",
        "/console/topic name",
        "/console/topic/records name",
        "/console/topic/options name",
        "/console/groups",
        "/console/group id",
        "/console/group/members id",
        "/console/group/options id",
        "/console/performance",
        "/console/topic/groups name",
        "/console/users",
        "/console/acls",
        "/console/quotas",
        "/console/transactions",
        "/console/transactions/hanging",
    ] {
        assert!(seen.iter().any(|seen| seen == page), "{page} is not linked: {seen:?}");
    }
    assert!(!seen.iter().any(|page| page.contains("new")), "nothing can be changed: {seen:?}");
    for page in ["/console/topics", "/console/topic/records/produce?name=orders"] {
        let text = http::get(node.http_port(), page).await.expect("a page").body;
        assert!(
            text.contains("console.anonymous.changes=true") && !text.contains("method=\"post\""),
            "{text}"
        );
    }
    let acls = http::get(node.http_port(), "/console/acls").await.expect("a page").body;
    assert!(acls.contains("This cluster has no authorizer"), "{acls}");
    // The node records the lag of groups even when no user views it.
    let deadline = tokio::time::Instant::now() + LIMIT;
    let group: String = ATTACK.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let page = async || {
        http::get(node.http_port(), &format!("/console/group?id={group}")).await.expect("a page").body
    };
    while !page().await.contains("Lag; records: current 81, maximum 81") {
        assert!(tokio::time::Instant::now() < deadline, "{}", page().await);
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn users_sign_in_with_their_kafka_password_and_make_permitted_changes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let certs = dir.path().join("certs");
    let made = Command::new(aquifer()).args(["certs", "--host", "127.0.0.1", "--dir"]).arg(&certs).output();
    assert!(made.expect("it runs").status.success());
    let below = |name: &str| certs.join(name).display().to_string();
    let (keystore, ca) = (below("host-127.0.0.1/keystore.pem"), below("ca.pem"));
    let mut node = Node::prepare(dir.path(), &[]);
    let secured = format!("127.0.0.1:{}", free_port());
    let audit = dir.path().join("audit.log");
    // The unauthenticated listener is for the harness's readiness check.
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SECURED://{secured}", node.port());
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SECURED:SASL_SSL"),
        ("ssl.keystore.location", &keystore),
        ("ssl.keystore.type", "PEM"),
        ("ssl.truststore.location", &ca),
        ("ssl.truststore.type", "PEM"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256"),
        ("cluster.first.users", "SCRAM-SHA-256=[name=admin,password=admin-secret]"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
        ("audit.log", audit.to_str().expect("UTF-8")),
    ]);
    node.start_again().await;
    let properties = dir.path().join("admin.properties");
    let login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"admin-secret\";";
    let text = format!(
        "bootstrap.servers={secured}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={login}\n\
         ssl.truststore.location={ca}\nssl.truststore.type=PEM\n"
    );
    std::fs::write(&properties, text).expect("written");
    fill(&["--command-config", &properties.display().to_string()]).await;
    let url = format!("http://127.0.0.1:{}", node.http_port());
    let seen = walk(&url, &["admin", "admin-secret"]).await;
    assert!(seen.iter().any(|page| page == "/console/topics/new"), "{seen:?}");
    node.stop().await;
    let audit = std::fs::read_to_string(audit).expect("it was written");
    for expected in [
        r#""event":"login","user":"User:admin","address":"127.0.0.1","listener":"console""#,
        r#""client_id":"console-127.0.0.1","action":"DeleteTopics","resource":"topic:made-here""#,
    ] {
        assert!(audit.contains(expected), "{expected} is not in\n{audit}");
    }
    assert!(!audit.contains("secret") && !node.log().contains("admin-secret"));
}

#[tokio::test]
#[ignore = "needs Chromium and librdkafka"]
async fn lists_are_sorted_and_administrators_manage_users_acls_quotas_and_transactions() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    let listeners =
        format!("PLAINTEXT://127.0.0.1:{},SASL_PLAINTEXT://127.0.0.1:{}", node.port(), free_port());
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
        ("cluster.first.users", "SCRAM-SHA-256=[name=admin,password=admin-secret]"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        // The scripts that create the data use the open listener.
        ("super.users", "User:admin;User:ANONYMOUS"),
        // Otherwise no transaction can hang.
        ("transaction.partition.verification.enable", "false"),
    ]);
    node.start_again().await;
    let bootstrap = node.bootstrap();
    let mut data = Script::start("console_data.py", &[&bootstrap, ATTACK]).await;
    data.expect("filled", LIMIT).await;
    let mut blocked = Script::start("hanging.py", &[&bootstrap, "ledger"]).await;
    blocked.expect("hanging", LIMIT).await;
    drop(blocked);
    let url = format!("http://127.0.0.1:{}", node.http_port());
    browse("console_admin.js", &url, &["admin", "admin-secret", ATTACK]).await;
    data.tell("commit").await;
    data.expect("aborted", LIMIT).await;
    node.stop().await;
}
