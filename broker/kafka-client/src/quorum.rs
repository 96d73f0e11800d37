//! The replication state of the metadata quorum (KIP-595, KIP-836, KIP-853).

use aquifer_runtime::boxed;
use kafka_protocol::messages::describe_quorum_response::{Node, ReplicaState};
use uuid::Uuid;

use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::address;

/// The metadata log as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplication {
    /// The leader's node id.
    pub leader: i32,
    /// The leader's epoch.
    pub epoch: i32,
    /// The offset up to which the log is committed.
    pub high_watermark: i64,
    /// The voters and then the observers, each sorted by node id.
    pub replicas: Vec<QuorumReplica>,
}

/// A node that replicates the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node id.
    pub id: i32,
    /// The id of the node's metadata directory, if the leader reports it.
    pub directory: Option<Uuid>,
    /// Whether the node votes.
    pub is_voter: bool,
    /// The end of the node's log, if the leader knows it.
    pub end_offset: Option<i64>,
    /// When the leader last heard from the node, in milliseconds since 1970.
    pub heard_ms: Option<i64>,
    /// When the node last had the whole log, in milliseconds since 1970.
    pub caught_up_ms: Option<i64>,
    /// The addresses of the node's quorum listeners.
    pub addresses: Vec<String>,
}

impl Client {
    /// The voters and observers of the metadata quorum.
    ///
    /// # Errors
    /// The user lacks the Describe permission on the cluster, or the quorum has no leader.
    #[boxed]
    pub async fn quorum_replication(&self) -> Result<QuorumReplication, ClientError> {
        let (log, nodes) = self.describe_quorum().await?;
        let voters = log.current_voters.iter().map(|state| replica(state, true, &nodes));
        let mut replicas: Vec<_> =
            voters.chain(log.observers.iter().map(|state| replica(state, false, &nodes))).collect();
        replicas.sort_by_key(|replica| (!replica.is_voter, replica.id));
        Ok(QuorumReplication {
            leader: log.leader_id.0,
            epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            replicas,
        })
    }
}

fn replica(state: &ReplicaState, is_voter: bool, nodes: &[Node]) -> QuorumReplica {
    let known = |number: i64| (number >= 0).then_some(number);
    let listeners =
        nodes.iter().filter(|node| node.node_id == state.replica_id).flat_map(|node| &node.listeners);
    QuorumReplica {
        id: state.replica_id.0,
        directory: Some(state.replica_directory_id).filter(|id| !id.is_nil()),
        is_voter,
        end_offset: known(state.log_end_offset),
        heard_ms: known(state.last_fetch_timestamp),
        caught_up_ms: known(state.last_caught_up_timestamp),
        addresses: listeners.map(|listener| address(&listener.host, listener.port.into())).collect(),
    }
}
