//! Samples the counters of the metrics page for the console's charts.

use aquifer_console::Counters;
use aquifer_objects::Operation;
use aquifer_runtime::Histogram;

use crate::metrics::{BrokerLayers, Page};

impl BrokerLayers {
    /// The current counters of this broker.
    pub(crate) fn counters(&self) -> Counters {
        let samples = self.server.metrics().samples();
        let sample =
            |name: &str| samples.iter().find(|sample| sample.name == name).map_or(0, |found| found.value);
        let mut answers = self.server.metrics().answer_times();
        let stats = self.streams.stats();
        let [_, copies] = self.streams.wal_write_times();
        let store = self.current_store().metrics();
        let operation = |operation: Operation| &store.operations[operation as usize];
        let (puts, parts) = (operation(Operation::PutNew), operation(Operation::UploadPart));
        let failures = store.operations.iter().flat_map(|operation| &operation.failures);
        Counters {
            produced_bytes: sample("aquifer_server_produced_bytes_total"),
            fetched_bytes: sample("aquifer_server_fetched_bytes_total"),
            requests: sample("aquifer_server_requests_total"),
            produce_times: answers.find(|(api, _)| *api == "Produce").map(|(_, times)| times),
            log_times: Some(copies),
            waiting_bytes: stats.unoffloaded_bytes,
            waiting_limit_bytes: stats.unoffloaded_limit_bytes,
            uploaded_bytes: puts.bytes + parts.bytes,
            downloaded_bytes: operation(Operation::Get).bytes,
            store_failures: failures.map(|(_, count)| count).sum(),
            upload_times: Some(sum(&puts.latency, &parts.latency)),
        }
    }
}

impl Page {
    /// The lag of each group that this node coordinates, summed over the partitions whose end offset is known.
    pub(crate) fn group_lags(&self) -> Vec<(String, i64)> {
        let Some(lags) = &self.lags else { return Vec::new() };
        let lags = lags.borrow();
        let known = lags.groups.iter().filter_map(|group| {
            let behind = group.partitions.iter().filter_map(|partition| partition.lag);
            Some((group.group.clone(), behind.reduce(|one, other| one + other)?))
        });
        known.collect()
    }
}

/// The histograms must have the same bucket bounds.
fn sum(one: &Histogram, other: &Histogram) -> Histogram {
    let buckets = one.buckets.iter().zip(&other.buckets);
    Histogram {
        total_seconds: one.total_seconds + other.total_seconds,
        buckets: buckets.map(|((bound, one), (_, other))| (*bound, one + other)).collect(),
    }
}
