//! Changes of the quorum's members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_image::Leaving;
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};

use crate::error::MembershipError;
use crate::network::Peer;
use crate::quorum::{Quorum, raft_id_of};
use crate::raft::TypeConfig;
use crate::transport::{node_id, raft_id};

impl Quorum {
    /// Adds a member as a voter; it must be running with [`crate::Formation::Join`]. Only the leader can.
    ///
    /// An earlier storage of the same node loses its vote in the same change. A voter that is known already gets
    /// the address that is given.
    ///
    /// # Errors
    /// With raft's reason, or when it has not caught up within `limit`.
    pub fn add_voter(&self, peer: Peer, limit: Duration) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let id = raft_id(peer.node, peer.directory);
            let (mut voters, half_done, address) = {
                let receiver = self.inner().raft.metrics();
                let metrics = receiver.borrow_watched();
                let membership = metrics.membership_config.membership();
                let configs = membership.get_joint_config();
                let voters: BTreeSet<u64> = configs.last().cloned().unwrap_or_default();
                (voters, configs.len() > 1, membership.get_node(&id).map(|node| node.addr.clone()))
            };
            let node = BasicNode { addr: peer.address };
            let raft = &self.inner().raft;
            if half_done {
                // Finish a membership change whose leader failed before the second step. Until then, commits
                // also need a majority of the former voters, some of which may be dead.
                let retain = self.excludes_a_decommissioned_voter(&voters);
                let rest = ChangeMembers::ReplaceAllVoters(voters);
                return self.changed(raft.change_membership(rest, retain), limit).await;
            }
            if voters.contains(&id) {
                if address.as_ref() == Some(&node.addr) {
                    return Ok(());
                }
                let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
                return self.changed(raft.change_membership(moved, false), limit).await;
            }
            voters.retain(|voter| node_id(*voter) != peer.node);
            voters.insert(id);
            let change = async {
                // First a learner that has caught up, so that the new voter never holds up a commit.
                raft.add_learner(id, node, true).await?;
                raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false).await
            };
            self.changed(change, limit).await
        })
    }

    /// Such a voter must remain a learner, as after [`Self::demote_voter`], because it learns from the log that it may stop.
    fn excludes_a_decommissioned_voter(&self, next_voters: &BTreeSet<u64>) -> bool {
        let image = self.image();
        let membership = self.inner().raft.metrics().borrow_watched().membership_config.clone();
        let mut excluded = membership.voter_ids().filter(|id| !next_voters.contains(id)).map(node_id);
        excluded.any(|node| {
            let leaving = image.broker(node).and_then(|broker| broker.leaving);
            leaving == Some(Leaving::Decommission) || image.is_decommissioned(node)
        })
    }

    /// Takes a voter out of the quorum. Only the leader can.
    ///
    /// # Errors
    /// With raft's reason, or when it is not committed within `limit`.
    pub fn remove_voter(&self, node: NodeId, limit: Duration) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let change = ChangeMembers::RemoveVoters(self.ids_of(node));
            self.changed(self.inner().raft.change_membership(change, false), limit).await
        })
    }

    /// Demotes a voter to a learner. Only the leader can do this.
    ///
    /// # Errors
    /// With raft's reason, or when it is not committed within `limit`.
    pub fn demote_voter(&self, node: NodeId, limit: Duration) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let change = ChangeMembers::RemoveVoters(self.ids_of(node));
            self.changed(self.inner().raft.change_membership(change, true), limit).await
        })
    }

    /// Takes a learner out of the quorum. Only the leader can.
    ///
    /// # Errors
    /// With raft's reason, or when it is not committed within `limit`.
    pub fn remove_learner(
        &self,
        node: NodeId,
        limit: Duration,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let change = ChangeMembers::RemoveNodes(self.ids_of(node));
            self.changed(self.inner().raft.change_membership(change, false), limit).await
        })
    }

    fn ids_of(&self, node: NodeId) -> BTreeSet<u64> {
        self.members().iter().filter(|peer| peer.node == node).map(raft_id_of).collect()
    }

    async fn changed<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
        limit: Duration,
    ) -> Result<(), MembershipError> {
        match tokio::time::timeout(limit, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(MembershipError(error.to_string())),
            Err(_) => Err(MembershipError(format!(
                "the change was not committed within {limit:?}, but may still take effect"
            ))),
        }
    }
}
