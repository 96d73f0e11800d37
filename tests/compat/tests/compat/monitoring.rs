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

/// Starts Prometheus on `port` with a configuration.
fn start_prometheus(dir: &Path, port: u16, config: &str) -> Process {
    let file = dir.join("prometheus.yml");
    std::fs::write(&file, config).expect("the configuration is written");
    let mut command = Command::new(Artifact::Prometheus.path());
    command.arg(format!("--config.file={}", file.display()));
    command.arg(format!("--storage.tsdb.path={}", dir.join("series").display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    Process::start("prometheus", &command, &dir.join("prometheus.log")).expect("Prometheus starts")
}

/// The series that Prometheus answers with. Empty while it starts.
async fn series(prometheus: u16, query: &str) -> Vec<Value> {
    let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let Ok(http::Response { body, status: 200 | 400 | 422, .. }) =
        http::get(prometheus, &format!("/api/v1/query?query={encoded}")).await
    else {
        return Vec::new();
    };
    let answer: Value = serde_json::from_str(&body).expect("Prometheus answers in JSON");
    assert_eq!(answer["status"], "success", "{query}: {answer}");
    answer["data"]["result"].as_array().cloned().unwrap_or_default()
}

async fn until_found(prometheus: u16, query: &str) {
    let found = tokio::time::timeout(LIMIT, async {
        while series(prometheus, query).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    assert!(found.await.is_ok(), "no result for {query}");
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
    let broker_info = format!("kafka_broker_info{{address=\"{}\",id=\"1\"}} 1", node.bootstrap());
    let expected = [
        "aquifer_topic_written_records_total{topic=\"orders\"} 300",
        "aquifer_group_lag_records{group=\"readers\",topic=\"orders\"} 300",
        "kafka_brokers 1",
        &broker_info,
        "kafka_server_kafkaserver_brokerstate 3",
        "kafka_server_raftmetrics_current_leader 1",
        "kafka_cluster_partition_atminisr{partition=\"0\",topic=\"orders\"} 1",
        "kafka_log_log_logendoffset{partition=\"0\",topic=\"orders\"} 300",
        "kafka_server_socket_server_metrics_connection_count{listener=\"PLAINTEXT\"} 0",
        "kafka_coordinator_group_groupmetadatamanager_numgroupsempty 1",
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
    // With its timestamp, the lag outlasts a change of the coordinator in Prometheus.
    let page = http::get(node.http_port(), "/metrics/kafka_exporter").await.expect("it answers").body;
    let lag = "kafka_consumergroup_lag_sum{consumergroup=\"readers\",topic=\"orders\"} 300 ";
    let timestamp = page.lines().find_map(|line| line.strip_prefix(lag));
    assert!(timestamp.is_some_and(|it| it.parse::<u64>().is_ok()), "{page}");
    assert!(page.lines().any(|line| line == broker_info), "{page}");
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
    let scrape = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs:\n  - job_name: aquifer\n    static_configs:\n      - targets: ['127.0.0.1:{}']\n",
        node.http_port()
    );
    let port = free_port();
    let mut prometheus = start_prometheus(dir.path(), port, &scrape);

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
                if series(port, query).await.is_empty() {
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

/// The manual's job for the names of kafka_exporter, with the addresses of this cluster.
fn kafka_exporter_job(cluster: &QuickstartCluster) -> String {
    let manual =
        std::fs::read_to_string(monitoring("../../../docs/operate/monitoring.md")).expect("the manual");
    let job = manual.split("```").find(|block| block.contains("- job_name: kafka\n")).expect("the job");
    (1..=3).fold(job.trim_start_matches("yaml").to_owned(), |job, node| {
        job.replace(&format!("192.0.2.1{node}:9644"), &format!("127.0.0.1:{}", cluster.http_port(node)))
    })
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn series_of_the_manuals_job_survive_moves_of_partitions() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start(dir.path(), 3).await;
    let job = kafka_exporter_job(&cluster);
    assert!(!job.contains("192.0.2."), "{job}");
    let (port, config) = (free_port(), format!("global: {{scrape_interval: 500ms}}\nscrape_configs:{job}"));
    let mut prometheus = start_prometheus(dir.path(), port, &config);
    let run = |line: &str| {
        let mut command = Command::new(aquifer());
        let done = command.args(line.split(' ')).args(["--bootstrap-server", &cluster.bootstrap()]).output();
        let done = done.expect("it runs");
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    };
    run("topic create moved --partitions 3");
    let all = r#"kafka_topic_partition_current_offset{topic="moved"}"#;
    until_found(port, &format!("count({all}) == 3")).await;

    for node in 1..=3 {
        run(&format!("partition move moved --to {node} --execute"));
        until_found(port, &format!(r#"count(kafka_topic_partition_leader{{topic="moved"}} == {node}) == 3"#))
            .await;
    }
    let counts = series(port, &format!("(count({all}) or vector(0))[1m:20ms]")).await;
    let counts: Vec<_> = counts[0]["values"].as_array().expect("samples").iter().map(|it| &it[1]).collect();
    let mut since_complete: Vec<_> = counts.into_iter().skip_while(|count| *count != "3").collect();
    since_complete.dedup();
    prometheus.kill();
    cluster.stop().await;
    assert_eq!(since_complete, ["3"], "the number of series over time");
}
