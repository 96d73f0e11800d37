//! The seam to the other voters: one call, request in, answer out.
//!
//! The peer port implements it over mutual TLS between processes; [`crate::Router`] within one.

use std::time::Duration;

use aquifer_image::{Outcome, Rejection, Supported};
use aquifer_types::{ClusterId, LogIndex, NodeId};
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use serde::{Deserialize, Serialize};

use crate::describe::Described;
use crate::error::{ProposeError, ReadIndexError};
use crate::observers::Observer;
use crate::raft::{Proposal, SnapshotMeta, TypeConfig, Vote};
use crate::transfer::SnapshotPart;

/// A member as the membership knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its node id.
    pub node: NodeId,
    /// Which of the node's storages it is, see [`crate::Quorum::directory`]: one that was wiped comes back as
    /// another member.
    pub directory: u32,
    /// The address of its internal port.
    pub address: String,
}

/// A member that asks for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// Which one.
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

/// What one member asks of another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Entries, or a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// "Vote for me."
    Vote(VoteRequest<TypeConfig>),
    /// "Would you vote for me?"
    PreVote(VoteRequest<TypeConfig>),
    /// The whole image, for a member whose entries were purged.
    Snapshot {
        /// The leader's vote.
        vote: Vote,
        /// What the image covers.
        meta: SnapshotMeta,
        /// The encoded image. Large: it travels beside the rest.
        #[serde(skip)]
        image: Bytes,
    },
    /// "Take over the lead."
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// A command, forwarded once to the leader.
    Propose(Proposal),
    /// "Up to where is the log committed?" Only the leader can tell.
    ReadIndex,
    /// "Make me a voter." Only the leader can.
    Join(Joining),
    /// "How far are the members?" Only the leader knows.
    Describe,
    /// "Which features does your release support?"
    Supported,
    /// "Which brokers that are no members follow the log through you?"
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
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// To entries.
    Append(AppendEntriesResponse<TypeConfig>),
    /// To a vote, real or not.
    Vote(VoteResponse<TypeConfig>),
    /// The image is installed, or refused by a higher vote.
    Snapshot(SnapshotResponse<TypeConfig>),
    /// To a transfer.
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    /// To a forwarded command.
    Propose(Result<(LogIndex, Result<Outcome, Rejection>), ProposeError>),
    /// The last committed entry.
    ReadIndex(Result<LogIndex, ReadIndexError>),
    /// It is a voter now, or why not.
    Join(Result<(), NotJoined>),
    /// All members.
    Describe(Result<Described, ReadIndexError>),
    /// Levels of features.
    Supported(Supported),
    /// Those that ask this member.
    Observers(Vec<Observer>),
    /// The offset at which the member expects the next part. The last part is answered with [`Response::Snapshot`].
    SnapshotPart(u64),
}

/// Why a member that asked for a vote has none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NotJoined {
    /// Only the leader gives votes: who that is, as far as known.
    Leads(Option<Peer>),
    /// It gets none, however often it asks.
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
/// A call ends by itself within `limit`. Calls to one peer may overtake each other; raft copes. An
/// implementation says [`CallError::NotDelivered`] only when it is sure.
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
    fn releases_with_and_without_features_understand_each_others_wish_to_join() {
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
