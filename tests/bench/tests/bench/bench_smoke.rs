//! A smoke test that the benchmark measures, counts and reports. The figures of these short runs are
//! meaningless.

use std::fs;
use std::path::Path;
use std::process::Command;

use aquifer_bench::{Figures, Metric, Outcome, System};

const PRODUCED: [Metric; 8] = [
    Metric::Throughput,
    Metric::Records,
    Metric::LatencyP50,
    Metric::LatencyP99,
    Metric::LatencyP999,
    Metric::ClientCpu,
    Metric::PeakMemory,
    Metric::Counted,
];
const FETCHED: [Metric; 4] = [Metric::Throughput, Metric::Records, Metric::PeakMemory, Metric::Counted];

/// Runs the program as a user does, and gives its results and its page.
fn bench(directory: &Path, arguments: &[&str]) -> (Outcome, String) {
    let (json, page) = (directory.join("results.json"), directory.join("page.md"));
    let output = Command::new(crate::program())
        .env("AQUIFER_BIN", aquifer_harness::aquifer())
        .arg("run")
        .args(arguments)
        .arg("--json")
        .arg(&json)
        .arg("--report")
        .arg(&page)
        .arg("--dir")
        .arg(directory)
        .output()
        .expect("the benchmark starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the benchmark failed:\n{errors}");
    let text = fs::read_to_string(&json).expect("it kept its results");
    let outcome: Outcome = serde_json::from_str(&text).expect("they can be read again");
    assert!(outcome.failures.is_empty(), "{:?}", outcome.failures);
    (outcome, fs::read_to_string(&page).expect("it wrote the page"))
}

fn medians(outcome: &Outcome, scenario: &str) -> Figures {
    medians_of(System::Aquifer, outcome, scenario)
}

fn medians_of(system: System, outcome: &Outcome, scenario: &str) -> Figures {
    outcome.medians(scenario, system).unwrap_or_else(|| panic!("{scenario} was not measured"))
}

fn figure(figures: &Figures, metric: Metric) -> f64 {
    figures.get(metric).unwrap_or_else(|| panic!("{metric:?} is missing"))
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn a_quick_run_measures_every_column() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenarios =
        ["produce-1", "produce-16", "latency-1000", "fetch-tail", "fetch-cold", "at-rest", "stop"];
    let mut arguments = vec!["--quick", "--systems", "aquifer"];
    arguments.extend(scenarios);
    let (outcome, page) = bench(directory.path(), &arguments);

    for scenario in ["produce-1", "produce-16", "latency-1000"] {
        let figures = medians(&outcome, scenario);
        for metric in PRODUCED {
            assert!(figure(&figures, metric) > 0.0, "{scenario}: {metric:?} is zero");
        }
        let quantiles = [Metric::LatencyP50, Metric::LatencyP99, Metric::LatencyP999];
        assert!(quantiles.map(|metric| figure(&figures, metric)).is_sorted(), "{scenario}: {figures:?}");
    }
    for scenario in ["fetch-tail", "fetch-cold"] {
        let figures = medians(&outcome, scenario);
        for metric in FETCHED {
            assert!(figure(&figures, metric) > 0.0, "{scenario}: {metric:?} is zero");
        }
        assert!(figure(&figures, Metric::BrokerCpu) >= 0.0);
    }
    assert!(figure(&medians(&outcome, "at-rest"), Metric::Memory) > 1.0);
    assert!(figure(&medians(&outcome, "stop"), Metric::Took) > 0.0);

    for scenario in scenarios {
        assert!(
            page.contains(&format!("| {scenario} | aquifer |")),
            "{scenario} is not in the page:\n{page}"
        );
    }
    let machine = &outcome.conditions.machine;
    for shown in [&machine.processor, &machine.kernel, &outcome.conditions.date] {
        assert!(page.contains(shown.as_str()), "the page does not name {shown}");
    }
}

/// Record counts, bytes and rates must agree, which exposes errors in units.
#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn figures_agree_with_what_was_counted() {
    let directory = tempfile::tempdir().expect("a directory");
    let (outcome, _) = bench(
        directory.path(),
        &[
            "produce-100k",
            "fetch-produced",
            "--secs",
            "1",
            "--warm-up",
            "0",
            "--repeats",
            "1",
            "--systems",
            "aquifer",
        ],
    );
    let produced = medians(&outcome, "produce-100k");
    let megabytes = figure(&produced, Metric::Records) * 102_400.0 / 1e6;
    let shown = figure(&produced, Metric::Throughput);
    assert!((megabytes / shown - 1.0).abs() < 1e-6, "{megabytes} MB/s by records, {shown} MB/s shown");
    // The broker counted what was acknowledged before, in and after the second that was measured.
    assert!(figure(&produced, Metric::Counted) >= figure(&produced, Metric::Records));

    // A second's worth of 200 MB in records of 1 KiB, each read once.
    let fetched = medians(&outcome, "fetch-produced");
    assert_eq!(figure(&fetched, Metric::Counted), (200_000_000_u64.div_ceil(1024)) as f64);
}

/// A run fails unless the broker has every record that was acknowledged, and the marker of every transaction, and unless it compacts.
#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn tls_transactions_and_compaction_are_measured() {
    let directory = tempfile::tempdir().expect("a directory");
    let (outcome, _) = bench(directory.path(), &["--quick", "--systems", "aquifer", "features"]);
    for scenario in ["tls-produce", "transactions", "compaction"] {
        let figures = medians(&outcome, scenario);
        for metric in PRODUCED {
            assert!(figure(&figures, metric) > 0.0, "{scenario}: {metric:?} is zero");
        }
    }
    let fetched = medians(&outcome, "tls-fetch");
    assert_eq!(figure(&fetched, Metric::Counted), f64::from(40_000_000_u32.div_ceil(1024)));
}

/// A run fails unless the share group receives each record once, and unless each partition has one owner at a time.
#[test]
#[ignore = "needs the aquifer binary, librdkafka and Kafka"]
fn share_groups_and_consumer_groups_are_measured() {
    let directory = tempfile::tempdir().expect("a directory");
    let (outcome, _) =
        bench(directory.path(), &["--quick", "--systems", "aquifer", "share-4", "join-500-fast"]);
    let shared = medians(&outcome, "share-4");
    assert!(figure(&shared, Metric::Throughput) > 0.0);
    assert_eq!(figure(&shared, Metric::Counted), f64::from(40_000_000_u32.div_ceil(1024)));
    assert!(figure(&medians(&outcome, "join-500-fast"), Metric::Took) > 0.0);
}

#[test]
#[ignore = "needs the aquifer binary, librdkafka, Kafka and MinIO"]
fn java_clients_and_replays_are_measured_with_the_stores_cpu_time() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenarios = ["cluster-java-500", "cluster-commits", "cluster-replay-300", "cluster-replay-12-cold"];
    let arguments = [&["--quick", "--systems", "aquifer-mirror-minio"][..], &scenarios].concat();
    let (outcome, _) = bench(directory.path(), &arguments);
    let of = |scenario, metric| figure(&medians_of(System::AquiferMirrorMinio, &outcome, scenario), metric);
    assert_eq!(of("cluster-replay-12-cold", Metric::Counted), f64::from(40_000_000_u32.div_ceil(1024)));
    assert!(of("cluster-replay-12-cold", Metric::FromStore) >= 0.0);
    assert_eq!(of("cluster-java-500", Metric::Counted), 2_000.0);
    assert!(
        of("cluster-java-500", Metric::BrokerCores) > 0.0 && of("cluster-commits", Metric::Commits) > 0.0
    );
    assert!(
        of("cluster-replay-300", Metric::StoreCpu) >= 0.0 && of("cluster-replay-300", Metric::Busy) > 0.0
    );
}

#[test]
#[ignore = "needs the aquifer binary, librdkafka and MinIO"]
fn bulk_writes_with_tls_count_their_uploads_and_are_compared_with_a_baseline() {
    let (directory, binary) = (tempfile::tempdir().expect("a directory"), aquifer_harness::aquifer());
    let mut arguments = vec!["--quick", "--systems", "aquifer-mirror-minio", "cluster-tls-produce-36"];
    arguments.extend(["--baseline", binary.to_str().expect("a path in UTF-8")]);
    arguments.extend(["--set", "wal.size=512MiB", "--set", "wal.mirror.size=512MiB"]);
    let (outcome, page) = bench(directory.path(), &arguments);
    let figures = medians_of(System::AquiferMirrorMinio, &outcome, "cluster-tls-produce-36");
    assert!(figure(&figures, Metric::Uploaded) > 0.5, "{figures:?}");
    assert!(figure(&figures, Metric::TotalCpu) > figure(&figures, Metric::BrokerCpu), "{figures:?}");
    assert!(page.contains("Ratio to the baseline"), "{page}");
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn a_cluster_is_measured_and_interrupted() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenarios = ["cluster-produce-16", "kill-leader", "move-1", "kill-controller"];
    let mut arguments = vec!["--quick", "--systems", "aquifer-mirror"];
    arguments.extend(scenarios);
    let (outcome, page) = bench(directory.path(), &arguments);

    let of = |scenario, metric| figure(&medians_of(System::AquiferMirror, &outcome, scenario), metric);
    for metric in PRODUCED {
        assert!(of("cluster-produce-16", metric) > 0.0, "{metric:?} is zero");
    }
    assert!(of("cluster-produce-16", Metric::DriveWrites) >= 0.0);
    for (scenario, metrics) in [
        ("kill-leader", &[Metric::GapP50, Metric::GapP99, Metric::OthersGapP99][..]),
        ("move-1", &[Metric::GapP50, Metric::MovedP50]),
        ("kill-controller", &[Metric::GapP50]),
    ] {
        for metric in metrics.iter().chain(&[Metric::Counted]) {
            assert!(of(scenario, *metric) > 0.0, "{scenario}: {metric:?} is zero");
        }
    }
    // The megabyte that it was filled with, and what was written to it meanwhile.
    assert!(of("move-1", Metric::Counted) > 1_024.0);
    for scenario in scenarios {
        assert!(page.contains(&format!("| {scenario} | aquifer-mirror |")), "{scenario}:\n{page}");
    }
    assert_eq!(outcome.conditions.systems.len(), 3, "a configuration for each layout");
}

/// A run fails unless every batch has the expected offset, and unless the broker has every acknowledged record.
#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn prebuilt_batches_are_measured_with_a_separate_store() {
    let (directory, stores) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let store_dir = stores.path().to_str().expect("a path in UTF-8");
    let mut arguments =
        vec!["--quick", "--systems", "aquifer,model,aquifer-mirror", "--store-dir", store_dir];
    arguments.extend(["--store-limit", "3", "prebuilt", "replay-2gb", "latency-after-burst"]);
    let (outcome, page) = bench(directory.path(), &arguments);
    for (scenario, system) in [
        ("prebuilt-1", System::Aquifer),
        ("prebuilt-1", System::Model),
        ("prebuilt-tls-8", System::Aquifer),
        ("cluster-prebuilt-16", System::AquiferMirror),
    ] {
        let figures = medians_of(system, &outcome, scenario);
        assert!(figure(&figures, Metric::ThroughputPerCore) > 0.0, "{scenario} on {system}");
        assert!(
            figure(&figures, Metric::Counted) * 1024.0 <= 1.01e9,
            "{scenario} on {system} exceeds its limit"
        );
    }
    assert!(figure(&medians(&outcome, "replay-2gb"), Metric::Throughput) > 0.0);
    assert!(figure(&medians(&outcome, "latency-after-burst"), Metric::LatencyP99) > 0.0);

    assert!(outcome.conditions.systems[0].1.contains("store.url=file://STORE_DIR/aquifer-"));
    assert!(page.contains("--store-dir DIR") && !page.contains(store_dir), "{page}");
    assert_eq!(fs::read_dir(stores.path()).expect("the directory remains").count(), 0);
}

#[test]
#[ignore = "needs librdkafka"]
fn unknown_scenarios_and_unknown_or_unsuitable_systems_are_reported() {
    let run = |arguments: &[&str]| {
        let output = Command::new(crate::program()).arg("run").args(arguments).output();
        let output = output.expect("the benchmark starts");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(run(&["produce-2"]).contains("no scenario 'produce-2'"));
    assert!(run(&["--systems", "kafkaesque"]).contains("no system 'kafkaesque'"));
    assert!(run(&["cluster-produce-1", "--systems", "aquifer"]).contains("aquifer-mirror"));
}

#[test]
#[ignore = "needs the aquifer binary and librdkafka"]
fn the_model_acknowledges_what_it_counts() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenarios = ["produce-16", "produce-idempotent", "latency-1000", "fetch-tail"];
    let mut arguments = vec!["--quick", "--systems", "model"];
    arguments.extend(scenarios);
    let (outcome, _) = bench(directory.path(), &arguments);
    for scenario in &scenarios[..3] {
        let figures = medians_of(System::Model, &outcome, scenario);
        assert!(figure(&figures, Metric::Records) > 0.0, "{scenario}: {figures:?}");
    }
    assert!(outcome.medians("fetch-tail", System::Model).is_none(), "it keeps no records");
}
