//! Decides whether a node is admitted as a voter.

use std::time::Duration;

use aquifer_image::{Leaving, Rejection};
use aquifer_types::ClusterId;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::timeout;

use crate::transport::raft_id;
use crate::{CallError, Joining, NotJoined, Peer, Quorum};

/// A voter that responded within this time is considered alive.
const SILENCE: Duration = Duration::from_secs(1);
/// How long a joining member may take to catch up.
const JOIN_LIMIT: Duration = Duration::from_secs(30);

impl Quorum {
    /// Handles a member's request to become a voter. Runs on the leader.
    pub(crate) async fn admit(&self, joining: Joining) -> Result<Result<(), NotJoined>, CallError> {
        let Joining { peer, supported, origin } = joining;
        let node = peer.node;
        if let Some(problem) = origin.and_then(|origin| self.conflict_with(origin)) {
            let reason = format!(
                "node {node} cannot join the running metadata quorum, because its metadata.dir {problem}; check \
                 controller.quorum.bootstrap.servers, or move the contents of its metadata.dir away and start it again"
            );
            return Ok(Err(NotJoined::Refused(Rejection::Precondition { reason })));
        }
        // Reject a member whose release could not read the log.
        if let Err(too_old) = self.image().check_release(node, &supported) {
            return Ok(Err(NotJoined::Refused(too_old)));
        }
        if self.image().is_decommissioned(node) {
            // A rejection is final, and a new leader may not have applied the node's resumption yet.
            let current = self.inner().raft.ensure_linearizable(ReadPolicy::ReadIndex);
            match timeout(JOIN_LIMIT, current).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(CallError::NotDelivered(error.to_string())),
                Err(_) => {
                    return Err(CallError::NotDelivered(
                        "the quorum leader cannot reach a majority of the voters".to_owned(),
                    ));
                }
            }
            if self.image().is_decommissioned(node) {
                return Ok(Err(NotJoined::Refused(Rejection::Decommissioned { node })));
            }
        }
        if self.image().broker(node).and_then(|broker| broker.leaving) == Some(Leaving::Decommission) {
            let reason = format!(
                "node {node} is being decommissioned; to cancel the decommissioning, run `aquifer node resume {node}`"
            );
            return Err(CallError::NotDelivered(reason));
        }
        if self.votes_elsewhere(&peer) {
            return Err(CallError::NotDelivered(format!(
                "node {node} is already an active voter with a different metadata.dir: two processes are running with the same node.id"
            )));
        }
        self.add_voter(peer, JOIN_LIMIT).await.map(Ok).map_err(|error| CallError::NoAnswer(error.to_string()))
    }

    /// Why a member's metadata cannot be continued by this quorum's log. Such a member would vote briefly, and then fail.
    fn conflict_with(&self, (cluster, recoveries): (ClusterId, u64)) -> Option<String> {
        let image = self.image();
        let own = image.cluster_id()?;
        if cluster != own {
            return Some(format!("belongs to cluster {cluster}, and not to cluster {own}"));
        }
        let is_older = recoveries < image.recoveries();
        is_older.then(|| "is from before the last `aquifer restore` or `aquifer quorum force`".to_owned())
    }

    /// Whether another storage of the same node is a live voter. An old storage must not displace it.
    fn votes_elsewhere(&self, peer: &Peer) -> bool {
        let asking = raft_id(peer.node, peer.directory);
        let membership = self.inner().raft.metrics().borrow_watched().membership_config.clone();
        let votes = membership.membership().voter_ids().any(|id| id == asking);
        !votes && self.current_voters(SILENCE, u64::MAX).contains(&peer.node)
    }
}
