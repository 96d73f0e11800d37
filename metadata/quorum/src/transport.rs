//! Adapts the [`Network`] trait to openraft's network interface.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_types::NodeId;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, EntryPayload};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::network::{CallError, Network, Peer, Request, Response};
use crate::raft::{Entry, LogId, Snapshot, TypeConfig, Vote};
use crate::silence::Silences;
use crate::snapshot::{EncodedImage, StoredSnapshot};
use crate::transfer::SnapshotSender;

/// Time limit for another member to sync entries. With a shorter limit, retries would add ever more work to a
/// slow disk. A dead member is detected through its connection instead.
const SYNC_LIMIT: Duration = Duration::from_secs(5);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// The last entry that each member has acknowledged, with the term in which it did so.
type Acknowledged = Arc<Mutex<BTreeMap<u64, (u64, Option<LogId>)>>>;

/// Makes the [`Transport`]s: raft wants several per peer.
pub(crate) struct Transports {
    network: Arc<dyn Network>,
    /// This member's term.
    term: Arc<AtomicU64>,
    silences: Silences,
    snapshots: SnapshotSender,
    acknowledged: Acknowledged,
}

impl Transports {
    pub(crate) fn new(network: Arc<dyn Network>, term: Arc<AtomicU64>, snapshots: SnapshotSender) -> Self {
        Self { network, term, snapshots, silences: Silences::default(), acknowledged: Arc::default() }
    }
}

/// Calls to one peer.
pub(crate) struct Transport {
    network: Arc<dyn Network>,
    term: Arc<AtomicU64>,
    silences: Silences,
    snapshots: SnapshotSender,
    acknowledged: Acknowledged,
    id: u64,
    peer: Peer,
}

impl RaftNetworkFactory<TypeConfig> for Transports {
    type Network = Transport;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Transport {
        // A member that was silent in an earlier term may have responded to another leader since.
        self.silences.ends(target);
        Transport {
            network: self.network.clone(),
            term: self.term.clone(),
            silences: self.silences.clone(),
            snapshots: self.snapshots.clone(),
            acknowledged: self.acknowledged.clone(),
            id: target,
            peer: peer(target, node),
        }
    }
}

/// The peer with raft's id.
pub(crate) fn peer(id: u64, node: &BasicNode) -> Peer {
    Peer { node: node_id(id), directory: directory_of(id), address: node.addr.clone() }
}

/// Raft's id of a member: the storage id in the high half, and the node id in the low half. A wiped node is
/// unknown to Raft, so it cannot vote after it has lost its state.
pub(crate) fn raft_id(node: NodeId, directory: u32) -> u64 {
    u64::from(directory) << 32 | u64::from(node.0)
}

/// Extracts the storage id from a Raft id.
pub(crate) fn directory_of(id: u64) -> u32 {
    u32::try_from(id >> 32).expect("half of 64 bits")
}

/// Extracts the node id from a Raft id.
pub(crate) fn node_id(id: u64) -> NodeId {
    NodeId(u32::try_from(id & u64::from(u32::MAX)).expect("half of 64 bits"))
}

impl Transport {
    async fn call(&self, request: Request, limit: Duration) -> RpcResult<Response> {
        self.network.call(&self.peer, request, limit).await.map_err(rpc_error)
    }

    /// Sends entries or a heartbeat. These calls are frequent, so a series of failures is logged only once.
    async fn append(&self, entries: Request, limit: Duration) -> RpcResult<Response> {
        let answer = self.call(entries, limit).await;
        let Peer { node, address, .. } = &self.peer;
        match &answer {
            Ok(_) => {
                if let Some(after) = self.silences.ends(self.id) {
                    info!(controller = %node, %address, ?after, "the quorum leader can reach a controller again");
                }
            }
            Err(error) => {
                if let Some(lasted) = self.silences.record_failure(self.id) {
                    warn!(controller = %node, %address, ?lasted, %error, "the quorum leader cannot reach a controller");
                }
            }
        }
        answer
    }

    /// Notifies a member that it has lost an entry, so that it stops and repairs itself. A member of an earlier release declines, and
    /// receives the entries again.
    async fn report_loss(&self, index: u64) -> RpcResult<()> {
        warn!(controller = %self.peer.node, index, "a controller has lost a metadata entry that it had acknowledged; check its disk");
        match self.network.call(&self.peer, Request::Lost { member: self.id, index }, SYNC_LIMIT).await {
            Err(CallError::NotDelivered(_)) => {
                self.acknowledged.lock().remove(&self.id);
                Ok(())
            }
            _ => Err(Unreachable::from_string("the controller has lost entries").into()),
        }
    }
}

fn rpc_error(error: CallError) -> RPCError<TypeConfig> {
    match error {
        // Raft waits a little before it tries again.
        CallError::NotDelivered(reason) => Unreachable::from_string(reason).into(),
        CallError::NoAnswer(reason) => NetworkError::from_string(reason).into(),
    }
}

/// A response of the wrong kind is a bug in the network layer, and is reported as a lost response.
fn mismatch(asked: &str) -> RPCError<TypeConfig> {
    NetworkError::from_string(format!("unexpected response type for {asked}")).into()
}

/// Encoded bytes of the command in an entry.
fn encoded_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.encoded().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftNetworkV2<TypeConfig> for Transport {
    type SnapshotData = EncodedImage;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<TypeConfig>> {
        // Raft reads the commit index after checking that it still leads. If this member lost and regained
        // leadership in between, a request of the old term must not carry the new term's commit index.
        if rpc.vote.leader_id.term < self.term.load(Ordering::SeqCst) {
            return Err(Unreachable::from_string("this node is no longer the leader for this term").into());
        }
        // Raft's timeout is one heartbeat interval, which is too short for large entries on a slow or busy
        // link. Add one second per megabyte.
        let bytes: usize = rpc.entries.iter().map(encoded_bytes).sum();
        let sync_limit = if rpc.entries.is_empty() { Duration::ZERO } else { SYNC_LIMIT };
        let limit = option.soft_ttl() + Duration::from_micros(bytes as u64) + sync_limit;
        let (term, previous) = (rpc.vote.leader_id.term, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
        // Only an acknowledgement from before the request counts, because calls may overtake each other.
        let known = self.acknowledged.lock().get(&self.id).copied().unwrap_or_default();
        let Response::Append(response) = self.append(Request::Append(rpc), limit).await? else {
            return Err(mismatch("entries"));
        };
        match (&response, previous) {
            (AppendEntriesResponse::Success, _) => {
                let mut acknowledged = self.acknowledged.lock();
                let newest = acknowledged.entry(self.id).or_default();
                *newest = (term, last).max(*newest);
            }
            (AppendEntriesResponse::Conflict, Some(lost)) if known.0 == term && previous <= known.1 => {
                self.report_loss(lost.index).await?;
            }
            _ => {}
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        match self.call(Request::Vote(rpc), option.soft_ttl()).await? {
            Response::Vote(response) => Ok(response),
            _ => Err(mismatch("a vote request")),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        match self.call(Request::PreVote(rpc), option.soft_ttl()).await? {
            Response::Vote(response) => Ok(response),
            _ => Err(mismatch("a pre-vote request")),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let snapshot = StoredSnapshot { meta: snapshot.meta, image: snapshot.snapshot };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.snapshots.send(&*self.network, &self.peer, vote, &snapshot) => {
                sent.map_err(|error| rpc_error(error).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        match self.call(Request::TransferLeader(request), option.soft_ttl()).await? {
            Response::TransferLeader(response) => Ok(response),
            _ => Err(mismatch("a leadership transfer")),
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::Random;

    use super::*;
    use crate::Router;

    #[tokio::test]
    async fn a_former_leader_sends_no_requests_of_its_old_term() {
        let term = Arc::new(AtomicU64::new(3));
        let snapshots = SnapshotSender::new(Default::default(), 1);
        let mut transports =
            Transports::new(Router::new(Random::seeded(1)).endpoint(NodeId(1)), term.clone(), snapshots);
        let mut transport = transports.new_client(2, &BasicNode::default()).await;
        let heartbeat = AppendEntriesRequest {
            vote: Vote::new_committed(3, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let option = RPCOption::new(Duration::from_millis(10));
        let sent = transport.append_entries(heartbeat.clone(), option.clone()).await;
        assert!(sent.expect_err("nobody is there").to_string().contains("is not running"));
        term.store(4, Ordering::SeqCst);
        let kept = transport.append_entries(heartbeat, option).await;
        assert!(kept.expect_err("it has ended").to_string().contains("no longer the leader"));
    }
}
