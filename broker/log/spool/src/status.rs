//! The status of a spool, with estimates based on recent trends. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::inventory::Totals;
use crate::placement::COPIES;

/// The time window on which estimates are based.
const TREND: Duration = Duration::from_secs(30);

/// The cluster's upload backlog, and the usage of this broker's spool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpoolStatus {
    /// Size of this broker's copies, excerpts included.
    pub used_bytes: u64,
    /// The remaining capacity, as limited by `wal.spool.size`, `wal.spool.max.ranges` and the file system.
    pub room_bytes: u64,
    /// Whether `wal.spool.max.ranges` is the tightest limit at the recent growth rate of the ranges.
    pub is_bound_by_ranges: bool,
    /// Whether `wal.spool.max.ranges` is reached.
    pub is_out_of_ranges: bool,
    /// The estimated time until the spool is full, at the recent rate.
    pub full_in: Option<Duration>,
    /// Objects of all brokers that the store does not have yet.
    pub waiting_objects: u64,
    /// Their size, each counted once.
    pub waiting_bytes: u64,
    /// The estimated time until all spooled objects are uploaded, at the recent rate.
    pub stored_in: Option<Duration>,
    /// The number of spooled objects that only one live broker holds.
    pub single_objects: u64,
    /// The number of spooled objects that no live broker holds, and that are therefore unreadable.
    pub unreadable_objects: u64,
}

/// The limits of a broker's spool at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) used_bytes: u64,
    /// The free space within `wal.spool.size` and on the file system.
    pub(crate) room_bytes: u64,
    pub(crate) max_ranges: u64,
    pub(crate) brokers: u64,
}

/// Computes a status from each sample.
///
/// The estimates follow the live bytes. The size of the objects is no basis for them, because it rises and falls with every merge.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    live: Trend,
    ranges: RangeGrowth,
}

impl Observer {
    pub(crate) fn observe_totals(&mut self, totals: Totals, capacity: Capacity, now: Instant) -> SpoolStatus {
        let Capacity { used_bytes, room_bytes, max_ranges, brokers } = capacity;
        let mut status = SpoolStatus {
            used_bytes,
            room_bytes,
            waiting_objects: totals.objects,
            waiting_bytes: totals.bytes,
            single_objects: totals.single_objects,
            unreadable_objects: totals.unreadable_objects,
            ..SpoolStatus::default()
        };
        let growth = self.live.note(totals.live_bytes, now);
        let bytes_per_range = self.ranges.note(totals.live_bytes, totals.ranges);
        if totals.objects == 0 {
            return status;
        }
        // The share of the cluster's new objects that this spool can expect.
        let even_share = (COPIES as f64 / brokers as f64).min(1.0);
        let share = even_share.max(totals.held_bytes as f64 / totals.bytes.max(1) as f64);
        status.is_out_of_ranges = totals.ranges >= max_ranges;
        // The live bytes that the cluster can add until it reaches the limit, and the space that they would take in this spool.
        let until_limit =
            if status.is_out_of_ranges { 0.0 } else { (max_ranges - totals.ranges) as f64 * bytes_per_range };
        let overhead = totals.bytes as f64 / totals.live_bytes.max(1) as f64;
        status.room_bytes = room_bytes.min((until_limit * overhead * share) as u64);
        status.is_bound_by_ranges = status.room_bytes < room_bytes;
        status.full_in = time_for(room_bytes.min((until_limit * share) as u64), growth * share);
        status.stored_in = time_for(totals.live_bytes, -growth);
        status
    }
}

/// Estimates by how many bytes the backlog grows for each additional range.
///
/// With merging, the number of ranges rises and falls, and its peaks grow far more slowly than the backlog. The average size of a range
/// would therefore predict that the limit is reached much too early. The estimate instead compares the growth of the backlog with the
/// growth of the peak, since the backlog had half of its size.
#[derive(Debug, Default)]
struct RangeGrowth {
    /// The size of the backlog and the peak at that time. Each size is at least a sixteenth above the previous one.
    samples: Vec<(u64, u64)>,
    /// The highest number of ranges since the first sample.
    peak: u64,
}

impl RangeGrowth {
    /// Adds the current values, and returns the estimate. It is infinite if the peak has stopped growing.
    fn note(&mut self, bytes: u64, ranges: u64) -> f64 {
        // After most of the backlog has been uploaded or deleted, its history predicts nothing.
        if self.samples.last().is_some_and(|(last_bytes, _)| bytes <= last_bytes / 2) {
            *self = Self::default();
        }
        self.peak = self.peak.max(ranges);
        if self.samples.last().is_none_or(|(last_bytes, _)| bytes > last_bytes + last_bytes / 16) {
            self.samples.push((bytes, self.peak));
        }
        let since = |&(old_bytes, old_peak): &(u64, u64)| {
            bytes.saturating_sub(old_bytes) as f64 / (self.peak - old_peak) as f64
        };
        let average = bytes as f64 / ranges.max(1) as f64;
        match self.samples.iter().rfind(|(old_bytes, _)| *old_bytes <= bytes / 2) {
            Some(half) if bytes > 0 => since(half),
            // This broker has started during the outage, and its short history may show only the rise between two merges.
            _ if self.samples.len() > 1 => average.max(since(&self.samples[0])),
            _ => average,
        }
    }
}

fn time_for(bytes: u64, bytes_per_second: f64) -> Option<Duration> {
    let time = Duration::try_from_secs_f64((bytes as f64 / bytes_per_second).ceil());
    time.ok().filter(|_| bytes_per_second > 0.0)
}

/// The recent values of a number.
#[derive(Debug, Default)]
struct Trend(VecDeque<(Instant, u64)>);

impl Trend {
    /// Adds a value, and returns the change per second. The change is measured from the highest recent value
    /// if the new value is lower, and otherwise from the oldest value.
    fn note(&mut self, value: u64, now: Instant) -> f64 {
        while self.0.pop_front_if(|(at, _)| now.duration_since(*at) > TREND).is_some() {}
        self.0.push_back((now, value));
        let highest =
            self.0.iter().max_by_key(|(_, earlier)| *earlier).filter(|(_, highest)| *highest > value);
        let (at, earlier) = highest.unwrap_or(&self.0[0]);
        (value as f64 - *earlier as f64) / now.duration_since(*at).as_secs_f64().max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// Simulates an outage of a broker that spools 100 MB and 6 000 ranges per second. Yields the status of every second.
    fn outage(merges: bool, seconds: u64) -> impl Iterator<Item = (u64, SpoolStatus)> {
        let (mut observer, start) = (Observer::default(), Instant::now());
        (0..=seconds).map(move |second| {
            let live_bytes = second * GB / 10;
            // A merge takes the uploads of 20 s, whose objects remain until it ends. Every 64 merges are merged again.
            let (rounds, unmerged) = if merges { (second / 20, second % 20) } else { (0, second) };
            let ranges = unmerged * 6_000 + (rounds % 64) * 2_000 + rounds / 64 * 4_000;
            let bytes = live_bytes + if merges && unmerged > 10 { GB } else { 0 };
            let totals =
                Totals { objects: second, bytes, held_bytes: bytes, live_bytes, ranges, ..Totals::default() };
            let capacity = Capacity {
                used_bytes: bytes,
                room_bytes: 300 * GB - bytes,
                max_ranges: 1_000_000,
                brokers: 1,
            };
            (second, observer.observe_totals(totals, capacity, start + Duration::from_secs(second)))
        })
    }

    #[test]
    fn without_merging_the_range_limit_bounds_the_spool() {
        let (_, status) = outage(false, 100).last().unwrap();
        assert!(status.is_bound_by_ranges && !status.is_out_of_ranges);
        assert_eq!(status.full_in, Some(Duration::from_secs(67)));
        let (_, status) = outage(false, 167).last().unwrap();
        assert_eq!((status.is_out_of_ranges, status.room_bytes), (true, 0));
    }

    #[test]
    fn with_merging_the_disk_space_bounds_the_spool() {
        for (second, status) in outage(true, 2_900).skip(60) {
            assert!(!status.is_bound_by_ranges && status.stored_in.is_none(), "{second}: {status:?}");
            let full_at = second + status.full_in.expect("the spool grows").as_secs();
            assert!((2_990..=3_001).contains(&full_at), "{second}: {status:?}");
        }
    }

    #[test]
    fn an_estimate_follows_a_backlog_from_the_moment_at_which_it_begins_to_shrink() {
        let (mut trend, start) = (Trend::default(), Instant::now());
        let mut note = |second, value| trend.note(value, start + Duration::from_secs(second));
        assert_eq!([note(0, 0), note(10, 500), note(20, 1_000)], [0.0, 50.0, 50.0]);
        assert_eq!([note(21, 1_000), note(23, 800)][1], -100.0);
        assert_eq!(note(60, 800), 0.0, "nothing has changed lately");
        assert_eq!(time_for(800, 100.0), Some(Duration::from_secs(8)));
        assert_eq!([time_for(800, 0.0), time_for(800, -1.0), time_for(0, -1.0)], [None; 3]);
    }
}
