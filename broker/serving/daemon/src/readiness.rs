//! Log lines for a running node that is not ready.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

/// A quorum member that has had no contact with its leader, or a leader with its majority, for this long may have stale metadata.
pub(crate) const LEADER_SILENCE: Duration = Duration::from_secs(5);
/// How long a node is not ready before that is logged.
const LOG_AFTER: Duration = Duration::from_secs(5);
/// The interval between further log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Decides when to log a node's readiness. Pure.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    unready: Option<Unready>,
}

#[derive(Debug)]
struct Unready {
    since: Instant,
    logged: Option<Instant>,
}

/// A change or reminder to log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadinessEvent {
    /// How long the node has not been ready, and why.
    NotReady(Duration, String),
    /// The node is ready again after this time.
    Ready(Duration),
}

impl Readiness {
    /// Records the node's current readiness.
    pub(crate) fn observe(&mut self, ready: Result<(), String>, now: Instant) -> Option<ReadinessEvent> {
        let Err(reason) = ready else {
            let before = self.unready.take()?;
            return before.logged.map(|_| ReadinessEvent::Ready(now - before.since));
        };
        let unready = self.unready.get_or_insert(Unready { since: now, logged: None });
        let due = unready.logged.map_or(unready.since + LOG_AFTER, |logged| logged + LOG_INTERVAL);
        (now >= due).then(|| {
            unready.logged = Some(now);
            ReadinessEvent::NotReady(now - unready.since, reason)
        })
    }
}

impl ReadinessEvent {
    pub(crate) fn log(&self) {
        match self {
            Self::NotReady(time, reason) => warn!(for_s = time.as_secs(), reason, "not ready"),
            Self::Ready(time) => info!(after_s = time.as_secs(), "ready again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_reason_is_logged_at_intervals_and_recovery_is_logged_once() {
        let (began, mut readiness) = (Instant::now(), Readiness::default());
        let mut observe = |second: u64, reason: Option<&str>| {
            let ready = reason.map_or(Ok(()), |reason| Err(reason.to_owned()));
            readiness.observe(ready, began + Duration::from_secs(second))
        };
        let not_ready = |for_s: u64, reason: &str| {
            Some(ReadinessEvent::NotReady(Duration::from_secs(for_s), reason.to_owned()))
        };
        assert_eq!(observe(0, None), None);
        assert_eq!(observe(1, Some("a moment")), None);
        assert_eq!(observe(3, None), None, "nothing was logged");
        assert_eq!(observe(10, Some("no leader")), None);
        assert_eq!(observe(15, Some("no leader")), not_ready(5, "no leader"));
        assert_eq!(observe(24, Some("not open")), None);
        assert_eq!(observe(25, Some("not open")), not_ready(15, "not open"));
        assert_eq!(observe(26, None), Some(ReadinessEvent::Ready(Duration::from_secs(16))));
        assert_eq!(observe(27, None), None);
    }
}
