//! The minimum transfer rate of a client that holds memory.

use std::time::Duration;

use tokio::time::Instant;

/// The rate that a client must sustain while other connections wait for the memory that it holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MinTransferRate {
    /// Interval between checks.
    pub(crate) every: Duration,
    /// Bytes that must be transferred in each interval.
    pub(crate) bytes: usize,
}

/// Below the rate of any realistic link, and above that of a client that only keeps its connection alive.
pub(crate) const MIN_RATE: MinTransferRate =
    MinTransferRate { every: Duration::from_secs(1), bytes: 64 << 10 };

/// For small requests, where a short stall of a slow link can exceed the transfer time.
pub(crate) const MIN_RATE_SMALL: MinTransferRate =
    MinTransferRate { every: Duration::from_secs(5), bytes: 8 << 10 };

/// Tracks the progress of one transfer.
#[derive(Debug)]
pub(crate) struct TransferMonitor {
    stall: Duration,
    min_rate: MinTransferRate,
    last_byte: Instant,
    last_check: Instant,
    bytes: usize,
}

/// Whether the connection stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The transfer continues.
    Continue,
    /// No byte for the whole stall time.
    Stalled,
    /// Too few bytes while other connections wait.
    TooSlow,
}

impl TransferMonitor {
    /// For a client that may be silent for `stall`, and must sustain `min_rate` while other connections wait.
    pub(crate) fn new(stall: Duration, min_rate: MinTransferRate, now: Instant) -> Self {
        Self { stall, min_rate, last_byte: now, last_check: now, bytes: 0 }
    }

    /// The rate that is required while other connections wait.
    pub(crate) fn min_rate(&self) -> MinTransferRate {
        self.min_rate
    }

    /// How long the peer may be silent.
    pub(crate) fn stall(&self) -> Duration {
        self.stall
    }

    /// How long to wait for bytes before the transfer is checked.
    pub(crate) fn check_interval(&self) -> Duration {
        self.min_rate.every.min(self.stall)
    }

    /// Checks the transfer after `bytes` more, which is 0 after a timeout. `wanted` is true if other connections wait for its memory.
    pub(crate) fn judge(&mut self, now: Instant, bytes: usize, wanted: bool) -> Verdict {
        if bytes > 0 {
            self.last_byte = now;
            self.bytes += bytes;
        } else if now - self.last_byte >= self.stall {
            return Verdict::Stalled;
        }
        if now - self.last_check < self.min_rate.every {
            return Verdict::Continue;
        }
        self.last_check = now;
        let slow = std::mem::take(&mut self.bytes) < self.min_rate.bytes;
        if slow && wanted { Verdict::TooSlow } else { Verdict::Continue }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALL: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn a_trickling_peer_stays_until_others_wait_for_its_memory() {
        let start = Instant::now();
        let mut pace = TransferMonitor::new(STALL, MIN_RATE, start);
        for second in 1..100 {
            assert_eq!(pace.judge(start + MIN_RATE.every * second, 1, false), Verdict::Continue);
        }
        assert_eq!(pace.judge(start + MIN_RATE.every * 100, 1, true), Verdict::TooSlow);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_at_the_minimum_rate_continues_and_a_stalled_one_times_out() {
        let start = Instant::now();
        let mut pace = TransferMonitor::new(STALL, MIN_RATE, start);
        for second in 1..100 {
            assert_eq!(pace.judge(start + MIN_RATE.every * second, MIN_RATE.bytes, true), Verdict::Continue);
        }
        assert_eq!(pace.judge(start + MIN_RATE.every * 128, 0, false), Verdict::Continue);
        assert_eq!(pace.judge(start + MIN_RATE.every * 129, 0, false), Verdict::Stalled);
    }
}
