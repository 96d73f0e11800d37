//! How far merging has fallen behind a broker's uploads, and the resulting pressure on its producers.
//!
//! The backlog counts the ranges that were uploaded since the merger last found nothing to do, less the work that it has done since.
//! Ranges that no pass can reduce, that came from another broker, or that an outage has left therefore throttle no producer.

use tokio::time::Instant;

/// The state of a merger that has had small ranges to merge in every round since a given time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backlog {
    pub(crate) since: Instant,
    /// The number of ranges above which producers are throttled.
    pub(crate) limit: u64,
    pub(crate) ranges: u64,
    /// The size of these ranges.
    bytes: u64,
    /// Whether the throttling has been logged.
    pub(crate) is_reported: bool,
}

impl Backlog {
    pub(crate) fn new(since: Instant) -> Self {
        Self { since, limit: u64::MAX, ranges: 0, bytes: 0, is_reported: false }
    }

    pub(crate) fn uploaded(&mut self, bytes: u64) {
        self.ranges += 1;
        self.bytes += bytes;
    }

    /// Credits a merge with its ranges or its bytes, whichever is more. Passes take the oldest ranges first, which are few and large after
    /// an outage. A merger that copies more bytes than arrive will catch up all the same.
    pub(crate) fn merged(&mut self, ranges: u64, bytes: u64) {
        let by_bytes = bytes as f64 / self.bytes.max(1) as f64 * self.ranges as f64;
        self.reduce_to(self.ranges.saturating_sub(ranges.max(by_bytes as u64)));
    }

    pub(crate) fn reduce_to(&mut self, ranges: u64) {
        if ranges < self.ranges {
            self.bytes = (self.bytes as f64 * ranges as f64 / self.ranges as f64) as u64;
            self.ranges = ranges;
        }
    }

    /// The backlog in percent of its limit.
    pub(crate) fn percent(&self) -> u64 {
        self.ranges * 100 / self.limit.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backlog after 100 periods, in each of which 100 ranges of 1 000 bytes arrive.
    fn percent_after(merged_ranges: u64, merged_bytes: u64) -> u64 {
        let mut backlog = Backlog { limit: 1_000, ..Backlog::new(Instant::now()) };
        for _ in 0..100 {
            (0..100).for_each(|_| backlog.uploaded(1_000));
            backlog.merged(merged_ranges, merged_bytes);
        }
        backlog.percent()
    }

    #[test]
    fn the_backlog_grows_only_if_merging_is_slower_in_both_ranges_and_bytes() {
        assert_eq!(percent_after(100, 1_000), 0);
        assert_eq!(percent_after(3, 100_000), 0);
        assert_eq!(percent_after(80, 80_000), 200);
    }
}
