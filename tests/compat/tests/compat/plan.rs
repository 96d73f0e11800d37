//! `aquifer plan`: its predictions agree with the metrics of a running cluster, and `--from` measures Aquifer and Kafka.

use std::collections::BTreeMap;
use std::process::Output;
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, QuickstartCluster, Target, aquifer};
use aquifer_harness::until;
use aquifer_services::http;
use serde_json::Value;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

const PARTITIONS: &str = "60";
const VALUE_BYTES: usize = 20_000;
/// Smaller objects than by default, so that a minute has dozens of merges.
const SCALED: [&str; 5] = [
    "store.offload.bytes=1MiB",
    "store.merge.min.uploads=8",
    "store.merge.object.bytes=32MiB",
    "store.merge.interval.ms=200",
    // Longer than the interval between restore points, as by default.
    "store.delete.delay.ms=35000",
];
/// The first objects have been deleted after this time.
const WARM_UP: Duration = Duration::from_secs(55);
/// Brokers delete objects every 10 s, so the measurement covers whole intervals.
const WINDOW: Duration = Duration::from_secs(40);

async fn run(words: &str) -> Output {
    let output = Command::new(aquifer()).args(words.split(' ')).kill_on_drop(true).output();
    timeout(LIMIT, output).await.expect("the command ends").expect("the binary runs")
}

async fn json(words: &str) -> Value {
    let output = run(&format!("{words} --format json")).await;
    assert!(output.status.success(), "{words}: {output:?}");
    serde_json::from_slice(&output.stdout).expect("the output is JSON")
}

fn at(json: &Value, pointer: &str) -> f64 {
    json.pointer(pointer).and_then(Value::as_f64).unwrap_or_else(|| panic!("no {pointer} in {json}"))
}

/// Writes records to all partitions of a topic, until it is dropped.
async fn produce(bootstrap: String, topic: &str, records_per_second: usize) {
    let pace = format!("--record-size {VALUE_BYTES} --rate {records_per_second} --duration 1h");
    let mut producer = Command::new(aquifer());
    producer.args(["perf", "produce", topic, "-b", &bootstrap]).args(pace.split(' '));
    panic!("the producer has ended: {:?}", producer.kill_on_drop(true).output().await);
}

/// The sum of each series over all nodes.
async fn metrics(cluster: &QuickstartCluster) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for node in 1..=3 {
        let text = http::get(cluster.http_port(node), "/metrics").await.expect("the node responds").body;
        for (series, value) in text.lines().filter_map(|line| line.rsplit_once(' ')) {
            *sums.entry(series.to_owned()).or_default() += value.parse::<f64>().unwrap_or_default();
        }
    }
    sums
}

/// Prints all figures, and fails unless each prediction is within 15 % of its measurement.
#[expect(clippy::print_stdout, reason = "the manual quotes these figures")]
fn assert_close(figures: &[(&str, f64, f64)]) {
    let lines = figures.iter().map(|(name, planned, measured)| {
        format!("{name}: planned {planned:.2}, measured {measured:.2}, ratio {:.3}\n", planned / measured)
    });
    let lines: String = lines.collect();
    let is_close = figures.iter().all(|(_, planned, measured)| (planned / measured - 1.0).abs() <= 0.15);
    println!("{lines}");
    assert!(is_close, "{lines}");
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn bytes_requests_and_objects_are_within_15_percent_of_a_real_run() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = QuickstartCluster::start_with(dir.path(), 3, &SCALED).await;
    json(&format!("topic create load --partitions {PARTITIONS} -b {}", cluster.bootstrap())).await;
    let mut clients = JoinSet::new();
    clients.spawn(produce(cluster.bootstrap(), "load", 300));
    let began = Instant::now();
    sleep(WARM_UP).await;

    let (before, first) = (metrics(&cluster).await, Instant::now());
    let (mut objects, mut ticks) = (Vec::new(), interval(Duration::from_secs(1)));
    ticks.tick().await;
    for _ in 0..WINDOW.as_secs() {
        ticks.tick().await;
        objects.push(metrics(&cluster).await["aquifer_metadata_objects"] / 3.0);
    }
    let (after, window) = (metrics(&cluster).await, first.elapsed());
    let age = began.elapsed() - window / 2;
    clients.shutdown().await;
    cluster.stop().await;

    let rate = |series: &str| (after[series] - before[series]) / window.as_secs_f64();
    let of_store = |metric: &str, operations: &[&str]| -> f64 {
        operations.iter().map(|it| rate(&format!("aquifer_store_{metric}_total{{operation=\"{it}\"}}"))).sum()
    };
    let written = rate("aquifer_server_produced_bytes_total");
    // The store is on the file system of the WAL, so the brokers have no disk cache.
    let plan = json(&format!(
        "plan --write-rate {written:.0}B/s --retention 7d --partitions {PARTITIONS} --brokers 3 --age {}s --set cache.disk.bytes=0 --set {}",
        age.as_secs(),
        SCALED.join(" --set ")
    ))
    .await;
    // A multipart upload has one request at its start and one at its end.
    let created = of_store("attempts", &["put"]) + of_store("attempts", &["upload"]) / 2.0;
    let planned = |name: &str| at(&plan, &format!("/plan/flow/{name}"));
    assert_close(&[
        (
            "bytes written",
            planned("store_written_bytes_per_second"),
            of_store("bytes", &["put", "upload_part"]),
        ),
        ("bytes read", planned("store_read_bytes_per_second"), of_store("bytes", &["get"])),
        (
            "writes",
            planned("requests_per_second/write"),
            of_store("attempts", &["put", "upload_part", "upload"]),
        ),
        ("reads", planned("requests_per_second/read"), of_store("attempts", &["get", "head", "list"])),
        ("deletions", planned("requests_per_second/delete"), of_store("attempts", &["delete"])),
        ("new objects", planned("new_objects_per_second"), created),
        ("objects", planned("objects"), objects.iter().sum::<f64>() / objects.len() as f64),
    ]);
}

async fn measures(target: Target) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(target, dir.path(), &[]).await;
    let bootstrap = node.bootstrap();
    json(&format!("topic create day --partitions 4 --config retention.ms=86400000 -b {bootstrap}")).await;
    json(&format!("topic create week --partitions 2 --config retention.ms=604800000 -b {bootstrap}")).await;
    // Kafka acknowledges a new topic before its broker knows it.
    let deadline = Instant::now() + LIMIT;
    while !run(&format!("topic offsets week -b {bootstrap}")).await.status.success() {
        assert!(Instant::now() < deadline, "the topic does not appear");
    }
    let idle = run(&format!("plan --from {bootstrap} --sample 100ms")).await;
    assert!(String::from_utf8_lossy(&idle.stderr).contains("nothing was written"), "{idle:?}");

    let mut clients = JoinSet::new();
    clients.spawn(produce(bootstrap.clone(), "day", 30));
    clients.spawn(produce(bootstrap.clone(), "week", 10));
    let consume = format!("consume day --group billing --from-beginning --until-end -b {bootstrap}");
    for topic in ["day", "week"] {
        let has_records = async || {
            let offsets = json(&format!("topic offsets {topic} -b {bootstrap}")).await;
            offsets.as_array()?.iter().all(|partition| at(partition, "/latest") > 0.0).then_some(())
        };
        until("every partition has records", has_records).await;
    }
    assert!(run(&consume).await.status.success());
    let measure = format!("plan --from {bootstrap} --sample 15s");
    let (plan, consumed) = tokio::join!(json(&measure), async {
        sleep(Duration::from_secs(5)).await;
        run(&consume).await
    });
    assert!(consumed.status.success(), "{consumed:?}");
    clients.shutdown().await;
    node.stop().await;

    assert_eq!(plan["site"]["load"]["partitions"], 6);
    let load = |name: &str| at(&plan, &format!("/site/load/{name}"));
    assert_close(&[
        ("write rate", load("write_bytes_per_second"), 40.0 * VALUE_BYTES as f64),
        ("retention in days", load("retention_seconds") / 86_400.0, 0.75 * 1.0 + 0.25 * 7.0),
        ("readers", load("readers"), 0.75),
    ]);
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_load_of_a_running_cluster_is_measured() {
    measures(Target::chosen()).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka"]
async fn the_load_of_a_running_kafka_is_measured() {
    measures(Target::Kafka).await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_examples_of_the_manual_are_what_the_command_prints() {
    let manual = include_str!("../../../../docs/start/sizing.md");
    let examples: Vec<_> = manual.split("```console\n$ aquifer ").skip(1).collect();
    assert_eq!(examples.len(), 3);
    for example in examples {
        let example = example.split("```").next().expect("a block ends").replace(" \\\n    ", " ");
        let (words, shown) = example.split_once('\n').expect("a command and its output");
        let printed = String::from_utf8(run(words).await.stdout).expect("the output is text");
        for part in shown.split("…\n") {
            assert!(printed.contains(part), "aquifer {words}\nprints\n{printed}\nwhich lacks\n{part}");
        }
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_load_that_does_not_fit_and_a_flag_without_effect_are_reported() {
    let load = "plan --write-rate 2GB/s --retention 1d --partitions 500";
    for (flags, code, text) in [
        ("--brokers 3", 3, "Exceeded: WAL drive endurance"),
        ("--peak 1", 0, "This plan therefore sets cache.disk.bytes=0"),
        ("--set cache.disk.bytes=100GiB", 0, "To disable the cache, set cache.disk.bytes=0"),
        ("--set cache.disk.bytes=-1", 1, "expected a positive value"),
        ("--price-host 5000", 2, "--price-store-tb"),
        ("--sample 10s", 1, "--sample requires"),
        ("--set wal.size=4GiB", 1, "depends only on"),
        ("--network 10G", 2, "25Gbit/s"),
    ] {
        let output = run(&format!("{load} {flags}")).await;
        let printed = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && printed.contains(text), "{flags}: {output:?}");
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_plan_assumes_the_defaults_of_the_configuration_reference() {
    let reference = include_str!("../../../../docs/reference/configuration.md");
    let load = "plan --write-rate 1MB/s --retention 1d --partitions 1";
    let scaled = SCALED.map(|option| option.split_once('=').expect("an assignment").0);
    let defaults = scaled.iter().chain(&["store.offload.interval.ms", "store.merge.age.ms"]).map(|name| {
        let row = reference.lines().find(|row| row.starts_with(&format!("| `{name}` |"))).expect(name);
        format!(" --set {name}={}", row.split('`').nth(3).expect("a default"))
    });
    assert_eq!(json(&format!("{load}{}", defaults.collect::<String>())).await, json(load).await);
}
