pub(crate) mod cluster;
pub(crate) mod topics;

use std::collections::VecDeque;
use std::time::Duration;

use aquifer_runtime::Histogram;
use serde::{Deserialize, Serialize};

/// The sampling interval of a node's metrics.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// Points that are kept: six hours.
const MOST_POINTS: usize = 2160;
/// The maximum number of points that fit into one chart.
const MOST_SHOWN: usize = 240;
/// Another node receives the points of the last hour one by one, and one point for each minute before that.
const RECENT_POINTS: usize = 360;
const MINUTE_MS: i64 = 60_000;
/// The lengths of the points of a chart. Each divides the next, and all nodes align them to the clock, so that their points can be added.
const STEPS_MS: [i64; 4] = [10_000, 20_000, MINUTE_MS, 2 * MINUTE_MS];

/// A node's counters since its start, and its current gauges.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Bytes of records appended.
    pub produced_bytes: u64,
    /// Bytes of records fetched.
    pub fetched_bytes: u64,
    /// Requests of clients.
    pub requests: u64,
    /// How long produce requests took.
    pub produce_times: Option<Histogram>,
    /// The time until a WAL write was durable on all required copies.
    pub log_times: Option<Histogram>,
    /// Bytes that wait for upload.
    pub waiting_bytes: u64,
    /// The limit of the upload backlog, `wal.unoffloaded.max.bytes`.
    pub waiting_limit_bytes: u64,
    /// Bytes written to the object store.
    pub uploaded_bytes: u64,
    /// Bytes read from the object store.
    pub downloaded_bytes: u64,
    /// Failed requests to the object store.
    pub store_failures: u64,
    /// The latency of writes to the object store.
    pub upload_times: Option<Histogram>,
}

/// A node's metrics over one interval. Rates are per second, and latencies are in seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of the counters")]
pub struct Point {
    /// Its beginning and its end, in milliseconds since 1970.
    pub begin_ms: i64,
    pub at_ms: i64,
    pub produced: f64,
    pub fetched: f64,
    pub requests: f64,
    /// Absent if there were no requests, like the other latencies.
    pub produce_median: Option<f64>,
    pub produce_p99: Option<f64>,
    pub log_p99: Option<f64>,
    pub waiting_bytes: f64,
    pub waiting_limit_bytes: f64,
    pub uploaded: f64,
    pub downloaded: f64,
    pub store_failures: f64,
    pub upload_p99: Option<f64>,
}

/// A node's metrics over the last hours.
#[derive(Debug, Default)]
pub struct History {
    last: Option<(i64, Counters)>,
    points: VecDeque<Point>,
}

impl History {
    /// Adds a sample of the counters at `now_ms`.
    pub fn add(&mut self, now_ms: i64, now: Counters) {
        if let Some((then_ms, then)) = &self.last
            && now_ms > *then_ms
        {
            self.points.push_back(between(then, &now, (*then_ms, now_ms)));
            if self.points.len() > MOST_POINTS {
                self.points.pop_front();
            }
        }
        self.last = Some((now_ms, now));
    }

    /// The points since `since_ms`, downsampled to fit a chart.
    pub fn since(&self, since_ms: i64) -> Vec<Point> {
        shown(&self.points, since_ms)
    }

    /// All points, for the console of another node.
    pub fn export(&self) -> Vec<Point> {
        let points: Vec<&Point> = self.points.iter().collect();
        let (old, recent) = points.split_at(points.len().saturating_sub(RECENT_POINTS));
        downsampled(old, MINUTE_MS).chain(recent.iter().copied().cloned()).collect()
    }
}

/// Selects the points since a given time, and merges adjacent points if they do not fit into a chart.
pub fn shown<'a>(points: impl IntoIterator<Item = &'a Point>, since_ms: i64) -> Vec<Point> {
    let points: Vec<&Point> = points.into_iter().filter(|point| point.at_ms >= since_ms).collect();
    let span_ms = points.first().zip(points.last()).map_or(0, |(first, last)| last.at_ms - first.at_ms);
    downsampled(&points, step_ms(span_ms)).collect()
}

/// The length of the points of a chart that covers `span_ms`.
fn step_ms(span_ms: i64) -> i64 {
    let shortest = span_ms / (MOST_SHOWN as i64 - 2) + 1;
    STEPS_MS.into_iter().find(|step| *step >= shortest).unwrap_or(shortest)
}

/// One point for each multiple of `step_ms` on the clock.
fn downsampled<'a>(points: &'a [&'a Point], step_ms: i64) -> impl Iterator<Item = Point> + 'a {
    let slot = move |point: &Point| point.begin_ms.midpoint(point.at_ms).div_euclid(step_ms);
    points.chunk_by(move |one, next| slot(one) == slot(next)).map(merged)
}

fn between(then: &Counters, now: &Counters, (begin_ms, at_ms): (i64, i64)) -> Point {
    let seconds = (at_ms - begin_ms) as f64 / 1000.0;
    let rate = |of: fn(&Counters) -> u64| of(now).saturating_sub(of(then)) as f64 / seconds;
    let time = |of: fn(&Counters) -> &Option<Histogram>, share: f64| {
        quantile(of(then).as_ref(), of(now).as_ref()?, share)
    };
    Point {
        begin_ms,
        at_ms,
        produced: rate(|counters| counters.produced_bytes),
        fetched: rate(|counters| counters.fetched_bytes),
        requests: rate(|counters| counters.requests),
        produce_median: time(|counters| &counters.produce_times, 0.5),
        produce_p99: time(|counters| &counters.produce_times, 0.99),
        log_p99: time(|counters| &counters.log_times, 0.99),
        waiting_bytes: now.waiting_bytes as f64,
        waiting_limit_bytes: now.waiting_limit_bytes as f64,
        uploaded: rate(|counters| counters.uploaded_bytes),
        downloaded: rate(|counters| counters.downloaded_bytes),
        store_failures: rate(|counters| counters.store_failures),
        upload_p99: time(|counters| &counters.upload_times, 0.99),
    }
}

/// Estimates the quantile `share` of the observations between two snapshots of a histogram.
fn quantile(then: Option<&Histogram>, now: &Histogram, share: f64) -> Option<f64> {
    let before =
        |bucket: usize| then.and_then(|then| then.buckets.get(bucket)).map_or(0, |&(_, count)| count);
    let added = |bucket: usize| now.buckets[bucket].1.saturating_sub(before(bucket)) as f64;
    let all = added(now.buckets.len().checked_sub(1)?);
    if all == 0.0 {
        return None;
    }
    let (mut bound, mut below) = (0.0, 0.0);
    for (bucket, &(next_bound, _)) in now.buckets.iter().enumerate() {
        let up_to = added(bucket);
        if up_to >= all * share {
            // The last bucket has no upper bound.
            let width = if next_bound.is_finite() { next_bound - bound } else { 0.0 };
            return Some(bound + width * (all * share - below) / (up_to - below).max(1.0));
        }
        (bound, below) = (next_bound, up_to);
    }
    None
}

/// Merges points: the mean of rates, and the maximum of latencies and backlogs.
fn merged(points: &[&Point]) -> Point {
    let mean =
        |of: fn(&Point) -> f64| points.iter().map(|point| of(point)).sum::<f64>() / points.len() as f64;
    let most = |of: fn(&Point) -> f64| points.iter().map(|point| of(point)).fold(0.0, f64::max);
    let worst = |of: fn(&Point) -> Option<f64>| points.iter().filter_map(|point| of(point)).reduce(f64::max);
    Point {
        begin_ms: points.first().map_or(0, |point| point.begin_ms),
        at_ms: points.last().map_or(0, |point| point.at_ms),
        produced: mean(|point| point.produced),
        fetched: mean(|point| point.fetched),
        requests: mean(|point| point.requests),
        produce_median: worst(|point| point.produce_median),
        produce_p99: worst(|point| point.produce_p99),
        log_p99: worst(|point| point.log_p99),
        waiting_bytes: most(|point| point.waiting_bytes),
        waiting_limit_bytes: most(|point| point.waiting_limit_bytes),
        uploaded: mean(|point| point.uploaded),
        downloaded: mean(|point| point.downloaded),
        store_failures: mean(|point| point.store_failures),
        upload_p99: worst(|point| point.upload_p99),
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::Times;

    use super::*;

    #[test]
    fn rates_are_counter_increases_per_second() {
        let mut history = History::default();
        let times = Times::default();
        for round in 0..4_u64 {
            let counters = Counters {
                produced_bytes: round * 5000,
                waiting_bytes: round,
                produce_times: Some(times.histogram()),
                ..Counters::default()
            };
            history.add(i64::try_from(round).expect("small") * 10_000, counters);
            times.add(Duration::from_millis(3));
        }
        let points = history.since(20_000);
        assert_eq!(points.len(), 2, "the first look has nothing before it");
        assert_eq!((points[1].produced, points[1].waiting_bytes), (500.0, 3.0));
        let median = points[1].produce_median.expect("one request in each round");
        assert!((0.002..=0.004).contains(&median), "{median}");
        assert_eq!(points[1].log_p99, None);
    }

    #[test]
    fn a_long_history_is_downsampled_and_keeps_its_peaks() {
        let mut history = History::default();
        for round in 0..MOST_POINTS as i64 + 100 {
            let waiting_bytes = if round == 1000 { 7 } else { 0 };
            history.add(round * 10_000, Counters { waiting_bytes, ..Counters::default() });
        }
        assert_eq!(history.points.len(), MOST_POINTS);
        let points = history.since(0);
        assert!(points.len() <= MOST_SHOWN, "{}", points.len());
        assert!(points.iter().any(|point| point.waiting_bytes == 7.0));
        let end = |points: &[Point]| points.last().map(|point| point.at_ms);
        assert_eq!(end(&points), end(&history.export()), "the newest is among them");
        assert!(history.export().len() < MOST_POINTS / 3 && History::default().since(0).is_empty());
    }
}
