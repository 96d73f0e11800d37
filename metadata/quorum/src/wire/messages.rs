//! Raft's requests and responses.

use openraft::raft::{self as rpc, AppendError, AppendResult, TransferLeaderError};
use serde::{Deserialize, Serialize};

use super::values::{Entry, LogId, Vote};
use crate::raft::{self, Proposal, TypeConfig};

/// Entries, or a heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

impl AppendRequest {
    /// The commands among the entries.
    pub fn proposals(&self) -> impl Iterator<Item = &Proposal> {
        self.entries.iter().filter_map(Entry::proposal)
    }
}

impl From<rpc::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: rpc::AppendEntriesRequest<TypeConfig>) -> Self {
        let rpc::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Self {
            vote: vote.into(),
            prev_log_id: prev_log_id.map(Into::into),
            entries: entries.into_iter().map(Into::into).collect(),
            leader_commit: leader_commit.map(Into::into),
        }
    }
}

impl From<AppendRequest> for rpc::AppendEntriesRequest<TypeConfig> {
    fn from(request: AppendRequest) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

/// The response to an [`AppendRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has synced all entries.
    Success,
    /// The follower has synced the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry before the first one.
    Conflict,
    /// The follower supports a later candidate or leader.
    HigherVote(Vote),
}

impl AppendResponse {
    /// The result of a request with the entries after `previous` and up to `last`, or `None` if the response cannot belong to it.
    pub(crate) fn into_result(
        self,
        previous: Option<raft::LogId>,
        last: Option<raft::LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(synced) => {
                let synced = synced.map(Into::into);
                (previous..=last).contains(&synced).then_some(Ok(synced))
            }
            Self::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote.into()))),
        }
    }
}

/// For the result of Raft itself, which accepts either all entries or none.
impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            // Without a hint, the leader finds the last common entry by bisection.
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

/// Requests a vote or a pre-vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the voter ignores its leader's lease.
    #[serde(default)]
    pub(crate) leadership_transfer: bool,
}

impl VoteRequest {
    /// The request for Raft, which ignores the lease of the leader with the vote `overridden`.
    pub(crate) fn overriding(self, overridden: Option<raft::Vote>) -> rpc::VoteRequest<TypeConfig> {
        rpc::VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last_log_id.map(Into::into),
            leadership_transfer_from: overridden,
        }
    }
}

impl From<rpc::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: rpc::VoteRequest<TypeConfig>) -> Self {
        let rpc::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self {
            vote: vote.into(),
            last_log_id: last_log_id.map(Into::into),
            leadership_transfer: leadership_transfer_from.is_some(),
        }
    }
}

/// The response to a [`VoteRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VoteResponse {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

impl From<rpc::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(rpc::VoteResponse { vote, vote_granted, last_log_id }: rpc::VoteResponse<TypeConfig>) -> Self {
        Self { vote: vote.into(), vote_granted, last_log_id: last_log_id.map(Into::into) }
    }
}

impl From<VoteResponse> for rpc::VoteResponse<TypeConfig> {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse) -> Self {
        Self { vote: vote.into(), vote_granted, last_log_id: last_log_id.map(Into::into) }
    }
}

/// The response to a complete snapshot. A later vote than the leader's means that the snapshot was rejected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotResponse {
    vote: Vote,
}

impl From<rpc::SnapshotResponse<TypeConfig>> for SnapshotResponse {
    fn from(rpc::SnapshotResponse { vote }: rpc::SnapshotResponse<TypeConfig>) -> Self {
        Self { vote: vote.into() }
    }
}

impl From<SnapshotResponse> for rpc::SnapshotResponse<TypeConfig> {
    fn from(response: SnapshotResponse) -> Self {
        Self::new(response.vote.into())
    }
}

/// Announces a leadership transfer to a voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferRequest {
    from_leader: Vote,
    pub(crate) to_node_id: u64,
    last_log_id: Option<LogId>,
}

impl From<rpc::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: rpc::TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from_leader: (*request.from_leader()).into(),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(Into::into),
        }
    }
}

impl From<TransferRequest> for rpc::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from_leader.into(), request.to_node_id, request.last_log_id.map(Into::into))
    }
}

/// Why the designated leader does not start an election.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TransferError {
    /// It no longer follows the sender.
    VoteChanged {
        /// The sender's vote.
        expected: Vote,
        /// Its own vote.
        actual: Vote,
    },
    /// It has not synced the sender's log.
    LogNotFlushed {
        /// The sender's last entry.
        expected: Option<LogId>,
        /// Its own last synced entry.
        actual: Option<LogId>,
    },
}

impl From<TransferLeaderError<TypeConfig>> for TransferError {
    fn from(error: TransferLeaderError<TypeConfig>) -> Self {
        match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }
    }
}

impl From<TransferError> for TransferLeaderError<TypeConfig> {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::samples::{at, entries, joint_membership};

    #[track_caller]
    fn round_trip<Wire: Into<T>, T: Clone + Debug + Into<Wire>>(value: &T) {
        let wire: Wire = value.clone().into();
        assert_eq!(format!("{:?}", wire.into()), format!("{value:?}"));
    }

    #[test]
    fn conversions_lose_nothing() {
        let (vote, other) = (raft::Vote::new_committed(3, 7), raft::Vote::new(4, 8));
        let (earlier, later) = (Some(at(4)), Some(at(6)));
        round_trip::<AppendRequest, _>(&rpc::AppendEntriesRequest {
            vote,
            prev_log_id: earlier,
            entries: entries(joint_membership()),
            leader_commit: later,
        });
        round_trip::<VoteResponse, _>(&rpc::VoteResponse::new(other, later, true));
        round_trip::<SnapshotResponse, _>(&rpc::SnapshotResponse::new(vote));
        round_trip::<TransferRequest, _>(&rpc::TransferLeaderRequest::new(vote, 8, later));
        round_trip::<TransferError, _>(&TransferLeaderError::VoteChanged { expected: vote, actual: other });
        round_trip::<TransferError, _>(&TransferLeaderError::LogNotFlushed {
            expected: later,
            actual: earlier,
        });
        let request =
            rpc::VoteRequest { vote: other, last_log_id: later, leadership_transfer_from: Some(vote) };
        assert_eq!(VoteRequest::from(request.clone()).overriding(Some(vote)), request);
    }

    #[test]
    fn a_response_to_entries_is_completed_from_its_request() {
        let result = |response: AppendResponse| response.into_result(Some(at(4)), Some(at(7)));
        let vote = raft::Vote::new(4, 8);
        let conflict = AppendError::Conflict { log_id: at(4), hint: None };
        for sent in [Ok(Some(at(7))), Err(conflict), Err(AppendError::HigherVote(vote))] {
            assert_eq!(result(sent.clone().into()), Some(sent));
        }
        let partial = |index| AppendResponse::PartialSuccess(Some(at(index).into()));
        assert_eq!(result(partial(6)), Some(Ok(Some(at(6)))));
        assert_eq!((result(partial(3)), result(partial(8))), (None, None));
        assert_eq!(AppendResponse::Conflict.into_result(None, Some(at(7))), None);
    }
}
