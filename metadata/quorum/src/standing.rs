//! What a restarted member concludes from the other members. An older copy of a whole directory is consistent, so only they can reveal
//! what it lacks.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver as _;
use serde::{Deserialize, Serialize};

use crate::exclusion::Exclusion;
use crate::history::contradict;
use crate::network::CallError;
use crate::quorum::Quorum;
use crate::raft::LogId;
use crate::wire;

/// A member's state, as it reports it to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Standing {
    pub(crate) vote: wire::Vote,
    pub(crate) last: Option<wire::LogId>,
    pub(crate) applied: Option<wire::LogId>,
    /// The members, each with the last entry that it has acknowledged to this member in its current term as the leader.
    pub(crate) members: BTreeMap<u64, Option<wire::LogId>>,
    pub(crate) leads: bool,
    /// Whether this process has led, or has caught up with a leader.
    pub(crate) is_confirmed: bool,
}

impl Standing {
    /// The evidence in `other` against `member`, which has this standing and has not taken part in the quorum since its start. The first
    /// matching row applies:
    ///
    /// | `other` shows that | The member |
    /// |---|---|
    /// | it does not know the member | is not judged |
    /// | the member had an entry beyond its log, and no later leader can have truncated it | has lost that entry |
    /// | the member was a candidate in a term beyond its vote | has lost its vote |
    /// | it leads, and its applied entries contradict the member's | has diverged |
    pub(crate) fn check(&self, member: u64, is_only_voter: bool, other: &Self) -> Option<Exclusion> {
        let acknowledged = *other.members.get(&member)?;
        // A later leader may have truncated the entries that an earlier leader had sent.
        let has_later_leader = self.vote.leader_id > other.vote.leader_id;
        let mut required = if has_later_leader { None } else { acknowledged };
        if is_only_voter {
            // Nothing is committed without the only voter.
            required = required.max(other.applied);
        }
        if let Some(entry) = required
            && required > self.last
        {
            return Some(Exclusion::lost_entry(entry.index));
        }

        // A candidate stores its own vote before it requests any other.
        let has_voted_for_member = other.vote.leader_id.node_id == member;
        let lacks_that_vote = other.vote.leader_id > self.vote.leader_id;
        if has_voted_for_member && lacks_that_vote {
            return Some(Exclusion::Damaged(format!(
                "it lacks this controller's own vote in term {}, so it is an older copy or the disk has dropped writes",
                other.vote.leader_id.term
            )));
        }

        if other.leads
            && let (Some(own), Some(theirs)) = (self.applied, other.applied)
            && contradict(own.into(), theirs.into())
        {
            return Some(Exclusion::diverged_at(own.index.min(theirs.index)));
        }
        None
    }
}

/// The candidates that a member supports, including itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Voting {
    /// None, because other voters may still appear with entries that this member has lost.
    Suspended,
    /// Those whose log reaches this entry.
    From(Option<LogId>),
    /// Raft's rules suffice. This state is final.
    Confirmed,
}

impl Voting {
    fn supports(self, last: Option<LogId>) -> bool {
        match self {
            Self::Suspended => false,
            Self::From(least) => last >= least,
            Self::Confirmed => true,
        }
    }
}

impl Quorum {
    pub(crate) fn standing(&self) -> Standing {
        let inner = self.inner();
        let last = inner.log.last().map(Into::into);
        let applied = inner.machine.last_applied().map(Into::into);
        let is_confirmed = self.is_confirmed();
        let receiver = inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let acknowledged = |id| metrics.replication.as_ref()?.get(id)?.map(Into::into);
        let members = metrics.membership_config.membership().nodes().map(|(id, _)| (*id, acknowledged(id)));
        let leads = metrics.replication.is_some();
        Standing { vote: metrics.vote.into(), last, applied, members: members.collect(), leads, is_confirmed }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        *self.inner().voting.lock() == Voting::Confirmed
    }

    pub(crate) fn set_voting(&self, next: Voting) {
        let mut voting = self.inner().voting.lock();
        if *voting != Voting::Confirmed {
            *voting = next;
            self.inner().raft.runtime_config().elect(next.supports(self.inner().log.last()));
        }
    }

    /// Checks that this member may support a candidate whose log ends with `last`.
    pub(crate) fn check_candidate(&self, last: Option<LogId>) -> Result<(), CallError> {
        match self.inner().voting.lock().supports(last) {
            true => Ok(()),
            false => Err(CallError::NotDelivered(
                "the controller has restarted, and waits for the voter with the most recent log".to_owned(),
            )),
        }
    }
}
