//! The rate at which the store takes uploads. Producers are throttled to it while too much is waiting. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// A store counts as unavailable after this time without a finished upload.
pub(crate) const UNAVAILABLE_AFTER: Duration = Duration::from_secs(2);
/// The weight of an upload relative to the next one.
const DECAY: f64 = 0.75;

/// A moving average over recent uploads.
#[derive(Debug, Default)]
pub(crate) struct UploadRate {
    /// Uploads in flight.
    uploads: usize,
    /// When the last upload ended, or the first one began after a pause.
    since: Option<Instant>,
    seconds: f64,
    bytes: f64,
}

impl UploadRate {
    /// Notes that an upload begins.
    pub(crate) fn begins(&mut self, now: Instant) {
        if self.uploads == 0 {
            self.since = Some(now);
        }
        self.uploads += 1;
    }

    /// Notes that the oldest upload has ended, of an object of this size.
    pub(crate) fn ends(&mut self, bytes: u64, now: Instant) {
        // Uploads overlap, so each counts with the time since the end of the one before.
        let time = self.time(now);
        (self.seconds, self.bytes) = match time < UNAVAILABLE_AFTER {
            true => (self.seconds * DECAY + time.as_secs_f64(), self.bytes * DECAY + bytes as f64),
            // The store was unavailable: this time says nothing about its rate.
            false => (0.0, 0.0),
        };
        self.uploads -= 1;
        self.since = Some(now);
    }

    fn is_unavailable(&self, now: Instant) -> bool {
        self.uploads > 0 && self.time(now) >= UNAVAILABLE_AFTER
    }

    /// How long the store needs for this many bytes. Zero while it is unavailable, or its rate is not known.
    pub(crate) fn time_for(&self, bytes: u64, now: Instant) -> Duration {
        if self.is_unavailable(now) || self.bytes == 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(self.seconds * bytes as f64 / self.bytes).unwrap_or(Duration::MAX)
    }

    fn time(&self, now: Instant) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now.duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const STEP: Duration = Duration::from_millis(100);

    #[test]
    fn concurrent_uploads_share_the_time() {
        let (mut rate, mut now) = (UploadRate::default(), Instant::now());
        (0..4).for_each(|_| rate.begins(now));
        for _ in 0..20 {
            now += STEP;
            rate.ends(32 * MB, now);
            rate.begins(now);
        }
        let time = rate.time_for(32 * MB, now);
        assert!((99..=101).contains(&time.as_millis()), "{time:?}");
        assert_eq!(rate.time_for(0, now), Duration::ZERO);
    }

    #[test]
    fn small_uploads_hardly_change_the_rate() {
        let (mut rate, mut now) = (UploadRate::default(), Instant::now());
        for bytes in [1_000, 1_000, 1_000, 1_000, 32 * MB] {
            // A pause between two uploads does not count.
            now += Duration::from_secs(30);
            rate.begins(now);
            now += STEP;
            rate.ends(bytes, now);
        }
        let time = rate.time_for(32 * MB, now);
        assert!((100..400).contains(&time.as_millis()), "{time:?}");
    }

    #[test]
    fn a_store_that_was_unavailable_does_not_count_as_slow() {
        let (mut rate, start) = (UploadRate::default(), Instant::now());
        rate.begins(start);
        rate.ends(32 * MB, start + STEP);
        (0..2).for_each(|_| rate.begins(start + STEP));
        assert!(!rate.is_unavailable(start + STEP));
        let back = start + Duration::from_secs(60);
        assert!(rate.is_unavailable(back));
        assert_eq!(rate.time_for(MB, back), Duration::ZERO);
        rate.ends(32 * MB, back);
        assert!(!rate.is_unavailable(back));
        assert_eq!(rate.time_for(MB, back), Duration::ZERO, "the minute does not count");
        rate.ends(32 * MB, back + STEP);
        assert_eq!(rate.time_for(32 * MB, back + STEP), STEP);
        assert!(!rate.is_unavailable(back + Duration::from_secs(60)), "no upload is in flight");
    }
}
