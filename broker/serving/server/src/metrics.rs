//! The server's counters, which the metrics page reads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_runtime::{Histogram, Times};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::errors::NONE;
use crate::spec::ApiSpec;

/// The server's counters and histograms.
#[derive(Debug, Default)]
pub struct Metrics {
    pub(crate) connections: Counter,
    pub(crate) connections_closed: Counter,
    pub(crate) connections_refused: Counter,
    pub(crate) unauthenticated_closed: Counter,
    pub(crate) connection_panics: Counter,
    pub(crate) logins: Counter,
    pub(crate) failed_logins: Counter,
    pub(crate) requests: Counter,
    pub(crate) malformed_requests: Counter,
    pub(crate) unsupported_requests: Counter,
    pub(crate) muted_requests: Counter,
    pub(crate) throttled_requests: Counter,
    pub(crate) throttled_connections: Counter,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) produced_bytes: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) held_requests: Counter,
    pub(crate) forwarded_batches: Counter,
    pub(crate) forwarding_failures: Counter,
    pub(crate) relayed_bytes: Counter,
    pub(crate) produce_errors: ErrorCounts,
    pub(crate) fetch_errors: ErrorCounts,
    /// Request latencies of each API.
    answers: Vec<(&'static ApiSpec, Times)>,
}

/// One value for a metrics page, named by Prometheus' conventions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Name with unit.
    pub name: &'static str,
    /// One sentence.
    pub help: &'static str,
    /// True for a counter, and false for a gauge.
    pub counter: bool,
    /// Its value now.
    pub value: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, by: usize) {
        self.0.fetch_add(by as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The number of partitions in the responses of one API, by error code.
#[derive(Debug, Default)]
pub(crate) struct ErrorCounts {
    /// Successes are counted without the lock.
    none: Counter,
    /// Has at most one entry for each of Kafka's error codes.
    errors: Mutex<BTreeMap<i16, u64>>,
}

impl ErrorCounts {
    /// Counts the partitions of one response.
    pub(crate) fn add(&self, codes: impl Iterator<Item = i16>) {
        let mut successes = 0;
        for code in codes {
            if code == NONE {
                successes += 1;
            } else {
                *self.errors.lock().entry(code).or_default() += 1;
            }
        }
        self.none.add(successes);
    }

    fn counts(&self) -> Vec<(Option<ResponseError>, u64)> {
        let mut counts = vec![(None, self.none.get())];
        counts.extend(
            self.errors.lock().iter().map(|(code, count)| (ResponseError::try_from_code(*code), *count)),
        );
        counts
    }
}

impl Metrics {
    pub(crate) fn new(apis: &[&'static ApiSpec]) -> Self {
        Self { answers: apis.iter().map(|api| (*api, Times::default())).collect(), ..Self::default() }
    }

    /// Records the latency of a request whose reply is ready.
    pub(crate) fn answered(&self, key: i16, read_at: Instant) {
        if let Some((_, times)) = self.answers.iter().find(|(api, _)| api.key == key) {
            times.add(read_at.elapsed());
        }
    }

    /// The latency from reading a request until its reply is ready, for each API that has been used.
    pub fn answer_times(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        let times = self.answers.iter().map(|(api, times)| (api.shape.api, times.histogram()));
        times.filter(|(_, times)| times.count() > 0)
    }

    /// The number of partitions in responses, by API and error. Only Produce and Fetch are counted.
    pub fn partition_errors(&self) -> impl Iterator<Item = (&'static str, Option<ResponseError>, u64)> {
        let apis = [("Fetch", &self.fetch_errors), ("Produce", &self.produce_errors)];
        apis.into_iter().flat_map(|(api, errors)| {
            errors.counts().into_iter().map(move |(error, count)| (api, error, count))
        })
    }

    /// All values now.
    pub fn samples(&self) -> Vec<Sample> {
        let counter =
            |name, help, counter: &Counter| Sample { name, help, counter: true, value: counter.get() };
        vec![
            Sample {
                name: "aquifer_server_connections",
                help: "Open client connections.",
                counter: false,
                value: self.connections.get().saturating_sub(self.connections_closed.get()),
            },
            counter("aquifer_server_connections_total", "Client connections accepted.", &self.connections),
            counter(
                "aquifer_server_connections_refused_total",
                "Client connections closed immediately because of a connection limit.",
                &self.connections_refused,
            ),
            counter(
                "aquifer_server_unauthenticated_connections_closed_total",
                "Client connections closed before authentication, because the login timed out or to admit a new connection.",
                &self.unauthenticated_closed,
            ),
            counter(
                "aquifer_server_connection_panics_total",
                "Client connections closed by a panic in the broker.",
                &self.connection_panics,
            ),
            counter("aquifer_server_logins_total", "Connections that authenticated with SASL.", &self.logins),
            counter(
                "aquifer_server_failed_logins_total",
                "Failed SASL authentications.",
                &self.failed_logins,
            ),
            counter("aquifer_server_requests_total", "Requests dispatched.", &self.requests),
            counter(
                "aquifer_server_malformed_requests_total",
                "Requests rejected as malformed.",
                &self.malformed_requests,
            ),
            counter(
                "aquifer_server_unsupported_requests_total",
                "Requests with an unsupported API or version, including legacy versions while `legacy.protocol.enable` is false.",
                &self.unsupported_requests,
            ),
            counter(
                "aquifer_server_muted_requests_total",
                "Requests after which their connection was temporarily muted because the WAL is filling up or a quota was exceeded.",
                &self.muted_requests,
            ),
            counter(
                "aquifer_server_throttled_requests_total",
                "Requests throttled because the client exceeded a quota.",
                &self.throttled_requests,
            ),
            counter(
                "aquifer_server_throttled_connections_total",
                "Connections closed after a delay because their IP address exceeded its connection rate quota.",
                &self.throttled_connections,
            ),
            counter(
                "aquifer_server_received_bytes_total",
                "Bytes of requests received.",
                &self.received_bytes,
            ),
            counter("aquifer_server_sent_bytes_total", "Bytes of responses sent.", &self.sent_bytes),
            counter(
                "aquifer_server_produced_bytes_total",
                "Bytes of records appended.",
                &self.produced_bytes,
            ),
            counter("aquifer_server_fetched_bytes_total", "Bytes of records fetched.", &self.fetched_bytes),
            counter(
                "aquifer_server_held_requests_total",
                "Requests that waited because they reached a partition's new leader before it had opened the partition.",
                &self.held_requests,
            ),
            counter(
                "aquifer_server_forwarded_batches_total",
                "Produced batches that this broker forwarded to the new leader of a moved partition, and that the leader appended.",
                &self.forwarded_batches,
            ),
            counter(
                "aquifer_server_forwarding_failures_total",
                "Produced batches of moving partitions that did not reach the leader in time, or whose outcome is unknown.",
                &self.forwarding_failures,
            ),
            counter(
                "aquifer_server_relayed_bytes_total",
                "Bytes of records that this leader sent to other brokers, because consumers fetched them there.",
                &self.relayed_bytes,
            ),
        ]
    }
}
