//! The time limits for holding requests that reach the next leader early.

use std::time::Duration;

use tokio::time::Instant;

/// How long an early request that reads from a partition is held.
pub(crate) const HOLD_LIMIT: Duration = Duration::from_secs(2);

/// How long a connection's fetches are not held again after a hold that was in vain.
const HOLD_INTERVAL: Duration = Duration::from_secs(10);

/// Limits the hold of early partitions over consecutive fetches of one connection. A fetch returns as soon as another partition has
/// records, so a limit for each fetch could hide an error from the client forever.
#[derive(Debug, Default)]
pub(crate) struct FetchHold {
    since: Option<Instant>,
}

impl FetchHold {
    /// Records whether a fetch has early partitions, and returns until when they may be held.
    pub(crate) fn update(&mut self, has_early: bool) -> Option<Instant> {
        if !has_early {
            self.since = None;
            return None;
        }
        let now = Instant::now();
        let since = self.since.filter(|since| now - *since < HOLD_INTERVAL).unwrap_or(now);
        self.since = Some(since);
        Some(since + HOLD_LIMIT).filter(|until| now < *until)
    }
}
