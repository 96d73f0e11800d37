//! The console's charts, and its diagnosis of groups whose real consumers are throttled, stuck or rebalancing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_compat::{LIMIT, QuickstartCluster, Script, aquifer, released, script};
use aquifer_services::{Artifact, http};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A throttled client can save up only one second of its quota, and groups form without delay.
/// The session outlasts the pauses that the browser causes on a small machine.
const OPTIONS: [&str; 3] =
    ["broker.session.timeout.ms=9000", "quota.window.num=1", "group.initial.rebalance.delay.ms=0"];
const TOPIC_CHARTS: &str = "topic/charts?name=orders";

async fn run(cluster: &QuickstartCluster, command: &mut Command) {
    let output =
        timeout(LIMIT * 2, command.kill_on_drop(true).output()).await.expect("it ends").expect("it starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}\n{}", cluster.logged("ERROR"));
}

async fn cli(cluster: &QuickstartCluster, words: &str) {
    run(
        cluster,
        Command::new(aquifer()).args(words.split(' ')).args(["--bootstrap-server", &cluster.bootstrap()]),
    )
    .await;
}

/// Waits until a page of node 1 contains all these texts, and returns the page.
async fn until_shown(cluster: &QuickstartCluster, page: &str, texts: &[&str]) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        let html = http::get(cluster.http_port(1), &format!("/console/{page}")).await.expect("a page").body;
        if texts.iter().all(|text| html.contains(text)) {
            return html;
        }
        assert!(Instant::now() < deadline, "{page} lacks one of {texts:?}: {html}");
        sleep(POLL_INTERVAL).await;
    }
}

fn diagnosis(group: &str) -> String {
    format!("group/diagnosis?id={group}")
}

/// The screenshots are kept if `AQUIFER_PICTURES` names a directory.
async fn check_in_browser(cluster: &QuickstartCluster, modules: &Path, dir: &Path) {
    let pictures = std::env::var_os("AQUIFER_PICTURES").map_or(dir.to_owned(), PathBuf::from);
    let mut node = Command::new("node");
    node.arg(script("console_diagnosis.js")).arg(modules);
    node.arg(format!("http://127.0.0.1:{}", cluster.http_port(1))).arg(pictures);
    run(
        cluster,
        node.args(["throttled", "stuck", "flapping-consumer"].map(diagnosis))
            .args([TOPIC_CHARTS, "performance"]),
    )
    .await;
}

async fn assert_diagnoses(cluster: &QuickstartCluster) {
    let throttled =
        ["1. A quota throttles the consumers", "client id reports", "consumer_byte_rate of 4 KiB/s"];
    until_shown(cluster, &diagnosis("throttled"), &throttled).await;
    let stuck =
        ["1. Partitions are stuck", "behind in partition orders-0.", "Assigned to: billing at 127.0.0.1"];
    until_shown(cluster, &diagnosis("stuck"), &stuck).await;
    let frequent = "The group rebalances frequently";
    until_shown(cluster, &diagnosis("flapping-classic"), &[frequent, "members left the group"]).await;
    until_shown(cluster, &diagnosis("flapping-consumer"), &[frequent, "a member joined", "a member left"])
        .await;
    let healthy =
        until_shown(cluster, &diagnosis("healthy"), &["less than 30 s behind", "No broker has throttled"])
            .await;
    assert!(!healthy.contains("Findings") && !healthy.contains("Not measured"), "{healthy}");
}

#[tokio::test]
#[ignore = "needs Chromium and librdkafka"]
async fn the_console_explains_why_each_group_is_behind() {
    let modules = Artifact::Browser.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start_with(dir.path(), 3, &OPTIONS).await;
    cli(&cluster, "topic create orders --partitions 6").await;
    cli(&cluster, "quota alter --client-id reports --set consumer_byte_rate=4096").await;
    let mut clients = Script::start("lagging_groups.py", &[&cluster.bootstrap(), "orders", "6"]).await;
    clients.expect("going", LIMIT).await;

    assert_diagnoses(&cluster).await;
    let charts = until_shown(&cluster, TOPIC_CHARTS, &["broker 1: current", "broker 3: current"]).await;
    // The producer sends at most 12 records per second.
    let records =
        charts.split("records: current ").nth(1).and_then(|rest| rest.split('/').next()?.parse().ok());
    assert!(records.is_some_and(|rate: f64| rate > 0.0 && rate < 24.0), "{charts}");
    check_in_browser(&cluster, &modules, dir.path()).await;

    cluster.kill(3);
    for page in [TOPIC_CHARTS, "performance"] {
        until_shown(&cluster, page, &["Broker 3 is missing", "class=\"incomplete\""]).await;
    }
    until_shown(&cluster, &diagnosis("healthy"), &["Throttling and reads from the object store on broker 3"])
        .await;
    clients.tell("stop").await;
    clients.finish(LIMIT).await;
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs a released aquifer binary"]
async fn brokers_of_the_previous_release_are_charted_or_reported_as_missing() {
    let released = released("e404473");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start_from(&released, dir.path(), 3, &[]).await;
    cli(&cluster, "topic create orders --partitions 3").await;
    let previous = cluster.terminate(1).await;
    let mut upgraded = std::process::Command::new(aquifer());
    upgraded.args(previous.get_args());
    cluster.start_again(1, &upgraded).await;

    until_shown(&cluster, TOPIC_CHARTS, &["Broker 2 is missing: the broker runs an earlier release"]).await;
    let charts = until_shown(&cluster, "performance", &["broker 2: current", "broker 3: current"]).await;
    assert!(!charts.contains("is missing"), "{charts}");
    cluster.stop().await;
}
