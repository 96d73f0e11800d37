//! Leadership: transfers, campaigns, and waiting for changes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use aquifer_types::NodeId;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::time::sleep;

use crate::network::Peer;
use crate::quorum::{Quorum, Role, raft_id_of};
use crate::transport::{node_id, peer};

/// A voter can take over leadership immediately if its silence and its lag are within these limits.
const HEIR_SILENCE: Duration = Duration::from_secs(1);
const HEIR_LAG: u64 = 100;
/// How often a member checks that it has enough free space to lead.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Quorum {
    /// Requests a leadership transfer to `node`, if this member leads and `node` is another voter.
    pub fn transfer_lead(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if node == self.inner().node || !self.status().voters.contains(&node) {
                return;
            }
            // A stopped member is not the leader, so errors can be ignored.
            let heir = self.members().iter().filter(|peer| peer.node == node).map(raft_id_of).next();
            if let Some(heir) = heir {
                let _ = self.inner().raft.trigger().transfer_leader(heir).await;
            }
        })
    }

    /// If this member leads, transfers leadership and waits up to `limit` for a new leader. This avoids an
    /// election timeout at shutdown.
    pub fn resign(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let status = self.status();
            // The next voter in the order of ids, so that two controllers that keep resigning do not take turns.
            let me = self.inner().node;
            let another = |voters: &[NodeId]| {
                voters.iter().copied().filter(|voter| *voter != me).min_by_key(|voter| (*voter < me, *voter))
            };
            let current = self.current_voters(HEIR_SILENCE, HEIR_LAG);
            let heir = another(&current).or_else(|| another(&status.voters));
            let (true, Some(heir)) = (status.role == Role::Leader, heir) else { return };
            self.transfer_lead(heir).await;
            let mut metrics = self.inner().raft.server_metrics();
            let me = self.inner().member;
            let handed_over = async {
                while metrics.borrow_and_update().current_leader == Some(me)
                    && metrics.changed().await.is_ok()
                {}
            };
            if tokio::time::timeout(limit, handed_over).await.is_err() {
                tracing::warn!(node = %self.inner().node, %heir, "the transfer of the metadata quorum leadership timed out");
            }
        })
    }

    /// Waits for a leader other than `than`, and returns it.
    pub(crate) async fn other_leader(&self, than: NodeId) -> NodeId {
        let mut metrics = self.inner().raft.server_metrics();
        loop {
            let leader = metrics.borrow_and_update().current_leader.map(node_id);
            if let Some(other) = leader.filter(|leader| *leader != than) {
                return other;
            }
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resigns whenever this member leads with a full disk. It would otherwise reject every proposal, while
    /// its heartbeats prevent an election.
    pub(crate) async fn resign_on_full_disk(self) -> Result<(), Infallible> {
        let stopped = self.inner().stopped.clone();
        let watch = async {
            loop {
                sleep(SPACE_CHECK_INTERVAL).await;
                let Err(full) = self.check_space() else { continue };
                for heir in self.current_voters(HEIR_SILENCE, HEIR_LAG) {
                    if self.role() != Role::Leader {
                        break;
                    }
                    if heir != self.node() {
                        tracing::warn!(%heir, reason = %full, "transferring the leadership of the metadata quorum to another voter");
                        self.transfer_lead(heir).await;
                        sleep(HEIR_SILENCE).await;
                    }
                }
            }
        };
        stopped.run_until_cancelled(watch).await;
        Ok(())
    }

    /// The leader and its term, if the leader is another member.
    pub(crate) fn followed(&self) -> Option<(Peer, u64)> {
        let receiver = self.inner().raft.metrics();
        let metrics = receiver.borrow_watched();
        let id = metrics.current_leader.filter(|id| *id != self.inner().member)?;
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some((peer(id, node), metrics.current_term))
    }

    /// The voters, in Raft's order.
    pub(crate) fn voters(&self) -> Vec<Peer> {
        let receiver = self.inner().raft.metrics();
        let metrics = receiver.borrow_watched();
        let membership = metrics.membership_config.membership();
        let ids: BTreeSet<u64> = membership.voter_ids().collect();
        ids.into_iter().filter_map(|id| Some(peer(id, membership.get_node(&id)?))).collect()
    }

    /// This member, without its address.
    pub(crate) fn me(&self) -> Peer {
        Peer { node: self.node(), directory: self.directory(), address: String::new() }
    }

    /// Starts an election immediately, ignoring the lease of the leader of `term`. Does nothing if a later
    /// term is known, or if the disk is too full to accept proposals.
    pub(crate) async fn campaign(&self, term: u64) {
        let (vote, known, state) = {
            let receiver = self.inner().raft.metrics();
            let metrics = receiver.borrow_watched();
            (metrics.vote, metrics.current_term, metrics.state)
        };
        let may_lead = self.check_space().is_ok() && self.check_candidate(self.inner().log.last()).is_ok();
        if known != term || Role::of(state) != Role::Follower || !may_lead {
            return;
        }
        tracing::info!(node = %self.node(), after = term, "starting an election for the leadership of the metadata quorum");
        let request = TransferLeaderRequest::new(vote, self.inner().member, None);
        let refused = match self.inner().raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => return,
            // The vote has changed, because another member is already campaigning.
            Ok(Err(error)) => error.to_string(),
            // The member has stopped.
            Err(error) => error.to_string(),
        };
        tracing::debug!(refused, "could not start an election");
    }

    /// This member's role, as in [`Self::status`].
    pub fn role(&self) -> Role {
        Role::of(self.inner().raft.server_metrics().borrow_watched().state)
    }

    /// Waits until this member's role differs from `than`, without a time limit.
    pub fn other_role(&self, than: Role) -> BoxFuture<'_, Role> {
        Box::pin(async move {
            let mut metrics = self.inner().raft.server_metrics();
            loop {
                let role = Role::of(metrics.borrow_and_update().state);
                if role != than {
                    return role;
                }
                if metrics.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }
}
