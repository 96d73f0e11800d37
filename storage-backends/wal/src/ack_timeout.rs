use std::time::Duration;

use tokio::time::Instant;

/// The timeout while commits are fast.
pub(crate) const SHORTEST: Duration = Duration::from_millis(300);
/// The timeout never grows beyond this: while a mirror that is needed does not answer, nothing is acknowledged.
const LONGEST: Duration = Duration::from_secs(5);
/// A mirror may take this many times as long as the slowest recent write.
const TIMES_SLOWEST: u32 = 4;
/// A commit counts with at most this time, which covers one retransmission by TCP.
const LONGEST_COMMIT: Duration = Duration::from_millis(250);
/// How long a slow write to the owner's disk counts at least. It counts for twice as long at most.
const DISK_PERIOD: Duration = Duration::from_secs(30);
/// The same for the mirrors. Congestion ends with the load, and from then on a dead mirror must be replaced quickly again.
const MIRROR_PERIOD: Duration = Duration::from_secs(3);

/// How long a mirror may owe an acknowledgement before it counts as slow, and the log rolls to a segment without it.
///
/// A roll creates connections, a segment and an upload, and may cost a copy. That helps only if the mirror is the exception. If the
/// network is congested or all disks are slow, the producers must wait instead. The timeout therefore follows:
///
/// - the slowest recent write to the owner's own disk, and to the mirror that was the first to acknowledge it;
/// - the oldest write that is in flight on the owner's disk, or on all mirrors if there are several;
/// - the slowest recent commit, up to a timeout of 1 s. Packet loss delays one mirror at a time, but so does a failing disk.
#[derive(Debug)]
pub(crate) struct AckTimeout {
    disk: Slowest,
    mirrors: Slowest,
}

impl AckTimeout {
    pub(crate) fn new(now: Instant) -> Self {
        Self { disk: Slowest::new(DISK_PERIOD, now), mirrors: Slowest::new(MIRROR_PERIOD, now) }
    }

    /// A write to the owner's own disk took this long.
    pub(crate) fn observe_disk(&mut self, took: Duration, now: Instant) {
        self.disk.observe(took, now);
    }

    /// The first acknowledgement of a frame took this long.
    pub(crate) fn observe_fastest_mirror(&mut self, took: Duration, now: Instant) {
        self.mirrors.observe(took, now);
    }

    /// A commit took this long.
    pub(crate) fn observe_commit(&mut self, took: Duration, now: Instant) {
        self.mirrors.observe(took.min(LONGEST_COMMIT), now);
    }

    /// The timeout now, while the oldest write that counts has been in flight for `in_flight`.
    pub(crate) fn get(&self, in_flight: Duration) -> Duration {
        let slowest = self.disk.get().max(self.mirrors.get()).max(in_flight);
        (slowest * TIMES_SLOWEST).clamp(SHORTEST, LONGEST)
    }
}

/// The longest of the recent durations.
#[derive(Debug)]
struct Slowest {
    period: Duration,
    period_began: Instant,
    in_period: Duration,
    in_period_before: Duration,
}

impl Slowest {
    fn new(period: Duration, now: Instant) -> Self {
        Self { period, period_began: now, in_period: Duration::ZERO, in_period_before: Duration::ZERO }
    }

    fn observe(&mut self, took: Duration, now: Instant) {
        let age = now.duration_since(self.period_began);
        if age >= self.period {
            let in_period_before = if age < 2 * self.period { self.in_period } else { Duration::ZERO };
            *self = Self { in_period_before, ..Self::new(self.period, now) };
        }
        self.in_period = self.in_period.max(took);
    }

    fn get(&self) -> Duration {
        self.in_period.max(self.in_period_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_timeout_follows_the_slowest_recent_write() {
        let start = Instant::now();
        let mut timeout = AckTimeout::new(start);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
        timeout.observe_disk(10 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
        timeout.observe_disk(200 * MS, start);
        timeout.observe_disk(10 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), 800 * MS);
        assert_eq!(timeout.get(500 * MS), 2000 * MS, "a write that has not ended counts too");
        timeout.observe_disk(60_000 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), LONGEST);
    }

    #[test]
    fn a_slow_commit_alone_extends_the_timeout_to_at_most_a_second() {
        let start = Instant::now();
        let mut timeout = AckTimeout::new(start);
        timeout.observe_commit(900 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), 1000 * MS);
    }

    #[test]
    fn congestion_is_forgotten_soon_after_it_has_ended() {
        let start = Instant::now();
        let mut timeout = AckTimeout::new(start);
        timeout.observe_fastest_mirror(900 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), 3600 * MS);
        timeout.observe_fastest_mirror(MS, start + 2 * MIRROR_PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
    }

    #[test]
    fn slow_writes_are_forgotten() {
        let start = Instant::now();
        let mut timeout = AckTimeout::new(start);
        timeout.observe_disk(500 * MS, start);
        timeout.observe_disk(100 * MS, start + DISK_PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), 2000 * MS);
        timeout.observe_disk(10 * MS, start + 2 * DISK_PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), 400 * MS);
        timeout.observe_disk(10 * MS, start + 9 * DISK_PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
    }
}
