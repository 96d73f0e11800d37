//! Keeps a leader without a majority from preventing an election.
//!
//! A follower rejects candidates for as long as it hears the leader. If the other voters need that follower for a majority, nobody is
//! elected. A leader whose lease has expired therefore probes the voters with a request that renews no lease, and sends neither
//! heartbeats nor entries while no majority responds.
//!
//! openraft's `quorum_loss_probe_interval` pauses for a fixed time instead. It would turn every interruption that just exceeds the
//! lease into an election, because the leader could not notice that its majority has returned.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Level;
use futures::stream::{FuturesUnordered, StreamExt as _};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::config::LEASE_HEARTBEATS;
use crate::network::Request;
use crate::quorum::{Quorum, raft_id_of};

/// The term in which this member, as the leader, sends neither heartbeats nor entries. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PausedTerm(Arc<Mutex<Option<u64>>>);

impl PausedTerm {
    pub(crate) fn is(&self, term: u64) -> bool {
        *self.0.lock() == Some(term)
    }

    /// Returns the previous value.
    fn replace(&self, term: Option<u64>) -> Option<u64> {
        std::mem::replace(&mut *self.0.lock(), term)
    }
}

/// Whether `members` are a majority of each set of voters. There are two sets while the voters change.
fn is_majority(members: &BTreeSet<u64>, configs: &[BTreeSet<u64>]) -> bool {
    configs.iter().all(|voters| voters.intersection(members).count() > voters.len() / 2)
}

impl Quorum {
    /// Pauses and resumes this member's replication, until the member stops.
    pub(crate) async fn pause_without_majority(self, heartbeat: Duration) -> Result<(), Infallible> {
        let (inner, lease) = (self.inner(), heartbeat * LEASE_HEARTBEATS);
        let watch = async {
            loop {
                let remaining_lease = lease.saturating_sub(self.silence());
                if !remaining_lease.is_zero() {
                    inner.paused.replace(None);
                    sleep(remaining_lease).await;
                    continue;
                }
                let next_probe = Instant::now() + heartbeat;
                if let Some(term) = self.led_term() {
                    self.probe_majority(term, heartbeat).await;
                }
                sleep_until(next_probe).await;
            }
        };
        inner.stopped.run_until_cancelled(watch).await;
        Ok(())
    }

    fn led_term(&self) -> Option<u64> {
        let receiver = self.inner().raft.metrics();
        let metrics = receiver.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.current_term)
    }

    async fn probe_majority(&self, term: u64, limit: Duration) {
        let inner = self.inner();
        if self.reaches_majority(limit).await {
            if inner.paused.replace(None) == Some(term) {
                info!(term, "the quorum leader can reach a majority of the voters again");
                // Fails only if the member has stopped.
                let _ = inner.raft.trigger().heartbeat().await;
            }
        } else if inner.paused.replace(Some(term)) != Some(term) {
            warn!(
                term,
                "the quorum leader cannot reach a majority of the voters; allowing them to elect another leader"
            );
        }
    }

    async fn reaches_majority(&self, limit: Duration) -> bool {
        let inner = self.inner();
        let membership = inner.raft.metrics().borrow_watched().membership_config.clone();
        // The first release knows only `ReadIndex`, which a node also answers after it has lost the voter's directory.
        let probe =
            if inner.machine.level() > Level::FIRST { Request::Supported } else { Request::ReadIndex };
        let others = self.voters().into_iter().filter(|voter| raft_id_of(voter) != inner.member);
        let mut probes: FuturesUnordered<_> = others
            .map(async |voter| {
                let answer = inner.network.call(&voter, probe.clone(), limit).await;
                inner.silences.record(&voter, answer.as_ref().err());
                answer.is_ok().then(|| raft_id_of(&voter))
            })
            .collect();
        let mut reached = BTreeSet::from([inner.member]);
        while !is_majority(&reached, membership.membership().get_joint_config()) {
            let Some(voter) = probes.next().await else { return false };
            reached.extend(voter);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_voters_needs_both_majorities() {
        let configs = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        assert!(is_majority(&BTreeSet::from([1, 2]), &configs[..1]));
        assert!(!is_majority(&BTreeSet::from([1, 4]), &configs[..1]), "4 is not a voter");
        assert!(!is_majority(&BTreeSet::from([1, 2]), &configs));
        assert!(is_majority(&BTreeSet::from([1, 2, 4]), &configs));
    }
}
