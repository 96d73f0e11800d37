//! Sends KafkaJS to a partition's new leader without a group rebalance.
//!
//! KafkaJS rejoins its group when a fetch fails with NOT_LEADER_OR_FOLLOWER, but only refreshes its metadata when the connection
//! closes. Naming the leader as the preferred read replica would avoid the rebalance too. However, KafkaJS keeps that preference for
//! five minutes even if the broker dies, and does not read the partition meanwhile.

use kafka_protocol::ResponseError;

use super::outcome::PartitionFailure;
use super::read::ReadPass;
use crate::call::Call;
use crate::moves::is_live;
use crate::sessions::FetchPlan;

/// The newest Fetch version of KafkaJS.
const KAFKAJS_VERSION: i16 = 11;

/// Whether the connection should be closed instead of reporting that a partition has another leader.
pub(super) fn closes_connection(call: &Call, fetching: &FetchPlan, pass: &ReadPass) -> bool {
    // Other clients that use this version send ApiVersions on every connection. KafkaJS fetches on a connection of its own.
    if call.version != KAFKAJS_VERSION || fetching.session != 0 || call.peer.has_negotiated_versions() {
        return false;
    }
    fetching.wanted.iter().zip(&pass.outcomes).any(|(wanted, outcome)| {
        let has_moved = |failed: &PartitionFailure| match failed.leader {
            Some((node, _)) => is_live(&call.image(), node),
            // A handover has closed the partition between its lookup and the read.
            None => failed.failure.code == ResponseError::NotLeaderOrFollower.code(),
        };
        wanted.current_leader_epoch < 0 && outcome.as_ref().is_err_and(has_moved)
    })
}
