//! `aquifer perf`

use super::cli::Cli;

pub(crate) async fn throughput(cli: &Cli) {
    cli.create("load", "--partitions 3").await;
    let produced = cli.json("perf produce load --records 5000 --record-size 1KiB --in-flight 4").await;
    assert!(produced["records"] == 5000 && produced["bytes"] == 5000 * 1024, "{produced}");
    assert!(produced["latency_ms"]["p50"].as_f64() > Some(0.0), "{produced}");
    let offsets = cli.json("topic offsets load").await;
    assert!((0..3).all(|partition| offsets[partition]["latest"].as_i64() > Some(0)), "{offsets}");
    let consumed = cli.json("perf consume load --from-beginning").await;
    assert!(consumed["records"] == 5000 && consumed["bytes"] == produced["bytes"], "{consumed}");

    let paced =
        cli.json("perf produce load --rate 100kB --record-size 100 --duration 1s --in-flight 4").await;
    assert!(paced["records"] == 1000 && paced["seconds"].as_f64() > Some(0.99), "{paced}");

    let before = cli.json("topic offsets load").await;
    let tail = async {
        while cli.json("topic offsets load").await == before {}
        cli.json("perf consume load --duration 2s").await
    };
    let tailed = tokio::select! {
        tailed = tail => tailed,
        report = cli.json("perf produce load --rate 100 --duration 1h --in-flight 2") => panic!("{report}"),
    };
    assert!(tailed["records"].as_u64() > Some(0) && tailed["latency_ms"]["p99"].is_number(), "{tailed}");
    cli.fails("perf produce load --records 1 --record-size 2MiB --in-flight 1", "MESSAGE_TOO_LARGE").await;
}
