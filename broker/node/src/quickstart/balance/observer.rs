//! Polls the brokers' metrics, the partition leaders and the balancer's status once per second.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;

use aquifer_admin::{AdminClient, SOCKET, routes};
use aquifer_cli::HttpClient;
use aquifer_kafka_client::Client;
use aquifer_types::{BalanceStatus, Counted};
use futures::future::{join_all, join3};
use tokio::time::{Duration, Instant, Interval, MissedTickBehavior, interval, timeout};

use super::rounds::Rounds;
use super::screen::Screen;
use super::timeline::{Convergence, Event, MAX_RATIO, MIN_RATIO, RateMeter, Sample, Timeline};
use super::workload::TOPIC;
use crate::quickstart::cluster::NodeEntry;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of each request of a sample.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);
/// How long the load may take to become balanced and to prove stable, in seconds.
const BALANCE_LIMIT: f64 = 60.0;
/// The counter from which a broker's load is computed.
const APPENDED_BYTES: &str = "aquifer_server_produced_bytes_total";

/// The load did not become balanced in time.
#[derive(Debug, thiserror::Error)]
#[error(
    "the load is not balanced after {BALANCE_LIMIT} s: the brokers are not all between {MIN_RATIO} and {MAX_RATIO} \
     times the mean. {balancer}"
)]
pub(super) struct NotBalanced {
    balancer: String,
}

struct Broker {
    id: u32,
    http: String,
    appended: RateMeter,
}

/// Records a [`Timeline`] and shows it while it grows. Its futures can be cancelled.
pub(super) struct Observer<'a> {
    client: &'a Client,
    http: HttpClient,
    admin: AdminClient,
    brokers: Vec<Broker>,
    rounds: Rounds,
    /// The balancer's latest status, or why there is none.
    status: Result<BalanceStatus, String>,
    timeline: &'a mut Timeline,
    screen: Screen,
    started: Instant,
    ticks: Interval,
}

impl<'a> Observer<'a> {
    /// Observes the cluster whose files are in `dir`.
    pub(super) fn new(
        client: &'a Client,
        dir: &Path,
        nodes: &[NodeEntry],
        timeline: &'a mut Timeline,
    ) -> Self {
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut observer = Self {
            client,
            http: HttpClient::plain(REQUEST_LIMIT),
            admin: AdminClient::new(dir.join("node-1/metadata").join(SOCKET)),
            brokers: Vec::new(),
            rounds: Rounds::default(),
            status: Err("not requested yet".to_owned()),
            timeline,
            screen: Screen::new(),
            started: Instant::now(),
            ticks,
        };
        nodes.iter().for_each(|node| observer.add_broker(node));
        observer
    }

    pub(super) fn add_broker(&mut self, node: &NodeEntry) {
        self.brokers.push(Broker {
            id: node.id(),
            http: node.http().to_owned(),
            appended: RateMeter::default(),
        });
    }

    pub(super) fn partitions_of(&self, node: i32) -> BTreeSet<i32> {
        self.rounds.partitions_of(node)
    }

    /// Shows a line of text.
    pub(super) fn note(&self, text: &str) {
        self.screen.event(self.now(), text);
    }

    /// Shows a line of text, and marks the current time in the chart with `label`. Returns that time.
    pub(super) fn mark(&mut self, label: &str, text: &str) -> f64 {
        let at = self.now();
        self.record_event(at, label.to_owned(), text);
        at
    }

    pub(super) async fn watch(&mut self) -> Infallible {
        loop {
            self.sample().await;
        }
    }

    pub(super) async fn watch_for(&mut self, period: Duration) {
        let end = Instant::now() + period;
        while Instant::now() < end {
            self.sample().await;
        }
    }

    /// Watches until the load is balanced again after a change.
    pub(super) async fn until_balanced(&mut self, changed_at: f64) -> Result<Convergence, NotBalanced> {
        while self.now() < changed_at + BALANCE_LIMIT {
            self.sample().await;
            if let Some(convergence) = self.timeline.convergence(changed_at) {
                let Convergence { seconds, final_ratio, .. } = convergence;
                let text = format!(
                    "Balanced after {seconds:.0} s: the busiest broker has {final_ratio:.2} times the mean."
                );
                self.note(&text);
                let label = format!("balanced after {seconds:.0} s");
                self.timeline.events.push(Event { at: changed_at + seconds, label });
                return Ok(convergence);
            }
        }
        let balancer = match &self.status {
            Ok(status) => format!("The balancer reports: {}", status.explanation),
            Err(error) => format!("The balancer's status is unavailable: {error}"),
        };
        Err(NotBalanced { balancer })
    }

    fn now(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    fn record_event(&mut self, at: f64, label: String, text: &str) {
        self.screen.event(at, text);
        self.timeline.events.push(Event { at, label });
    }

    /// Takes the next sample. A request that fails leaves the previous values in place.
    async fn sample(&mut self) {
        self.ticks.tick().await;
        let at = self.now();
        let (readings, metadata, status) = join3(
            join_all(self.brokers.iter().map(|broker| self.read_counter(broker))),
            timeout(REQUEST_LIMIT, self.client.metadata(Some(&[TOPIC]))),
            timeout(REQUEST_LIMIT, self.admin.ask::<BalanceStatus>(routes::BALANCE)),
        )
        .await;
        for (broker, reading) in self.brokers.iter_mut().zip(readings) {
            if let Some((read_at, total)) = reading {
                broker.appended.record(read_at, total);
            }
        }
        if let Ok(Ok(metadata)) = metadata {
            let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let moved =
                self.rounds.observe(at, partitions.filter_map(|found| Some((found.index, found.leader?))));
            self.timeline.moves.extend(std::iter::repeat_n(at, moved));
        }
        if let Ok(status) = status {
            self.status = status.map_err(|error| error.to_string());
        }
        self.report_moves(at);
        // A rate needs two readings.
        if at >= SAMPLE_INTERVAL.as_secs_f64() / 2.0 {
            let rates = self.brokers.iter().map(|broker| (broker.id, broker.appended.rate())).collect();
            let sample = Sample { at, rates };
            let partitions = |node: u32| self.rounds.partitions_of(node.cast_signed()).len();
            let explanation = self.status.as_ref().map_or("", |status| &status.explanation);
            self.screen.load(&sample, partitions, explanation);
            self.timeline.samples.push(sample);
        }
    }

    fn report_moves(&mut self, at: f64) {
        let recent = self.status.as_ref().map_or(&[][..], |status| &status.recent_moves);
        let (round, mirror_moves) = (self.rounds.finished(at, recent), self.rounds.new_mirror_moves(recent));
        if let Some(round) = round {
            self.record_event(round.at, Counted(round.moves, "move").to_string(), &round.description);
        }
        mirror_moves.iter().for_each(|text| self.screen.event(at, text));
    }

    /// The time of the response, and the bytes that the broker has appended since it started.
    async fn read_counter(&self, broker: &Broker) -> Option<(f64, f64)> {
        let (_, page) = self.http.get(&broker.http, "/metrics").await.ok()?;
        Some((self.now(), metric(&page, APPENDED_BYTES)?))
    }
}

/// The value of a metric without labels in Prometheus' text format.
fn metric(page: &str, name: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let page = "# HELP bytes 1\nbytes_total 2\nbytes 3\n";
        assert_eq!(metric(page, "bytes"), Some(3.0));
        assert_eq!(metric(page, "byte"), None);
    }
}
