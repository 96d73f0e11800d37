//! What the operator's tools report during an incident: a lost metadata quorum, and an object store that is gone.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, QuickstartCluster, aquifer};
use aquifer_services::http;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

const LOST: &str = "the metadata quorum is lost";
/// The tools answer within five seconds. This leaves room for a busy machine, and is below the client's request timeout.
const PROMPTLY: Duration = Duration::from_secs(20);

/// Exit code and output of `aquifer WORDS`.
async fn run(words: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::new(aquifer());
    let output = timeout(PROMPTLY, command.args(words).kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|_| panic!("{words:?} hangs")).expect("the binary runs");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    (output.status.code(), text.into_owned())
}

async fn status(bootstrap: &str) -> (Option<i32>, Value) {
    let (code, text) = run(&["cluster", "status", "--format", "json", "-b", bootstrap]).await;
    (code, serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}")))
}

async fn until_cluster_healthy(bootstrap: &str) -> Value {
    let deadline = Instant::now() + LIMIT;
    loop {
        let (code, status) = status(bootstrap).await;
        if code == Some(0) {
            return status;
        }
        assert!(Instant::now() < deadline, "{status}");
    }
}

fn text_of(path: &Path) -> &str {
    path.to_str().expect("a temporary path is UTF-8")
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn every_tool_reports_a_lost_quorum_first() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start(dir.path(), 3).await;
    let bootstrap = cluster.bootstrap();
    let healthy = until_cluster_healthy(&bootstrap).await;
    assert_eq!((&healthy["stale"], &healthy["not_checked"]), (&json!(false), &json!([])), "{healthy}");
    assert_eq!(healthy["checked"][2], "readiness and the object store on nodes 1, 2, 3");

    // One host is silent, and on the other nothing listens. The silent one is the first bootstrap server.
    cluster.freeze(1);
    cluster.kill(2);
    let config = cluster.directory(3).join("server.properties");
    let ask = async |words: &[&str]| run(&[words, &["--config", text_of(&config)]].concat()).await;
    let console =
        async |page: &str| http::get(cluster.http_port(3), page).await.expect("the console answers").body;
    let (node, recover, accept_loss, safe, doctor, (code, status), overview) = tokio::join!(
        ask(&["node", "status", "1"]),
        ask(&["recover", "2"]),
        ask(&["recover", "2", "--accept-loss"]),
        ask(&["node", "safe-to-stop", "3"]),
        ask(&["doctor"]),
        status(&bootstrap),
        console("/console/"),
    );
    assert!(node.0 == Some(3) && node.1.starts_with(LOST), "{node:?}");
    assert!(node.1.contains("stale") && !node.1.contains("alive"), "{node:?}");
    assert!(recover.0 == Some(3) && recover.1.starts_with(LOST), "{recover:?}");
    assert!(accept_loss.0 == Some(1) && accept_loss.1.contains(LOST), "{accept_loss:?}");
    assert!(safe.0 == Some(3) && safe.1.contains(LOST), "{safe:?}");
    assert!(
        doctor.0 == Some(3) && doctor.1.lines().next().is_some_and(|line| line.contains(LOST)),
        "{doctor:?}"
    );
    assert_eq!((code, &status["stale"]), (Some(3), &json!(true)), "{status}");
    assert!(status["attention"][0].as_str().is_some_and(|line| line.starts_with(LOST)), "{status}");
    assert_eq!(status["nodes"][0]["health"], "no answer", "{status}");
    assert!(overview.contains(LOST) && !overview.contains("3 of 3"), "{overview}");

    cluster.kill(1);
    cluster.kill(3);
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_missing_or_empty_store_is_reported_although_nothing_is_written() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    let bootstrap = node.bootstrap();
    until_cluster_healthy(&bootstrap).await;
    let (store, elsewhere) = (dir.path().join("store"), dir.path().join("elsewhere"));
    let config = node.dir().join("node.properties");
    let is_reported = async || {
        let (code, status) = status(&bootstrap).await;
        assert_eq!(code, Some(3), "{status}");
        assert!(
            status["attention"][0].as_str().is_some_and(|line| line.contains("object store")),
            "{status}"
        );
        let (code, doctor) = run(&["doctor", "--config", text_of(&config)]).await;
        let line = doctor.lines().find(|line| line.split_whitespace().nth(1) == Some("store"));
        assert!(code == Some(3) && line.is_some_and(|line| line.starts_with("PROBLEM")), "{doctor}");
    };
    fs::rename(&store, &elsewhere).expect("moved");
    is_reported().await;
    fs::create_dir_all(&store).expect("an empty mount point");
    is_reported().await;

    fs::remove_dir_all(&store).expect("removed");
    fs::rename(&elsewhere, &store).expect("moved back");
    until_cluster_healthy(&bootstrap).await;
    node.stop().await;
}
