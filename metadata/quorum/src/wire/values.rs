//! Votes, log ids, memberships and entries.

use std::collections::{BTreeMap, BTreeSet};

use openraft::entry::RaftEntry as _;
use openraft::errors::NodeNotFound;
use openraft::vote::RaftLeaderId as _;
use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};

use crate::raft::{self, Proposal};

/// A candidate or leader in a term. Ordered as in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeaderId {
    pub(crate) term: u64,
    pub(crate) node_id: u64,
}

impl From<raft::LeaderId> for LeaderId {
    fn from(id: raft::LeaderId) -> Self {
        Self { term: id.term, node_id: id.node_id }
    }
}

impl From<LeaderId> for raft::LeaderId {
    fn from(id: LeaderId) -> Self {
        Self::new(id.term, id.node_id)
    }
}

/// The candidate or leader that a member supports.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Vote {
    pub(crate) leader_id: LeaderId,
    /// Whether a majority has granted the vote.
    committed: bool,
}

impl From<raft::Vote> for Vote {
    fn from(raft::Vote { leader_id, committed }: raft::Vote) -> Self {
        Self { leader_id: leader_id.into(), committed }
    }
}

impl From<Vote> for raft::Vote {
    fn from(Vote { leader_id, committed }: Vote) -> Self {
        Self { leader_id: leader_id.into(), committed }
    }
}

/// The id of an entry. Ordered as in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    leader_id: LeaderId,
    pub(crate) index: u64,
}

impl From<raft::LogId> for LogId {
    fn from(id: raft::LogId) -> Self {
        Self { leader_id: id.leader_id.into(), index: id.index }
    }
}

impl From<LogId> for raft::LogId {
    fn from(id: LogId) -> Self {
        Self::new(id.leader_id.into(), id.index)
    }
}

/// The members of the quorum. Decoding fails if a voter has no address.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Members", into = "Members")]
pub(crate) struct Membership(pub(crate) raft::Membership);

#[derive(Serialize, Deserialize)]
struct Members {
    /// The voters. There are two sets while the voters change.
    configs: Vec<BTreeSet<u64>>,
    /// The voters and the learners.
    nodes: BTreeMap<u64, Node>,
}

#[derive(Serialize, Deserialize)]
struct Node {
    addr: String,
}

impl From<Membership> for Members {
    fn from(Membership(membership): Membership) -> Self {
        let nodes = membership.nodes().map(|(id, node)| (*id, Node { addr: node.addr.clone() }));
        Self { configs: membership.get_joint_config().clone(), nodes: nodes.collect() }
    }
}

impl TryFrom<Members> for Membership {
    type Error = NodeNotFound<u64>;

    fn try_from(Members { configs, nodes }: Members) -> Result<Self, Self::Error> {
        let nodes = nodes.into_iter().map(|(id, Node { addr })| (id, BasicNode { addr }));
        raft::Membership::new(configs, nodes.collect::<BTreeMap<_, _>>()).map(Self)
    }
}

/// The last entry and the membership that a snapshot covers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotMeta {
    last_log_id: Option<LogId>,
    last_membership: LoggedMembership,
    /// Always empty.
    #[serde(default)]
    snapshot_id: String,
}

/// A membership, and the entry that contains it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LoggedMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl From<&raft::SnapshotMeta> for SnapshotMeta {
    fn from(raft::SnapshotMeta { last_log_id, last_membership }: &raft::SnapshotMeta) -> Self {
        Self {
            last_log_id: last_log_id.map(Into::into),
            last_membership: LoggedMembership {
                log_id: last_membership.log_id().map(Into::into),
                membership: Membership(last_membership.membership().clone()),
            },
            snapshot_id: String::new(),
        }
    }
}

impl From<SnapshotMeta> for raft::SnapshotMeta {
    fn from(meta: SnapshotMeta) -> Self {
        let LoggedMembership { log_id, membership } = meta.last_membership;
        Self {
            last_log_id: meta.last_log_id.map(Into::into),
            last_membership: raft::StoredMembership::new(log_id.map(Into::into), membership.0),
        }
    }
}

/// An entry in a request. The log has [its own encoding](crate::log).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Payload {
    Blank,
    Normal(Proposal),
    Membership(Membership),
}

impl Entry {
    pub(super) fn proposal(&self) -> Option<&Proposal> {
        match &self.payload {
            Payload::Normal(proposal) => Some(proposal),
            Payload::Blank | Payload::Membership(_) => None,
        }
    }
}

impl From<raft::Entry> for Entry {
    fn from(entry: raft::Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(proposal) => Payload::Normal(proposal),
            EntryPayload::Membership(membership) => Payload::Membership(Membership(membership)),
        };
        Self { log_id: entry.log_id.into(), payload }
    }
}

impl From<Entry> for raft::Entry {
    fn from(entry: Entry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(proposal) => EntryPayload::Normal(proposal),
            Payload::Membership(Membership(membership)) => EntryPayload::Membership(membership),
        };
        Self::new(entry.log_id.into(), payload)
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::TypeConfig;

    #[test]
    fn log_ids_are_ordered_as_in_raft() {
        let ids = [(1, 9, 9), (2, 1, 8), (2, 2, 1), (2, 2, 2)];
        let ids = ids.map(|(term, node, index)| log_id::<TypeConfig>(term, node, index));
        assert!(ids.is_sorted() && ids.map(LogId::from).is_sorted());
    }

    #[test]
    fn a_voter_without_an_address_is_rejected() {
        let members = Members { configs: vec![BTreeSet::from([7])], nodes: BTreeMap::new() };
        assert!(rmp_serde::from_slice::<Membership>(&rmp_serde::to_vec_named(&members).unwrap()).is_err());
    }
}
