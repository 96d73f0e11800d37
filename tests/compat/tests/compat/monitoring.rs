//! The Prometheus alerts in `deploy/bare-metal/monitoring` fire, and its Grafana panels have data.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, QuickstartCluster, aquifer, run_script};
use aquifer_services::{Artifact, Process, free_port, http};
use serde_json::Value;

fn monitoring(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/bare-metal/monitoring").join(file)
}

#[test]
#[ignore = "needs Prometheus"]
fn each_alert_fires_when_it_should_and_only_then() {
    let promtool = Artifact::Promtool.path();
    let tested = Command::new(promtool).args(["test", "rules"]).arg(monitoring("alerts.test.yml")).output();
    let tested = tested.expect("promtool starts");
    assert!(tested.status.success(), "{}", String::from_utf8_lossy(&tested.stderr));
}

/// The queries of all panels, by the panel's title, for the node that the test watches.
fn queries() -> Vec<(String, String)> {
    let text = std::fs::read_to_string(monitoring("dashboard.json")).expect("the dashboard is there");
    let dashboard: Value = serde_json::from_str(&text).expect("the dashboard is JSON");
    let text_of = |value: &Value| value.as_str().expect("a text").to_owned();
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let query = text_of(&target["expr"]);
            let query =
                query.replace("$job", "aquifer").replace("$node", ".*").replace("$__rate_interval", "30s");
            queries.push((text_of(&panel["title"]), query));
        }
    }
    queries
}

/// How many series Prometheus answers with.
async fn series(prometheus: u16, query: &str) -> usize {
    let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let Ok(http::Response { body, .. }) =
        http::get(prometheus, &format!("/api/v1/query?query={encoded}")).await
    else {
        return 0;
    };
    let answer: Value = serde_json::from_str(&body).expect("Prometheus answers in JSON");
    assert_eq!(answer["status"], "success", "{query}: {answer}");
    answer["data"]["result"].as_array().map_or(0, Vec::len)
}

/// Commits the start of a topic for the group `readers`.
fn commit_to_beginning(bootstrap: &str, topic: &str) {
    let mut reset = Command::new(aquifer());
    reset.args(["group", "reset", "readers", "--topic", topic, "--to-earliest", "--execute"]);
    let said = reset.args(["--bootstrap-server", bootstrap]).output().expect("it runs");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
}

/// Existing dashboards for Kafka's exporters find the metrics that they query.
#[tokio::test]
#[ignore = "needs librdkafka"]
async fn metrics_have_the_names_of_exporters_for_kafka() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let names = [("metrics.exporter.names", "kafka_exporter,jmx_exporter")];
    let mut node = Node::start(dir.path(), &names).await;
    let write = ["write", &node.bootstrap(), "orders", "300", "1000"];
    run_script("fill.py", &write, "written", LIMIT).await;
    commit_to_beginning(&node.bootstrap(), "orders");
    let expected = [
        "aquifer_topic_written_records_total{topic=\"orders\"} 300",
        "aquifer_group_lag_records{group=\"readers\",topic=\"orders\"} 300",
        "kafka_brokers 1",
        "kafka_topic_partitions{topic=\"orders\"} 1",
        "kafka_topic_partition_current_offset{partition=\"0\",topic=\"orders\"} 300",
        "kafka_topic_partition_under_replicated_partition{partition=\"0\",topic=\"orders\"} 0",
        "kafka_consumergroup_lag{consumergroup=\"readers\",partition=\"0\",topic=\"orders\"} 300",
        "kafka_consumergroup_lag_sum{consumergroup=\"readers\",topic=\"orders\"} 300",
        "kafka_server_brokertopicmetrics_messagesin_total{topic=\"orders\"} 300",
        "kafka_controller_kafkacontroller_activecontrollercount 1",
        "kafka_controller_kafkacontroller_offlinepartitionscount 0",
    ];
    // The node polls groups every few seconds.
    let mut page = String::new();
    let all_there = tokio::time::timeout(LIMIT, async {
        loop {
            page = http::get(node.http_port(), "/metrics").await.expect("it answers").body;
            if expected.iter().all(|line| page.lines().any(|told| told == *line)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    let in_time = all_there.await.is_ok();
    let missing: Vec<_> = expected.iter().filter(|line| !page.lines().any(|told| told == **line)).collect();
    assert!(in_time, "missing {missing:#?} in\n{page}");
    node.stop().await;
}

/// A group's coordinator queries the leaders of all partitions that the group reads.
#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn lag_counts_partitions_of_all_nodes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 3).await;
    let bootstrap = cluster.bootstrap();
    let run = |words: &[&str], input: &str| {
        let file = dir.path().join("input");
        std::fs::write(&file, input).expect("written");
        let mut command = Command::new(aquifer());
        command.args(words).args(["--bootstrap-server", &bootstrap]);
        let said = command.stdin(File::open(&file).expect("it is there")).output().expect("it runs");
        assert!(said.status.success(), "{words:?}: {}", String::from_utf8_lossy(&said.stderr));
    };
    run(&["topic", "create", "spread", "--partitions", "6"], "");
    let lines: String = (0..600).map(|number| format!("{number},x\n")).collect();
    run(&["produce", "spread", "--key-separator", ","], &lines);
    commit_to_beginning(&bootstrap, "spread");
    let expected = "aquifer_group_lag_records{group=\"readers\",topic=\"spread\"} 600";
    let told = tokio::time::timeout(LIMIT, async {
        loop {
            for node in 1..=3 {
                let page = http::get(cluster.http_port(node), "/metrics").await.expect("it answers").body;
                if page.lines().any(|line| line == expected) {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    assert!(told.await.is_ok(), "nobody tells '{expected}'");
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "needs Prometheus and librdkafka"]
async fn each_panel_shows_something_of_a_running_node() {
    let program = Artifact::Prometheus.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    // A TLS listener, so that a certificate's expiry is exported.
    let certs = dir.path().join("certs");
    let made = Command::new(aquifer()).args(["certs", "--host", "127.0.0.1", "--dir"]).arg(&certs).output();
    assert!(made.expect("it runs").status.success());
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SSL://127.0.0.1:{}", node.port(), free_port());
    node.configure(&[
        ("store.offload.interval.ms", "200"),
        ("listeners", &listeners),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &certs.join("host-127.0.0.1/keystore.pem").display().to_string()),
    ]);
    node.start_again().await;
    let config = dir.path().join("prometheus.yml");
    let scrape = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs:\n  - job_name: aquifer\n    static_configs:\n      - targets: ['127.0.0.1:{}']\n",
        node.http_port()
    );
    std::fs::write(&config, scrape).expect("the configuration is written");
    let port = free_port();
    let mut command = Command::new(program);
    command.arg(format!("--config.file={}", config.display()));
    command.arg(format!("--storage.tsdb.path={}", dir.path().join("series").display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    let mut prometheus = Process::start("prometheus", &command, &dir.path().join("prometheus.log"))
        .expect("Prometheus starts");

    let queries = queries();
    assert!(queries.len() > 20, "{queries:?}");
    let mut empty = Vec::new();
    let all_show = tokio::time::timeout(LIMIT, async {
        // Write records between scrapes, so that the rates are not zero.
        for round in 0.. {
            let topic = format!("watched-{round}");
            run_script("fill.py", &["write", &node.bootstrap(), &topic, "200", "2000"], "written", LIMIT)
                .await;
            run_script("fill.py", &["read", &node.bootstrap(), &topic, "0"], "read", LIMIT).await;
            commit_to_beginning(&node.bootstrap(), &topic);
            empty.clear();
            for (panel, query) in &queries {
                if series(port, query).await == 0 {
                    empty.push(format!("{panel}: {query}"));
                }
            }
            if empty.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    let in_time = all_show.await.is_ok();
    prometheus.kill();
    node.stop().await;
    assert!(in_time, "panels without data:\n{}", empty.join("\n"));
}
