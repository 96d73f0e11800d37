//! The replaceable interface for requests between quorum members.
//!
//! The peer port implements it over mutual TLS between processes; [`crate::Router`] within one.

use std::time::Duration;

use aquifer_image::{Outcome, Rejection, Supported};
use aquifer_types::{ClusterId, LogIndex, NodeId};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::describe::Described;
use crate::error::{ProposeError, ReadIndexError};
use crate::history::Checksums;
use crate::observers::Observer;
use crate::raft::Proposal;
use crate::transfer::SnapshotPart;
use crate::wire::{
    AppendRequest, AppendResponse, SnapshotMeta, SnapshotResponse, TransferError, TransferRequest, Vote,
    VoteRequest, VoteResponse,
};

/// A member as the membership knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its node id.
    pub node: NodeId,
    /// The id of the member's storage; see [`crate::Quorum::directory`]. A wiped node returns as a different
    /// member.
    pub directory: u32,
    /// The address of its internal port.
    pub address: String,
}

/// A member that requests admission as a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// The joining member.
    #[serde(flatten)]
    pub peer: Peer,
    /// What its release supports.
    #[serde(default)]
    pub supported: Supported,
    /// The cluster that its metadata belongs to, with the [recoveries](aquifer_image::Image::recoveries) that this metadata knows.
    /// `None` if it has no metadata yet, or if its release does not report this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<(ClusterId, u64)>,
}

/// A request from one member to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Entries, or a heartbeat.
    Append(AppendRequest),
    /// Requests a vote.
    Vote(VoteRequest),
    /// Checks whether the member would grant a vote.
    PreVote(VoteRequest),
    /// The whole image, for a member whose entries were purged.
    Snapshot {
        /// The leader's vote.
        vote: Vote,
        /// What the image covers.
        meta: SnapshotMeta,
        /// The encoded image. It is large, so it is sent outside the serialized fields.
        #[serde(skip)]
        image: Bytes,
    },
    /// Transfers leadership.
    TransferLeader(TransferRequest),
    /// A command, forwarded once to the leader.
    Propose(Proposal),
    /// Requests the commit index from the leader.
    ReadIndex,
    /// Requests admission as a voter from the leader.
    Join(Joining),
    /// Requests the members' replication progress from the leader.
    Describe,
    /// Requests the features that the member's release supports.
    Supported,
    /// Requests the non-member brokers that follow the log through this member.
    Observers,
    /// One part of a large image, for a member whose release supports [`aquifer_image::features::Level::SCALE`].
    SnapshotPart {
        /// The leader's vote.
        vote: Vote,
        /// What the image covers.
        meta: SnapshotMeta,
        /// The image, and the position of `data` in it.
        part: SnapshotPart,
        /// The bytes of the part, which travel beside the rest.
        #[serde(skip)]
        data: Bytes,
    },
    /// Compares applied entries with the leader's. Earlier releases decline it.
    Compare(Checksums),
    /// Reports that a member lacks an entry that it had acknowledged. Earlier releases decline it.
    Lost {
        /// Raft's id of the member.
        member: u64,
        /// The entry.
        index: u64,
    },
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The response to entries or a heartbeat.
    Append(AppendResponse),
    /// The response to a vote or a pre-vote.
    Vote(VoteResponse),
    /// The image is installed, or refused by a higher vote.
    Snapshot(SnapshotResponse),
    /// The response to a leadership transfer.
    TransferLeader(Result<(), TransferError>),
    /// The result of a forwarded command.
    Propose(Result<(LogIndex, Result<Outcome, Rejection>), ProposeError>),
    /// The last committed entry.
    ReadIndex(Result<LogIndex, ReadIndexError>),
    /// Whether the member is now a voter.
    Join(Result<(), NotJoined>),
    /// All members.
    Describe(Result<Described, ReadIndexError>),
    /// Levels of features.
    Supported(Supported),
    /// The brokers that fetch from this member.
    Observers(Vec<Observer>),
    /// The offset at which the member expects the next part. The last part is answered with [`Response::Snapshot`].
    SnapshotPart(u64),
    /// The index before which the entries could be compared, or the first entry that differs.
    Compare(Result<u64, u64>),
    /// The member has stopped.
    Lost,
}

/// Why a member was not admitted as a voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NotJoined {
    /// The recipient is not the leader. Carries the leader, if known.
    Leads(Option<Peer>),
    /// The request is rejected permanently.
    Refused(Rejection),
}

/// Why a call has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The request did not arrive and will not.
    #[error("not delivered: {0}")]
    NotDelivered(String),
    /// It may have arrived.
    #[error("no answer: {0}")]
    NoAnswer(String),
}

/// Calls to other members.
///
/// A call completes within `limit`. Calls to one peer may be reordered, which Raft tolerates. An
/// implementation returns [`CallError::NotDelivered`] only if the request certainly did not arrive.
pub trait Network: Send + Sync + 'static {
    /// Sends `request` to `peer` and waits for the answer, at most `limit`.
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_requests_are_compatible_between_releases_with_and_without_features() {
        let peer = Peer { node: NodeId(3), directory: 7, address: "a:1".to_owned() };
        let joining = Joining { peer: peer.clone(), supported: Supported::here(), origin: None };
        let bytes = rmp_serde::to_vec_named(&joining).expect("encodes");
        assert_eq!(rmp_serde::from_slice::<Joining>(&bytes).expect("its own"), joining);
        assert_eq!(rmp_serde::from_slice::<Peer>(&bytes).expect("what the first release expects"), peer);
        let old = rmp_serde::to_vec_named(&peer).expect("encodes");
        let read: Joining = rmp_serde::from_slice(&old).expect("what the first release sends");
        assert_eq!(read, Joining { peer, supported: Supported::default(), origin: None });
    }
}
