//! Sends KafkaJS to a partition's new leader without a group rebalance.
//!
//! KafkaJS rejoins its group when a fetch fails with NOT_LEADER_OR_FOLLOWER, but only refreshes its metadata when the connection
//! closes. Naming the leader as the preferred read replica would avoid the rebalance too. However, KafkaJS keeps that preference for
//! five minutes even if the broker dies, and does not read the partition meanwhile.

use super::read::ReadPass;
use crate::dispatch::Call;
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
        let leader = outcome.as_ref().err().and_then(|failure| failure.leader);
        wanted.current_leader_epoch < 0 && leader.is_some_and(|(node, _)| is_live(&call.image(), node))
    })
}
