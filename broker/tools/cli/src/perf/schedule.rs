//! When each record of a load test is due.
//!
//! At a fixed rate, the schedule does not depend on the responses. A record's latency starts when the record is due, so a stall of
//! the cluster counts for every record that had to wait for it. This avoids coordinated omission.

use std::ops::Range;
use std::time::Duration;

/// How long after the end of the test the records that are overdue may still be sent.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// All times are relative to the start of the test.
pub(super) struct Schedule {
    /// Records per second. Without a rate, each record is due when a sender is free.
    rate: Option<u64>,
    duration: Duration,
    total: u64,
    batch_records: u64,
    next: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send the records with these numbers.
    Send(Range<u64>),
    WaitUntil(Duration),
    Stop,
}

impl Schedule {
    /// The test ends after `duration` or after `records`, whichever comes first.
    pub(super) fn new(rate: Option<u64>, duration: Duration, records: u64, batch_records: u64) -> Self {
        let total = rate.map_or(records, |rate| records.min(records_in(duration, rate)));
        Self { rate, duration, total, batch_records, next: 0 }
    }

    /// The next step of a sender that is free.
    pub(super) fn step(&mut self, now: Duration) -> Step {
        let end =
            self.duration.saturating_add(if self.rate.is_some() { CATCH_UP_LIMIT } else { Duration::ZERO });
        if self.next >= self.total || now >= end {
            return Step::Stop;
        }
        if let Some(due) = self.due(self.next).filter(|due| *due > now) {
            return Step::WaitUntil(due);
        }
        let first = self.next;
        self.next = self.due_by(now).clamp(first + 1, first.saturating_add(self.batch_records));
        Step::Send(first..self.next)
    }

    /// Ends the test early. No more records become due.
    pub(super) fn interrupt(&mut self, now: Duration) {
        self.total = self.due_by(now).max(self.next);
        self.duration = self.duration.min(now);
    }

    /// When a record is due, at a fixed rate.
    pub(super) fn due(&self, record: u64) -> Option<Duration> {
        let nanos = u128::from(record) * NANOS_PER_SECOND / u128::from(self.rate?);
        Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    /// The records that were due but not sent, at a fixed rate.
    pub(super) fn unsent(&self) -> Option<Range<u64>> {
        self.rate.map(|_| self.next..self.total)
    }

    fn due_by(&self, now: Duration) -> u64 {
        self.rate.map_or(self.total, |rate| self.total.min(records_in(now, rate).saturating_add(1)))
    }
}

fn records_in(time: Duration, rate: u64) -> u64 {
    u64::try_from(time.as_nanos().saturating_mul(rate.into()) / NANOS_PER_SECOND).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_stall_does_not_postpone_the_due_times() {
        let mut schedule = Schedule::new(Some(100), ms(10_000), u64::MAX, 150);
        assert_eq!([schedule.step(ms(0)), schedule.step(ms(1))], [Step::Send(0..1), Step::WaitUntil(ms(10))]);
        assert_eq!(
            [schedule.step(ms(2000)), schedule.step(ms(2000))],
            [Step::Send(1..151), Step::Send(151..201)]
        );
        assert_eq!(schedule.due(1), Some(ms(10)));
        assert_eq!(schedule.step(ms(14_000)), Step::Send(201..351));
        assert_eq!((schedule.step(ms(15_000)), schedule.unsent()), (Step::Stop, Some(351..1000)));
    }

    #[test]
    fn without_a_rate_full_batches_are_sent_until_a_limit_is_reached() {
        let mut schedule = Schedule::new(None, ms(1000), 15, 10);
        let steps = [0, 1, 2].map(|now| schedule.step(ms(now)));
        assert_eq!((steps, schedule.unsent()), ([Step::Send(0..10), Step::Send(10..15), Step::Stop], None));
        assert_eq!(Schedule::new(None, ms(1000), 15, 10).step(ms(1000)), Step::Stop);
    }

    #[test]
    fn an_interruption_ends_the_schedule() {
        for rate in [None, Some(100)] {
            let mut schedule = Schedule::new(rate, ms(10_000), u64::MAX, 1000);
            assert!(matches!(schedule.step(ms(500)), Step::Send(_)));
            schedule.interrupt(ms(501));
            assert_eq!(schedule.step(ms(502)), Step::Stop);
        }
    }
}
