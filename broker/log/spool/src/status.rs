//! The numbers of a spool, with estimates from how they changed lately. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use aquifer_image::{Image, ObjectState};
use tokio::time::Instant;

/// Estimates follow the change within this time.
const TREND: Duration = Duration::from_secs(30);

/// What waits for the object store in the cluster, and how full this broker's spool is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpoolStatus {
    /// Size of this broker's copies, excerpts included.
    pub used_bytes: u64,
    /// How much more it can take: within `wal.spool.size` and `wal.spool.max.ranges`, and on its file system.
    pub room_bytes: u64,
    /// Whether `wal.spool.max.ranges` leaves less room than the others, if objects stay as they are.
    pub is_bound_by_ranges: bool,
    /// Whether `wal.spool.max.ranges` is reached.
    pub is_out_of_ranges: bool,
    /// When that room will be used up, if it shrinks as it did lately.
    pub full_in: Option<Duration>,
    /// Objects of all brokers that the store does not have yet.
    pub waiting_objects: u64,
    /// Their size, each counted once.
    pub waiting_bytes: u64,
    /// When the store will have them all, if they become fewer as they did lately.
    pub stored_in: Option<Duration>,
    /// Those of them that only one live broker holds.
    pub single_objects: u64,
    /// Those of them that no live broker holds: they cannot be read.
    pub unreadable_objects: u64,
}

/// Makes a status of each look.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    used: Trend,
    waiting: Trend,
}

impl Observer {
    pub(crate) fn look(
        &mut self,
        image: &Image,
        used_bytes: u64,
        room_bytes: u64,
        max_ranges: u64,
        now: Instant,
    ) -> SpoolStatus {
        let mut status = SpoolStatus { used_bytes, room_bytes, ..SpoolStatus::default() };
        let mut ranges = 0;
        for (object, parked) in image.backlog() {
            if let Some(ObjectState::Committed { live_ranges, .. }) = image.object(object) {
                ranges += live_ranges;
            }
            let live = parked.holders.iter().filter(|holder| image.is_live(**holder)).count();
            status.waiting_objects += 1;
            status.waiting_bytes += parked.size_bytes;
            status.single_objects += u64::from(live == 1);
            status.unreadable_objects += u64::from(live == 0);
        }
        if let Some(range_bytes) = status.waiting_bytes.checked_div(ranges) {
            status.room_bytes = room_bytes.min(max_ranges.saturating_sub(ranges).saturating_mul(range_bytes));
            status.is_bound_by_ranges = status.room_bytes < room_bytes;
            status.is_out_of_ranges = ranges >= max_ranges;
        }
        let (growth, backlog) =
            (self.used.note(used_bytes, now), self.waiting.note(status.waiting_bytes, now));
        if status.waiting_objects > 0 {
            status.full_in = time_for(status.room_bytes, growth).filter(|_| backlog > 0.0);
            status.stored_in = time_for(status.waiting_bytes, -backlog);
        }
        status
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
    /// Adds a value. Gives the change per second since the highest recent value if this one is lower, else since the oldest one.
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
