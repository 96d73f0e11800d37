use std::time::Duration;

use tokio::time::Instant;

/// The timeout where the owner's own disk is fast.
pub(crate) const SHORTEST: Duration = Duration::from_millis(300);
/// The timeout never grows beyond this: while a mirror that is needed does not answer, nothing is acknowledged.
const LONGEST: Duration = Duration::from_secs(5);
/// A mirror may take this many times as long as the slowest recent write to the owner's own disk.
const TIMES_OWN_DISK: u32 = 4;
/// How long a slow write counts, at least; it counts for twice as long at most.
const PERIOD: Duration = Duration::from_secs(30);

/// How long a mirror may owe an acknowledgement before it counts as slow, and the log rolls to a segment without it.
///
/// The timeout follows the owner's own disk. A roll creates connections, a segment and an upload, which adds disk
/// load. If all disks are slow, as when nodes share one, no other mirror is faster and rolls only make it
/// worse.
#[derive(Debug)]
pub(crate) struct AckTimeout {
    /// The slowest write of the present period, and of the one before.
    slowest: [Duration; 2],
    period_began: Instant,
}

impl AckTimeout {
    pub(crate) fn new(now: Instant) -> Self {
        Self { slowest: [Duration::ZERO; 2], period_began: now }
    }

    /// A write to the owner's own disk took this long.
    pub(crate) fn observe(&mut self, took: Duration, now: Instant) {
        let age = now.duration_since(self.period_began);
        if age >= PERIOD {
            let before = if age < 2 * PERIOD { self.slowest[0] } else { Duration::ZERO };
            *self = Self { slowest: [Duration::ZERO, before], period_began: now };
        }
        self.slowest[0] = self.slowest[0].max(took);
    }

    /// The timeout now, while the oldest write to the owner's own disk has been in flight for `in_flight`.
    pub(crate) fn get(&self, in_flight: Duration) -> Duration {
        let slowest = self.slowest[0].max(self.slowest[1]).max(in_flight);
        (slowest * TIMES_OWN_DISK).clamp(SHORTEST, LONGEST)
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
        timeout.observe(10 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
        timeout.observe(200 * MS, start);
        timeout.observe(10 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), 800 * MS);
        assert_eq!(timeout.get(500 * MS), 2000 * MS, "a write that has not ended counts too");
        timeout.observe(60_000 * MS, start);
        assert_eq!(timeout.get(Duration::ZERO), LONGEST);
    }

    #[test]
    fn slow_writes_are_forgotten() {
        let start = Instant::now();
        let mut timeout = AckTimeout::new(start);
        timeout.observe(500 * MS, start);
        timeout.observe(100 * MS, start + PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), 2000 * MS);
        timeout.observe(10 * MS, start + 2 * PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), 400 * MS);
        timeout.observe(10 * MS, start + 9 * PERIOD);
        assert_eq!(timeout.get(Duration::ZERO), SHORTEST);
    }
}
