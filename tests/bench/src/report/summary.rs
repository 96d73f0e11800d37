//! The figures that the manual compares with Kafka's.

use std::fmt::Write;

use super::SATURATED_PERCENT;
use crate::broker::System::{
    self, Aquifer, AquiferMirrorHdfs, AquiferMirrorHdfsNoCache, AquiferMirrorMinio,
    AquiferMirrorMinioNoCache, Kafka, KafkaRf3, KafkaRf3Tls,
};
use crate::figures::Figures;
use crate::figures::Metric::{
    self, BrokerCores, BrokerCpu, Busy, Commits, LatencyP50, LatencyP99, StoreCpu, Throughput,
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
    ("Java clients, 500 records/s: broker cores", "cluster-java-500", BrokerCores, CLUSTERS),
    ("The same: p99, ms", "cluster-java-500", LatencyP99, CLUSTERS),
    ("Java clients, 10 000 records/s: broker cores", "cluster-java-10000", BrokerCores, CLUSTERS),
    ("The same: p50, ms", "cluster-java-10000", LatencyP50, CLUSTERS),
    ("The same: p99, ms", "cluster-java-10000", LatencyP99, CLUSTERS),
    ("Transactions of one producer: commits/s", "cluster-commits", Commits, CLUSTERS),
    ("Bulk writes: MB/s", "cluster-produce-16", Throughput, CLUSTERS),
    ("The same: CPU-s/GB", "cluster-produce-16", BrokerCpu, CLUSTERS),
    ("Bulk writes, TLS between Kafka's brokers: MB/s", "cluster-produce-16", Throughput, ENCRYPTED),
    ("Replay from the disk cache: MB/s", "cluster-replay-12", Throughput, CLUSTERS),
    ("The same with an empty page cache: MB/s", "cluster-replay-12-cold", Throughput, CLUSTERS),
    ("Replay of small batches from the disk cache: MB/s", "cluster-replay-300", Throughput, CLUSTERS),
    ("Replay from the store: MB/s", "cluster-replay-12", Throughput, UNCACHED),
    ("The same: CPU-s/GB", "cluster-replay-12", BrokerCpu, UNCACHED),
    ("One node, bulk writes: MB/s", "produce-1", Throughput, NODES),
    ("The same: CPU-s/GB", "produce-1", BrokerCpu, NODES),
    ("One node, 1 000 records/s: p50, ms", "latency-1000", LatencyP50, NODES),
    ("The same: p99, ms", "latency-1000", LatencyP99, NODES),
    ("The same after a burst: p99, ms", "latency-after-burst", LatencyP99, NODES),
];

/// The medians of one row. They come from one run, because figures of different runs cannot be compared.
pub(super) struct Comparison {
    pub(super) label: &'static str,
    pub(super) metric: Metric,
    pub(super) aquifer: Median,
    on_hdfs: Option<Median>,
    pub(super) kafka: Median,
}

#[derive(Clone, Copy)]
pub(super) struct Median {
    pub(super) value: f64,
    is_saturated: bool,
}

impl Median {
    /// CPU time per byte includes that of the store, which Kafka does not need.
    fn of(figures: &Figures, metric: Metric) -> Option<Self> {
        let store = figures.get(StoreCpu).filter(|_| metric == BrokerCpu).unwrap_or(0.0);
        let is_saturated = figures.get(Busy) >= Some(SATURATED_PERCENT);
        Some(Self { value: figures.get(metric)? + store, is_saturated })
    }
}

impl Comparison {
    /// Above 1 if `median` is better than Kafka's.
    pub(super) fn ratio(&self, median: Median) -> f64 {
        let ratio = median.value / self.kafka.value;
        if self.metric.more_is_better() { ratio } else { ratio.recip() }
    }

    fn cell(&self, median: Median) -> String {
        let bold = if self.ratio(median) < 1.0 { "**" } else { "" };
        let star = if median.is_saturated { "\\*" } else { "" };
        format!("{bold}{}{bold}{star}", self.metric.show(median.value))
    }
}

/// The rows for which a run has measured both Aquifer and Kafka.
pub(super) fn comparisons(runs: &[Outcome]) -> Vec<Comparison> {
    let rows = ROWS.iter().filter_map(|&(label, scenario, metric, (aquifer, hdfs, kafka))| {
        runs.iter().find_map(|run| {
            let median = |system| Median::of(&run.medians(scenario, system)?, metric);
            let (aquifer, kafka) = (median(aquifer)?, median(kafka)?);
            Some(Comparison { label, metric, aquifer, on_hdfs: hdfs.and_then(median), kafka })
        })
    });
    rows.collect()
}

pub(super) fn table(rows: &[Comparison]) -> String {
    let mut text = "| Load | Aquifer | Aquifer on HDFS | Kafka |\n|---|--:|--:|--:|\n".to_owned();
    for row in rows {
        let cells = [Some(row.aquifer), row.on_hdfs, Some(row.kafka)]
            .map(|median| median.map(|median| row.cell(median)).unwrap_or_default());
        let _ = writeln!(text, "| {} | {} |", row.label, cells.join(" | "));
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
    fn a_loss_against_the_kafka_of_the_same_run_is_bold() {
        let run = |system, aquifer, kafka| {
            let replay = "cluster-replay-12";
            Outcome::of(&[(replay, system, Throughput, aquifer), (replay, KafkaRf3, Throughput, kafka)])
        };
        let runs = [run(AquiferMirrorMinio, 300.0, 200.0), run(AquiferMirrorMinioNoCache, 250.0, 400.0)];
        let table = table(&comparisons(&runs));
        assert!(table.contains("disk cache: MB/s | 300 |  | 200 |"), "{table}");
        assert!(table.contains("store: MB/s | **250** |  | 400 |"), "{table}");
    }
}
