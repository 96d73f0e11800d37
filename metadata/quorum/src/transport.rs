//! Adapts the [`Network`] trait to openraft's network interface.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::CancellationToken;
use aquifer_types::NodeId;
use openraft::BasicNode;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tracing::warn;

use crate::minority::PausedTerm;
use crate::network::{CallError, Network, Peer, Request, Response};
use crate::raft::{LogId, Snapshot, TypeConfig, Vote};
use crate::silence::Silences;
use crate::snapshot::{EncodedImage, StoredSnapshot};
use crate::transfer::SnapshotSender;
use crate::wire::AppendRequest;

/// Time limit for another member to sync entries. With a shorter limit, retries would add ever more work to a
/// slow disk. A dead member is detected through its connection instead.
const SYNC_LIMIT: Duration = Duration::from_secs(5);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// The last entry that each member has acknowledged, with the term in which it did so.
type Acknowledged = Arc<Mutex<BTreeMap<u64, (u64, Option<LogId>)>>>;

/// Makes the [`Transport`]s: raft wants several per peer.
#[derive(Clone)]
pub(crate) struct Transports {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) silences: Silences,
    pub(crate) paused: PausedTerm,
    pub(crate) snapshots: SnapshotSender,
    pub(crate) acknowledged: Acknowledged,
    /// Ends all calls. Raft waits for their responses even after its shutdown, and keeps the log open meanwhile.
    pub(crate) stopped: CancellationToken,
}

/// Calls to one peer.
pub(crate) struct Transport {
    shared: Transports,
    id: u64,
    peer: Peer,
}

impl RaftNetworkFactory<TypeConfig> for Transports {
    type Network = Transport;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Transport {
        // A member that was silent in an earlier term may have responded to another leader since.
        self.silences.ends(target);
        Transport { shared: self.clone(), id: target, peer: peer(target, node) }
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
    async fn call(&self, request: Request, limit: Duration) -> Result<Response, CallError> {
        let call = self.shared.network.call(&self.peer, request, limit);
        let answer = self.shared.stopped.run_until_cancelled(call).await;
        answer.unwrap_or_else(|| Err(CallError::NoAnswer("the quorum member has stopped".to_owned())))
    }

    /// Sends entries or a heartbeat. These calls are frequent, so a series of failures is logged only once.
    async fn append(&self, entries: AppendRequest, limit: Duration) -> RpcResult<Response> {
        let answer = self.call(Request::Append(entries), limit).await;
        self.shared.silences.record(&self.peer, answer.as_ref().err());
        answer.map_err(rpc_error)
    }

    /// Notifies a member that it has lost an entry, so that it stops and repairs itself. A member of an earlier release declines, and
    /// receives the entries again.
    async fn report_loss(&self, index: u64) -> RpcResult<()> {
        warn!(controller = %self.peer.node, index, "a controller has lost a metadata entry that it had acknowledged; check its disk");
        match self.call(Request::Lost { member: self.id, index }, SYNC_LIMIT).await {
            Err(CallError::NotDelivered(_)) => {
                self.shared.acknowledged.lock().remove(&self.id);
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

impl RaftNetworkV2<TypeConfig> for Transport {
    type SnapshotData = EncodedImage;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let term = rpc.vote.leader_id.term;
        if self.shared.paused.is(term) {
            return Err(Unreachable::from_string("the leader cannot reach a majority of the voters").into());
        }
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        let sync_limit = if rpc.entries.is_empty() { Duration::ZERO } else { SYNC_LIMIT };
        let request = AppendRequest::from(rpc);
        // Raft's timeout is one heartbeat interval, which is too short for large entries on a slow or busy
        // link. Add one second per megabyte.
        let bytes: usize = request.proposals().map(|proposal| proposal.encoded().len()).sum();
        let limit = option.soft_ttl() + Duration::from_micros(bytes as u64) + sync_limit;
        // Only an acknowledgement from before the request counts, because calls may overtake each other.
        let known = self.shared.acknowledged.lock().get(&self.id).copied().unwrap_or_default();
        let Response::Append(response) = self.append(request, limit).await? else {
            return Err(mismatch("entries"));
        };
        let result = response.into_result(previous, last).ok_or_else(|| mismatch("entries"))?;
        match &result {
            Ok(synced) => {
                let mut acknowledged = self.shared.acknowledged.lock();
                let newest = acknowledged.entry(self.id).or_default();
                *newest = (term, *synced).max(*newest);
            }
            Err(AppendError::Conflict { log_id: lost, .. }) if known.0 == term && previous <= known.1 => {
                self.report_loss(lost.index).await?;
            }
            Err(_) => {}
        }
        Ok(result)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        match self.call(Request::Vote(rpc.into()), option.soft_ttl()).await.map_err(rpc_error)? {
            Response::Vote(response) => Ok(response.into()),
            _ => Err(mismatch("a vote request")),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        match self.call(Request::PreVote(rpc.into()), option.soft_ttl()).await.map_err(rpc_error)? {
            Response::Vote(response) => Ok(response.into()),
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
            sent = self.shared.snapshots.send(&*self.shared.network, &self.peer, vote, &snapshot) => {
                sent.map_err(|error| rpc_error(error).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        match self
            .call(Request::TransferLeader(request.into()), option.soft_ttl())
            .await
            .map_err(rpc_error)?
        {
            Response::TransferLeader(result) => Ok(result.map_err(Into::into)),
            _ => Err(mismatch("a leadership transfer")),
        }
    }
}
