//! Latency histograms for metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Bounds of the buckets: 250 µs, doubling, to 65.5 s.
const BUCKETS: usize = 19;
const SMALLEST_US: u64 = 250;

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Times {
    total_us: AtomicU64,
    /// The last bucket counts durations above all bounds.
    buckets: [AtomicU64; BUCKETS + 1],
}

/// A histogram as Prometheus wants it.
#[derive(Clone, Debug)]
pub struct Histogram {
    /// Sum of all values, seconds.
    pub total_seconds: f64,
    /// Upper bound in seconds and how many values were at or below it; the last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl Times {
    /// Records one duration.
    pub fn add(&self, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = (0..BUCKETS).find(|&bucket| took_us <= SMALLEST_US << bucket).unwrap_or(BUCKETS);
        self.total_us.fetch_add(took_us, Relaxed);
        self.buckets[bucket].fetch_add(1, Relaxed);
    }

    /// A snapshot of all recorded durations.
    pub fn histogram(&self) -> Histogram {
        let bounds = (0..BUCKETS).map(|bucket| (SMALLEST_US << bucket) as f64 / 1e6).chain([f64::INFINITY]);
        let counts = self.buckets.iter().scan(0, |sum, count| {
            *sum += count.load(Relaxed);
            Some(*sum)
        });
        Histogram {
            total_seconds: self.total_us.load(Relaxed) as f64 / 1e6,
            buckets: bounds.zip(counts).collect(),
        }
    }
}

impl Histogram {
    /// How many values there are.
    pub fn count(&self) -> u64 {
        self.buckets.last().map_or(0, |&(_, count)| count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_counted_in_its_bucket_and_in_the_sum() {
        let times = Times::default();
        assert_eq!(times.histogram().count(), 0);
        for took in
            [Duration::ZERO, Duration::from_micros(250), Duration::from_micros(251), Duration::from_secs(66)]
        {
            times.add(took);
        }
        let Histogram { total_seconds, buckets } = times.histogram();
        assert_eq!(buckets[..3], [(0.000_25, 2), (0.000_5, 3), (0.001, 3)]);
        assert_eq!(buckets[BUCKETS - 1..], [(65.536, 3), (f64::INFINITY, 4)]);
        assert!((total_seconds - 66.000_501).abs() < 1e-9, "{total_seconds}");
    }
}
