use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What can be measured. Declared in the order in which reports show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// Payload acknowledged or fetched, in megabytes (10^6) a second.
    Throughput,
    /// Megabytes of payload for each CPU second of the broker.
    ThroughputPerCore,
    /// Payload fetched by consumers that run beside producers, in megabytes a second.
    FetchThroughput,
    /// What a plain parallel download of the store's objects reaches, in megabytes a second.
    DownloadThroughput,
    /// Transactions committed a second.
    Commits,
    /// Records acknowledged or fetched a second.
    Records,
    /// From produce() to the delivery report: the median, in milliseconds.
    LatencyP50,
    /// Its 99th percentile.
    LatencyP99,
    /// Its 99.9th percentile.
    LatencyP999,
    /// The median latency before a disturbance.
    QuietP50,
    /// Its 99th percentile.
    QuietP99,
    /// The longest time between two acknowledgements of a partition that an event affected: the median over
    /// all rounds, in milliseconds.
    GapP50,
    /// Its 99th percentile; the longest of all, if there were fewer than a hundred rounds.
    GapP99,
    /// The median of the same gap for partitions that other brokers led.
    OthersGapP50,
    /// Its 99th percentile.
    OthersGapP99,
    /// The median time from the request of a partition move to its completion, in milliseconds.
    MovedP50,
    /// Its 99th percentile.
    MovedP99,
    /// CPU seconds of the broker for 10^9 bytes of payload, in and out.
    BrokerCpu,
    /// The cores that the brokers use for a load with a fixed rate.
    BrokerCores,
    /// CPU seconds of the object store for 10^9 bytes of payload.
    StoreCpu,
    /// CPU seconds of the brokers and the object store together for 10^9 bytes of payload.
    TotalCpu,
    /// CPU seconds of the load client for 10^9 bytes of payload.
    ClientCpu,
    /// Bytes that the brokers wrote to their drives for each byte of payload, as the kernel counts them.
    DriveWrites,
    /// Bytes that uploads and merges sent to the object store for each byte of payload.
    Uploaded,
    /// How often the brokers replaced, dropped or added a mirror of their WALs.
    MirrorChanges,
    /// Megabytes that the brokers wrote to their disk caches.
    CacheWritten,
    /// Megabytes that merges wrote.
    Merged,
    /// Megabytes that the brokers downloaded from the object store.
    Downloaded,
    /// The brokers' downloads, in percent of the fetched payload.
    FromStore,
    /// The share of the machine's CPU time that was used, in percent.
    Busy,
    /// The most memory the broker had resident while it was measured, in megabytes (10^6). In a cluster, the largest node counts.
    PeakMemory,
    /// Memory the broker has resident, in megabytes.
    Memory,
    /// Memory for each partition, in kilobytes (10^3).
    PartitionMemory,
    /// How long the measured step took, in seconds.
    Took,
    /// CPU seconds of the broker during that step.
    BrokerCpuSeconds,
    /// From exec to the first answer after a graceful stop, in seconds.
    Restart,
    /// CPU of an idle broker, in percent of a core.
    IdleCpu,
    /// Records that were acknowledged (or read) and then counted again on the broker.
    Counted,
}

impl Metric {
    /// Its heading in tables, with the unit.
    pub fn heading(self) -> &'static str {
        match self {
            Self::Throughput => "MB/s",
            Self::ThroughputPerCore => "MB/s per core",
            Self::FetchThroughput => "fetched MB/s",
            Self::DownloadThroughput => "plain download MB/s",
            Self::Commits => "commits/s",
            Self::QuietP50 => "quiet p50 ms",
            Self::QuietP99 => "quiet p99 ms",
            Self::BrokerCores => "broker cores",
            Self::StoreCpu => "store CPU-s/GB",
            Self::TotalCpu => "total CPU-s/GB",
            Self::Uploaded => "uploaded bytes/byte",
            Self::MirrorChanges => "mirror changes",
            Self::DriveWrites => "drive bytes/byte",
            Self::CacheWritten => "cache written MB",
            Self::Merged => "merged MB",
            Self::Downloaded => "downloaded MB",
            Self::FromStore => "from store %",
            Self::Busy => "machine busy %",
            Self::Records => "records/s",
            Self::LatencyP50 => "p50 ms",
            Self::LatencyP99 => "p99 ms",
            Self::LatencyP999 => "p99.9 ms",
            Self::GapP50 => "gap p50 ms",
            Self::GapP99 => "gap p99 ms",
            Self::OthersGapP50 => "others' gap p50 ms",
            Self::OthersGapP99 => "others' gap p99 ms",
            Self::MovedP50 => "moved p50 ms",
            Self::MovedP99 => "moved p99 ms",
            Self::BrokerCpu => "broker CPU-s/GB",
            Self::ClientCpu => "client CPU-s/GB",
            Self::PeakMemory => "peak RSS MB",
            Self::Memory => "RSS MB",
            Self::PartitionMemory => "KB/partition",
            Self::Took => "seconds",
            Self::BrokerCpuSeconds => "broker CPU-s",
            Self::Restart => "restart s",
            Self::IdleCpu => "idle CPU %",
            Self::Counted => "records counted",
        }
    }

    /// True if more is better.
    pub fn more_is_better(self) -> bool {
        matches!(
            self,
            Self::Throughput
                | Self::ThroughputPerCore
                | Self::FetchThroughput
                | Self::DownloadThroughput
                | Self::Commits
                | Self::Records
                | Self::Counted
        )
    }

    /// Formats a value with three significant digits.
    pub fn show(self, value: f64) -> String {
        if value >= 100.0 || matches!(self, Self::Counted | Self::Records | Self::MirrorChanges) {
            format!("{value:.0}")
        } else if value >= 10.0 {
            format!("{value:.1}")
        } else {
            format!("{value:.2}")
        }
    }
}

/// The results of one measurement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Figures(BTreeMap<Metric, f64>);

impl Figures {
    /// One figure.
    pub fn get(&self, metric: Metric) -> Option<f64> {
        self.0.get(&metric).copied()
    }

    /// With one more figure.
    #[must_use]
    pub fn with(mut self, metric: Metric, value: f64) -> Self {
        self.0.insert(metric, value);
        self
    }

    /// Without a figure that does not apply.
    #[must_use]
    pub(crate) fn without(mut self, metric: Metric) -> Self {
        self.0.remove(&metric);
        self
    }

    /// What was measured.
    pub fn metrics(&self) -> impl Iterator<Item = Metric> {
        self.0.keys().copied()
    }

    /// The median of each metric over the runs that have it. With an even count, this is the mean of the two
    /// middle values.
    pub fn medians(runs: &[Figures]) -> Figures {
        let mut all: BTreeMap<Metric, Vec<f64>> = BTreeMap::new();
        for run in runs {
            for (metric, value) in &run.0 {
                all.entry(*metric).or_default().push(*value);
            }
        }
        Figures(all.into_iter().map(|(metric, values)| (metric, median(values))).collect())
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len() % 2 == 1 { values[middle] } else { f64::midpoint(values[middle - 1], values[middle]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_not_moved_by_one_bad_run() {
        let runs = [500.0, 480.0, 20.0].map(|value| Figures::default().with(Metric::Throughput, value));
        assert_eq!(Figures::medians(&runs).get(Metric::Throughput), Some(480.0));
        assert_eq!(Figures::medians(&runs[..2]).get(Metric::Throughput), Some(490.0));
        assert_eq!(Figures::medians(&[]), Figures::default());
    }

    #[test]
    fn values_are_shown_with_three_digits() {
        assert_eq!(Metric::Throughput.show(712.34), "712");
        assert_eq!(Metric::LatencyP50.show(0.4142), "0.41");
        assert_eq!(Metric::PeakMemory.show(82.41), "82.4");
    }
}
