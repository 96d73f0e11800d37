//! Tracks unresponsive members, so that the leader logs the start and the end of an outage once each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::network::{CallError, Peer};
use crate::quorum::raft_id_of;

/// Shorter silences, such as a restart, are not logged.
const LOG_AFTER: Duration = Duration::from_secs(3);

/// The members, by raft's id, whose last call had no answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silences(Arc<Mutex<BTreeMap<u64, Silence>>>);

#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    told: bool,
}

impl Silences {
    /// Records the result of a call to `peer`, and logs the start or the end of an outage.
    pub(crate) fn record(&self, peer: &Peer, failure: Option<&CallError>) {
        let Peer { node, address, .. } = peer;
        if let Some(error) = failure {
            if let Some(lasted) = self.record_failure(raft_id_of(peer)) {
                warn!(controller = %node, %address, ?lasted, %error, "the quorum leader cannot reach a controller");
            }
        } else if let Some(after) = self.ends(raft_id_of(peer)) {
            info!(controller = %node, %address, ?after, "the quorum leader can reach a controller again");
        }
    }

    /// Records a failed call to `member`. Returns the duration of its silence if that should be logged now.
    fn record_failure(&self, member: u64) -> Option<Duration> {
        let mut silences = self.lock();
        let silence = silences.entry(member).or_insert(Silence { since: Instant::now(), told: false });
        let lasted = silence.since.elapsed();
        if silence.told || lasted < LOG_AFTER {
            return None;
        }
        silence.told = true;
        Some(lasted)
    }

    /// Records a response from `member`. Returns the duration of its silence if that was logged.
    pub(crate) fn ends(&self, member: u64) -> Option<Duration> {
        let silence = self.lock().remove(&member)?;
        silence.told.then(|| silence.since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Silence>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_silence_is_reported_once_and_so_is_its_end() {
        let silences = Silences::default();
        let heartbeat = Duration::from_millis(500);
        let mut told = Vec::new();
        for _ in 0..20 {
            told.extend(silences.record_failure(1));
            tokio::time::sleep(heartbeat).await;
        }
        assert_eq!(told, [LOG_AFTER]);
        assert_eq!(silences.ends(1), Some(20 * heartbeat));
        assert_eq!(silences.ends(1), None);
    }

    #[tokio::test(start_paused = true)]
    async fn short_silences_are_not_reported_and_members_are_tracked_separately() {
        let silences = Silences::default();
        for _ in 0..10 {
            assert_eq!(silences.record_failure(1), None);
            tokio::time::sleep(LOG_AFTER / 2).await;
            assert_eq!(silences.record_failure(2), None);
            assert_eq!(silences.ends(1), None);
            assert_eq!(silences.ends(2), None);
        }
    }
}
