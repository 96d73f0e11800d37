//! Adapts the size and the concurrency of uploads to the load and to the speed of the store. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use aquifer_sizing::{FinalSizes, UploadLoad, sustainable_bytes_in_flight};
use tokio::time::Instant;

use crate::StreamsConfig;

/// The write rate is measured over at least this time.
const PERIOD: Duration = Duration::from_secs(2);
/// The resolution of the timers.
const SHORTEST_UPLOAD: Duration = Duration::from_millis(1);

/// The current limits of uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pace {
    /// An upload starts when this many bytes are waiting.
    pub(crate) bytes: u64,
    /// The maximum number of concurrent uploads.
    pub(crate) in_flight: usize,
}

impl Pace {
    /// The pace at the start, and during a store outage.
    pub(crate) fn least(config: &StreamsConfig) -> Self {
        let most = config.uploads_in_flight;
        Self { bytes: config.upload_bytes, in_flight: config.min_uploads_in_flight.unwrap_or(most).min(most) }
    }

    /// The backlog that keeps the store busy.
    pub(crate) fn bytes_in_flight(self) -> u64 {
        self.bytes * self.in_flight as u64
    }
}

struct Started {
    at: Instant,
    bytes: u64,
    /// The size of all uploads in flight at the start, including this one.
    bytes_in_flight: u64,
}

/// Measures the uploads, which end in the order of their starts.
pub(super) struct Pacer {
    started: VecDeque<Started>,
    period_start: Instant,
    period_bytes: u64,
    period_ranges: usize,
    /// The write rate in the last period, and the most ranges in one of its uploads.
    load: (f64, usize),
    upload_bytes_per_second: f64,
    sustainable_bytes: u64,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            started: VecDeque::new(),
            period_start: now,
            period_bytes: 0,
            period_ranges: 0,
            load: (0.0, 0),
            upload_bytes_per_second: 0.0,
            sustainable_bytes: 0,
        }
    }

    fn bytes_in_flight(&self) -> u64 {
        self.started.iter().map(|started| started.bytes).sum()
    }

    pub(super) fn begins(&mut self, bytes: u64, now: Instant) {
        let bytes_in_flight = self.bytes_in_flight() + bytes;
        self.started.push_back(Started { at: now, bytes, bytes_in_flight });
    }

    /// Notes that the oldest upload has committed this many ranges.
    pub(super) fn ends(&mut self, config: &StreamsConfig, ranges: usize, now: Instant) {
        let at_end = self.bytes_in_flight();
        let Started { at, bytes, bytes_in_flight } = self.started.pop_front().expect("the upload has begun");
        let seconds = now.duration_since(at).max(SHORTEST_UPLOAD).as_secs_f64();
        // The time of a small upload is mostly latency. It shows neither that the store is slow, nor how it copes with later uploads.
        let is_large = bytes >= config.upload_bytes / 2;
        let carried = if is_large { bytes_in_flight.max(at_end) } else { bytes_in_flight };
        self.sustainable_bytes = sustainable_bytes_in_flight(carried, seconds);
        let speed = bytes as f64 / seconds;
        if is_large || speed > self.upload_bytes_per_second {
            self.upload_bytes_per_second = speed;
        }
        self.period_bytes += bytes;
        self.period_ranges = self.period_ranges.max(ranges);
        let period = now.duration_since(self.period_start);
        if period >= PERIOD {
            self.load = (self.period_bytes as f64 / period.as_secs_f64(), self.period_ranges);
            (self.period_start, self.period_bytes, self.period_ranges) = (now, 0, 0);
        }
    }

    /// The pace for one of `brokers`, whose backlog may reach `backlog_bytes`. Without `brokers`, the size does not grow.
    /// `final_sizes` is set if the broker has large partitions.
    pub(super) fn pace(
        &self,
        config: &StreamsConfig,
        brokers: Option<usize>,
        backlog_bytes: u64,
        final_sizes: Option<FinalSizes>,
    ) -> Pace {
        let least = Pace::least(config);
        let bytes =
            config.cluster_ranges_per_second.zip(brokers).map_or(least.bytes, |(allowed, brokers)| {
                let load = UploadLoad {
                    bytes_per_second: self.load.0,
                    ranges: self.load.1 as f64,
                    allowed_ranges_per_second: allowed as f64 / brokers.max(1) as f64,
                    upload_bytes_per_second: self.upload_bytes_per_second,
                    backlog_bytes: backlog_bytes as f64,
                    final_upload_bytes: final_sizes.map_or(0, FinalSizes::upload_bytes) as f64,
                };
                load.upload_bytes(least.bytes)
            });
        let uploads = self.sustainable_bytes.min(backlog_bytes / 2) / bytes;
        Pace { bytes, in_flight: (uploads as usize).clamp(least.in_flight, config.uploads_in_flight) }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_sizing::CLUSTER_RANGES_PER_SECOND;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A broker with the defaults of a large host.
    #[derive(Clone, Copy)]
    struct Case {
        brokers: usize,
        rate: f64,
        ranges: usize,
        backlog_mib: u64,
        /// The bandwidth of the store for one upload, and for all uploads of the broker.
        store: (f64, f64),
        is_fixed: bool,
        /// The objects in the cluster, if the broker has large partitions.
        objects: Option<u64>,
    }

    const MODEL: Case = Case {
        brokers: 100,
        rate: 1e8,
        ranges: 2_000,
        backlog_mib: 2_048,
        store: (2.7e8, 1e10),
        is_fixed: false,
        objects: None,
    };

    /// The upload size in MiB after a minute, the achieved rate, and the longest upload in seconds.
    fn run(case: Case) -> (u64, f64, f64) {
        const TICK: Duration = Duration::from_millis(10);
        let config = StreamsConfig {
            uploads_in_flight: 32,
            min_uploads_in_flight: (!case.is_fixed).then_some(4),
            cluster_ranges_per_second: (!case.is_fixed).then_some(CLUSTER_RANGES_PER_SECOND),
            ..StreamsConfig::default()
        };
        let mut now = Instant::now();
        let (mut pacer, mut pace) = (Pacer::new(now), Pace::least(&config));
        let (mut uploads, mut waiting, mut longest) = (VecDeque::new(), 0.0, Duration::ZERO);
        for _ in 0..6_000 {
            now += TICK;
            waiting += case.rate * TICK.as_secs_f64();
            while waiting >= pace.bytes as f64 && uploads.len() < pace.in_flight {
                waiting -= pace.bytes as f64;
                uploads.push_back((now, pace.bytes as f64));
                pacer.begins(pace.bytes, now);
            }
            let sent = case.store.0.min(case.store.1 / uploads.len() as f64) * TICK.as_secs_f64();
            uploads.iter_mut().for_each(|(_, left)| *left -= sent);
            while let Some((began, _)) = uploads.pop_front_if(|(_, left)| *left <= 0.0) {
                longest = longest.max(now - began);
                pacer.ends(&config, case.ranges, now);
                let final_sizes = case.objects.map(|objects| FinalSizes::SMALLEST.among(objects));
                pace = pacer.pace(&config, Some(case.brokers), case.backlog_mib * MIB, final_sizes);
            }
        }
        (pace.bytes / MIB, case.rate - waiting / 60.0, longest.as_secs_f64())
    }

    #[test]
    fn uploads_grow_only_in_a_cluster_that_commits_many_ranges() {
        assert_eq!(run(MODEL).0, 128);
        assert_eq!(run(Case { brokers: 30, rate: 1e9, ..MODEL }).0, 128);
        assert!((64..75).contains(&run(Case { brokers: 50, ..MODEL }).0));
        assert_eq!(run(Case { brokers: 20, ..MODEL }).0, 32);
        assert_eq!(run(Case { ranges: 100, ..MODEL }).0, 32);
        assert_eq!(run(Case { rate: 1e7, ..MODEL }).0, 32);
        assert_eq!(run(Case { is_fixed: true, ..MODEL }).0, 32);
    }

    #[test]
    fn the_uploads_of_large_partitions_grow_with_the_number_of_objects() {
        let large = |objects| Case { brokers: 3, ranges: 12, objects: Some(objects), ..MODEL };
        assert_eq!([0, 1 << 20, 2 << 20, 8 << 20].map(|objects| run(large(objects)).0), [32, 32, 64, 128]);
        assert_eq!(run(Case { backlog_mib: 256, ..large(8 << 20) }).0, 32);
        assert_eq!(run(Case { is_fixed: true, ..large(8 << 20) }).0, 32);
    }

    #[test]
    fn a_small_mirror_or_a_slow_store_limits_the_size() {
        assert_eq!(run(Case { backlog_mib: 256, ..MODEL }).0, 32);
        assert_eq!(run(Case { backlog_mib: 512, ..MODEL }).0, 64);
        let (mib, rate, longest) = run(Case { rate: 1e9, store: (6.7e7, 1e10), ..MODEL });
        assert!((60..68).contains(&mib) && rate > 0.99e9 && longest < 1.1, "{mib} {rate} {longest}");
    }

    #[test]
    fn concurrency_hides_latency_and_does_not_flood_a_saturated_store() {
        let (_, rate, _) = run(Case { brokers: 3, ranges: 50, rate: 2e9, store: (6.7e7, 1e10), ..MODEL });
        assert!(rate > 1.95e9, "{rate}");
        let saturated = Case { rate: 1e9, store: (2.7e8, 1e8), ..MODEL };
        let (_, rate, longest) = run(saturated);
        assert!(rate > 0.95e8 && longest < 2.0, "{rate} {longest}");
        assert!(run(Case { is_fixed: true, ..saturated }).2 > 10.0, "a fixed limit looks like an outage");
    }
}
