//! Runs each benchmark of scale at a tiny size.

use std::fs;
use std::process::Command;

use serde_json::Value;

/// Runs `aquifer-bench scale`, and returns the table with this title.
fn scale(title: &str, arguments: &str) -> Value {
    let directory = tempfile::tempdir().expect("a directory");
    let json = directory.path().join("results.json");
    let mut command = Command::new(crate::program());
    command.env("AQUIFER_BIN", aquifer_harness::aquifer());
    command.arg("scale").args(arguments.split_whitespace());
    let output = command.arg("--json").arg(&json).arg("--dir").arg(directory.path()).output();
    let output = output.expect("the benchmark starts");
    assert!(output.status.success(), "the benchmark failed:\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(format!("| {title} |").as_bytes()), "the benchmark prints a table");
    let text = fs::read_to_string(json).expect("the results were saved");
    serde_json::from_str::<Value>(&text).expect("the results are JSON")[title].take()
}

fn figure(column: &Value, label: &str) -> f64 {
    column[label].as_f64().unwrap_or_else(|| panic!("'{label}' is missing from {column}"))
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn nodes_start_from_a_history_and_join_it() {
    let table = scale("History", "history --terabytes 1 --brokers 2 --partitions 10");
    let column = &table["1 TB"];
    assert!((0.98..1.02).contains(&figure(column, "TB in the metadata")), "{column}");
    assert!(figure(column, "manifests") >= 20.0, "{column}");
    for node in ["restarted controller", "joining broker", "new controller"] {
        for label in ["seconds until ready", "resident MiB", "peak MiB"] {
            assert!(figure(column, &format!("{node}: {label}")) > 0.0, "{column}");
        }
    }
}

/// The benchmark itself fails unless all nodes, and a controller that was killed, have the metadata that its model expects.
#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn the_quorum_carries_the_whole_life_of_ranges() {
    let table = scale("Roles", "cluster --brokers 4 --partitions 500 --rate 1000 --terabytes 4 --secs 4");
    assert!(figure(&table["broker"], "resident MiB") > 0.0, "{table}");
    let controllers = table.as_object().expect("columns").iter().filter(|(role, _)| *role != "broker");
    assert!(controllers.map(|(_, column)| figure(column, "feed MB/s")).sum::<f64>() > 0.0, "{table}");
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn merging_keeps_up_and_sealed_records_take_few_round_trips() {
    let table =
        scale("Merging", "merging --runs steady,pause --steady-secs 50 --pause-secs 40 --seal-from 2");
    let (steady, pause) = (&table["steady"], &table["pause"]);
    assert!(figure(steady, "accepted MB/s") > 99.0, "{steady}");
    assert!((2.0..=2.2).contains(&figure(steady, "bytes written per byte")), "{steady}");
    assert!(figure(steady, "objects per TB") <= 8_000.0, "{steady}");
    for label in ["round trips to a sealed offset", "round trips of a lookup by time"] {
        assert!((1.0..=3.0).contains(&figure(steady, label)), "{steady}");
    }
    assert!(figure(steady, "MB/s of one consumer") > 0.0, "{steady}");
    assert!(figure(pause, "seconds to catch up") < 40.0, "{pause}");
}

/// The benchmark itself fails unless exactly one of the two brokers merges.
#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn latency_is_measured_with_and_without_merging() {
    let options = "--set store.offload.interval.ms=100 --set store.merge.min.uploads=2 \
                   --set store.merge.interval.ms=100 --set wal.size=64MiB";
    let table =
        scale("Latency", &format!("latency --secs 1.5 --repeats 1 --partitions 8 --rate 500 {options}"));
    assert!(figure(&table["ratio"], "p99 ms") > 0.0, "{table}");
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn the_planner_balances_a_skew_a_scale_out_and_a_drain() {
    let table = scale("Planner", "planner --brokers 10 --partitions 1000");
    assert!(figure(&table["rest"], "moves") < 1.0, "{table}");
    assert!(figure(&table["skew"], "peak ratio before") > 2.0, "{table}");
    for column in [&table["skew"], &table["scale-out"], &table["drain"]] {
        assert!((1.0..300.0).contains(&figure(column, "moves")), "{column}");
        assert!(figure(column, "peak ratio after") <= 1.15, "{column}");
        assert!(figure(column, "decide: longest ms") > 0.0, "{column}");
    }
}
