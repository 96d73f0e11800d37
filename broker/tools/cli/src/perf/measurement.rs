//! The counters and the latency histogram of a load test, and its report.

use std::time::Duration;

use hdrhistogram::Histogram;
use indicatif::{BinaryBytes, HumanCount};
use serde::Serialize;

/// Longer latencies are recorded as this value, in microseconds.
const MAX_LATENCY_US: u64 = 24 * 3600 * 1_000_000;
/// Significant decimal digits of a recorded latency.
const PRECISION: u8 = 3;

pub(super) struct Measurement {
    pub(super) records: u64,
    pub(super) bytes: u64,
    latencies_us: Histogram<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    topic: String,
    records: u64,
    bytes: u64,
    seconds: f64,
    records_per_second: f64,
    bytes_per_second: f64,
    /// Absent if no latency was measured.
    latency_ms: Option<Latency>,
    /// Records that were due at the requested rate, but that the test could not send in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unsent_records: Option<u64>,
    /// The start and the end of the measured latency, in words.
    #[serde(skip)]
    latency_span: &'static str,
}

#[derive(Debug, Serialize)]
struct Latency {
    mean: f64,
    p50: f64,
    p95: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

impl Measurement {
    pub(super) fn new() -> Self {
        let latencies_us = Histogram::new_with_max(MAX_LATENCY_US, PRECISION).expect("the bounds are valid");
        Self { records: 0, bytes: 0, latencies_us }
    }

    /// Records the same latency for `count` records.
    pub(super) fn add_latency(&mut self, latency: Duration, count: u64) {
        self.latencies_us.saturating_record_n(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX), count);
    }

    pub(super) fn report(&self, topic: &str, elapsed: Duration, latency_span: &'static str) -> Report {
        let seconds = elapsed.as_secs_f64();
        let rate = |count: u64| if count == 0 { 0.0 } else { count as f64 / seconds };
        let at = |quantile| self.latencies_us.value_at_quantile(quantile) as f64 / 1000.0;
        let latency_ms = (!self.latencies_us.is_empty()).then(|| Latency {
            mean: self.latencies_us.mean().round() / 1000.0,
            p50: at(0.5),
            p95: at(0.95),
            p99: at(0.99),
            p999: at(0.999),
            max: at(1.0),
        });
        Report {
            topic: topic.to_owned(),
            records: self.records,
            bytes: self.bytes,
            seconds,
            records_per_second: rate(self.records),
            bytes_per_second: rate(self.bytes),
            latency_ms,
            unsent_records: None,
            latency_span,
        }
    }
}

impl Report {
    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "topic '{}': {} records, {} in {:.1} s\nthroughput: {} records/s, {}/s\n",
            self.topic,
            HumanCount(self.records),
            BinaryBytes(self.bytes),
            self.seconds,
            HumanCount(self.records_per_second.round() as u64),
            BinaryBytes(self.bytes_per_second as u64),
        );
        if let Some(Latency { mean, p50, p95, p99, p999, max }) = self.latency_ms {
            text.push_str(&format!(
                "latency in ms, {}:\n  mean {mean:.1}, p50 {p50:.1}, p95 {p95:.1}, p99 {p99:.1}, p99.9 {p999:.1}, max {max:.1}\n",
                self.latency_span
            ));
        }
        if let Some(unsent) = self.unsent_records.filter(|unsent| *unsent > 0) {
            text.push_str(&format!(
                "the requested rate was not reached: {} records were not sent, and the latencies are lower bounds\n",
                HumanCount(unsent)
            ));
        }
        text
    }
}
