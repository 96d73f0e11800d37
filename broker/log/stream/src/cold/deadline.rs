//! How long a fetch waits for records from objects. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The additional time for the read that confirms an error. Without it, a slow store would hide a damaged object from its consumers.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(10);

/// The deadlines of the steps of one read. Data that arrives later is cached for the next read.
///
/// With a given time of *t*, a read waits for at most 2.5 *t*. Only a host that is too busy to meet a deadline extends that, by at most
/// 3 *t* in addition to its own delay. A damaged or missing object adds 10 s.
#[derive(Debug, Clone, Copy)]
pub struct FetchDeadline {
    began: Instant,
    wait: Duration,
}

impl FetchDeadline {
    /// How long reads from objects may delay the other partitions of a fetch. It equals the clients' default wait for new records.
    pub const WAIT: Duration = Duration::from_millis(500);

    /// For a read that begins `now`, and should end at `until`.
    pub fn new(now: Instant, until: Instant) -> Self {
        Self { began: now, wait: until.duration_since(now) }
    }

    /// For the answers of former leaders.
    pub(super) fn for_former_leaders(self) -> Instant {
        self.end()
    }

    /// For manifests and indexes. One that does not arrive must leave time for the blocks of the other streams.
    pub(super) fn for_planning(self, now: Instant) -> Instant {
        self.end() - self.end().duration_since(now) / 2
    }

    /// For blocks. On a busy host, planning can use up the time, and the blocks take as long again. A small cache would evict them
    /// before the next read.
    pub(super) fn for_blocks(self, now: Instant) -> Instant {
        self.end().max(now + (now - self.began).clamp(self.wait / 2, 4 * self.wait))
    }

    /// For the aborted transactions of records that may have arrived at the last moment, or for the read that confirms damage.
    pub fn for_completion(self, now: Instant, is_damaged: bool) -> Instant {
        self.end().max(now + self.wait / 2) + if is_damaged { CONFIRMATION_WAIT } else { Duration::ZERO }
    }

    fn end(self) -> Instant {
        self.began + self.wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_end_within_the_stated_limits() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let deadline = FetchDeadline::new(began, began + FetchDeadline::WAIT);
        let ends_from = |ms| {
            let planned = deadline.for_planning(at(ms)).max(at(ms));
            let read = deadline.for_blocks(planned);
            [planned, read, deadline.for_completion(read, false)]
        };
        assert_eq!(ends_from(0), [250, 500, 750].map(at));
        assert_eq!(ends_from(500), [500, 1_000, 1_250].map(at), "a former leader does not answer");
        assert_eq!(ends_from(9_000), [9_000, 11_000, 11_250].map(at), "the host is overloaded");
        assert_eq!(deadline.for_completion(began, true), at(10_500));
    }
}
