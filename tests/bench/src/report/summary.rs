//! The figures that the manual compares with Kafka's.

use std::fmt::Write;

use super::SATURATED_PERCENT;
use crate::broker::System::{
    self, Aquifer, AquiferMirrorHdfs, AquiferMirrorHdfsNoCache, AquiferMirrorMinio,
    AquiferMirrorMinioNoCache, Kafka, KafkaRf3, KafkaRf3Tls,
};
use crate::figures::Metric::{
    self, BrokerCores, BrokerCpu, Busy, Commits, LatencyP50, LatencyP99, StoreCpu, Throughput, TotalCpu,
};
use crate::outcome::Outcome;

/// Aquifer, Aquifer on HDFS, and Kafka.
type Columns = (System, Option<System>, System);

const CLUSTERS: Columns = (AquiferMirrorMinio, Some(AquiferMirrorHdfs), KafkaRf3);
const ENCRYPTED: Columns = (AquiferMirrorMinio, Some(AquiferMirrorHdfs), KafkaRf3Tls);
const UNCACHED: Columns = (AquiferMirrorMinioNoCache, Some(AquiferMirrorHdfsNoCache), KafkaRf3);
const NODES: Columns = (Aquifer, None, Kafka);

/// The label, the scenario, the figure and the systems of each row.
const ROWS: &[(&str, &str, Metric, Columns)] = &[
    ("Bulk writes: CPU-s/GB of the brokers", "cluster-produce-36", BrokerCpu, CLUSTERS),
    ("The same: CPU-s/GB of the store", "cluster-produce-36", StoreCpu, CLUSTERS),
    ("The same: CPU-s/GB in all", "cluster-produce-36", TotalCpu, CLUSTERS),
    ("The same: MB/s", "cluster-produce-36", Throughput, CLUSTERS),
    ("Bulk writes with TLS: CPU-s/GB of the brokers", "cluster-tls-produce-36", BrokerCpu, ENCRYPTED),
    ("The same: CPU-s/GB in all", "cluster-tls-produce-36", TotalCpu, ENCRYPTED),
    ("The same: MB/s", "cluster-tls-produce-36", Throughput, ENCRYPTED),
    ("Replay from the disk cache: CPU-s/GB", "cluster-replay-12", TotalCpu, CLUSTERS),
    ("The same: MB/s", "cluster-replay-12", Throughput, CLUSTERS),
    ("The same with an empty page cache: MB/s", "cluster-replay-12-cold", Throughput, CLUSTERS),
    ("The same with small batches: MB/s", "cluster-replay-300", Throughput, CLUSTERS),
    ("Replay from the disk cache with TLS: CPU-s/GB", "cluster-tls-replay-12", TotalCpu, ENCRYPTED),
    ("The same: MB/s", "cluster-tls-replay-12", Throughput, ENCRYPTED),
    ("Replay from the store: CPU-s/GB of the brokers", "cluster-replay-12", BrokerCpu, UNCACHED),
    ("The same: CPU-s/GB of the store", "cluster-replay-12", StoreCpu, UNCACHED),
    ("The same: MB/s", "cluster-replay-12", Throughput, UNCACHED),
    ("Java clients, 500 records/s: broker cores", "cluster-java-500", BrokerCores, CLUSTERS),
    ("The same: p99, ms", "cluster-java-500", LatencyP99, CLUSTERS),
    ("Java clients, 10 000 records/s: broker cores", "cluster-java-10000", BrokerCores, CLUSTERS),
    ("The same: p50, ms", "cluster-java-10000", LatencyP50, CLUSTERS),
    ("The same: p99, ms", "cluster-java-10000", LatencyP99, CLUSTERS),
    ("Transactions of one producer: commits/s", "cluster-commits", Commits, CLUSTERS),
    ("One node, idempotent bulk writes: CPU-s/GB", "produce-idempotent", TotalCpu, NODES),
    ("The same: MB/s", "produce-idempotent", Throughput, NODES),
    ("One node, 1 000 records/s: p50, ms", "latency-1000", LatencyP50, NODES),
    ("The same: p99, ms", "latency-1000", LatencyP99, NODES),
    ("The same beside four replays: p50, ms", "replay-4", LatencyP50, NODES),
    ("The same beside four replays: p99, ms", "replay-4", LatencyP99, NODES),
    ("The same after a burst: p99, ms", "latency-after-burst", LatencyP99, NODES),
];

/// The medians of one row. They come from one run, because figures of different runs cannot be compared.
pub(super) struct Comparison {
    pub(super) label: &'static str,
    pub(super) metric: Metric,
    pub(super) aquifer: Median,
    on_hdfs: Option<Median>,
    /// `None` for a figure of the store, which Kafka does not have.
    pub(super) kafka: Option<Median>,
}

#[derive(Clone, Copy)]
pub(super) struct Median {
    pub(super) value: f64,
    /// The lowest and the highest value among the repeats.
    range: Option<(f64, f64)>,
    is_saturated: bool,
}

impl Median {
    fn of(run: &Outcome, scenario: &str, system: System, metric: Metric) -> Option<Self> {
        let figures = run.medians(scenario, system)?;
        Some(Self {
            value: figures.get(metric)?,
            range: run.range(scenario, system, metric),
            is_saturated: figures.get(Busy) >= Some(SATURATED_PERCENT),
        })
    }
}

impl Comparison {
    fn cell(&self, median: Median) -> String {
        let show = |value| self.metric.show(value);
        let range = median.range.map(|(lowest, highest)| format!(" ({}–{})", show(lowest), show(highest)));
        let star = if median.is_saturated { "\\*" } else { "" };
        format!("{}{star}{}", show(median.value), range.unwrap_or_default())
    }

    /// Aquifer's medians divided by Kafka's.
    fn ratios(&self) -> String {
        let Some(kafka) = self.kafka else { return String::new() };
        let ours = [Some(self.aquifer), self.on_hdfs].into_iter().flatten();
        ours.map(|median| format!("{:.2}", median.value / kafka.value)).collect::<Vec<_>>().join(", ")
    }
}

/// The rows for which a run has measured both Aquifer and Kafka.
pub(super) fn comparisons(runs: &[Outcome]) -> Vec<Comparison> {
    let rows = ROWS.iter().filter_map(|&(label, scenario, metric, (aquifer, hdfs, kafka))| {
        runs.iter().filter(|run| run.medians(scenario, kafka).is_some()).find_map(|run| {
            let median = |system| Median::of(run, scenario, system, metric);
            let (aquifer, on_hdfs, kafka) = (median(aquifer)?, hdfs.and_then(median), median(kafka));
            Some(Comparison { label, metric, aquifer, on_hdfs, kafka })
        })
    });
    rows.collect()
}

pub(super) fn table(rows: &[Comparison]) -> String {
    let mut text =
        "| Load | Aquifer | Aquifer on HDFS | Kafka | Ratios to Kafka |\n|---|--:|--:|--:|--:|\n".to_owned();
    for row in rows {
        let cells = [Some(row.aquifer), row.on_hdfs, row.kafka]
            .map(|median| median.map(|median| row.cell(median)).unwrap_or_default());
        let _ = writeln!(text, "| {} | {} | {} |", row.label, cells.join(" | "), row.ratios());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_measures_the_scenario_of_every_row() {
        for (_, scenario, ..) in ROWS {
            assert!(include_str!("../../release").contains(&format!(" {scenario} ")), "{scenario}");
        }
    }

    #[test]
    fn a_ratio_refers_to_the_kafka_of_the_same_run() {
        let run = |system, aquifer, kafka| {
            let replay = "cluster-replay-12";
            Outcome::of(&[(replay, system, Throughput, aquifer), (replay, KafkaRf3, Throughput, kafka)])
        };
        let runs = [run(AquiferMirrorMinio, 300.0, 200.0), run(AquiferMirrorMinioNoCache, 200.0, 400.0)];
        let table = table(&comparisons(&runs));
        assert!(table.contains("MB/s | 300 |  | 200 | 1.50 |"), "{table}");
        assert!(table.contains("MB/s | 200 |  | 400 | 0.50 |"), "{table}");
    }

    #[test]
    fn the_cpu_time_of_the_store_has_a_row_with_its_spread_and_no_ratio() {
        let writes = "cluster-produce-36";
        let run = Outcome::of(&[
            (writes, AquiferMirrorMinio, StoreCpu, 2.0),
            (writes, AquiferMirrorMinio, StoreCpu, 4.0),
            (writes, KafkaRf3, BrokerCpu, 9.0),
        ]);
        let table = table(&comparisons(&[run]));
        assert!(table.ends_with("of the store | 3.00 (2.00–4.00) |  |  |  |\n"), "{table}");
    }
}
