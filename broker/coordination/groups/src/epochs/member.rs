//! A member of a group with epochs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::Model;
use crate::{DetailedError, GroupError};

/// The epoch in the heartbeat of a member that leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that has left and is expected to return.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

pub(crate) type MemberId = Arc<str>;

/// Units of assignment, each with the epoch in which the member received it.
pub(crate) type Units<U> = BTreeMap<U, i32>;

#[derive(Debug)]
pub(crate) struct Member<M: Model> {
    pub(crate) id: MemberId,
    pub(crate) metadata: M::Metadata,
    /// The member's part of the target assignment.
    pub(crate) target: BTreeSet<M::Unit>,
    pub(crate) current: Current<M::Unit>,
}

/// The progress of a member towards its target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has its whole target assignment of its epoch.
    Stable,
    /// The member must confirm a revocation before its epoch advances.
    Unrevoked,
    /// The member waits for units that other members have not released.
    Unreleased,
}

/// The assignment that the coordinator has given to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Current<U> {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: Units<U>,
    /// Units that the member may still use, because it has not confirmed their revocation.
    pub(crate) revoking: Units<U>,
}

impl<U> Default for Current<U> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Units::new(),
            revoking: Units::new(),
        }
    }
}

impl<U: Ord> Current<U> {
    pub(crate) fn is_reconciled(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// All units that the member may be using.
    pub(crate) fn held(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(crate) fn holds(&self, unit: &U) -> bool {
        self.held_since(unit).is_some()
    }

    /// The epoch in which the member received a unit that it may be using.
    pub(crate) fn held_since(&self, unit: &U) -> Option<i32> {
        self.assigned.get(unit).or_else(|| self.revoking.get(unit)).copied()
    }

    /// Checks the epoch of a heartbeat. The previous epoch is valid if the response with the new epoch may have been lost: `owned`,
    /// the units that the member reports, must then all be assigned to it.
    pub(crate) fn check_epoch(&self, epoch: i32, owned: Option<&BTreeSet<U>>) -> Result<(), DetailedError> {
        let is_repeated = || {
            epoch < self.epoch
                && epoch == self.previous_epoch
                && owned.is_some_and(|owned| owned.iter().all(|unit| self.assigned.contains_key(unit)))
        };
        if epoch == 0 || epoch == self.epoch || is_repeated() {
            return Ok(());
        }
        Err(GroupError::FencedMemberEpoch.with(format!(
            "The member sent epoch {epoch}, but its epoch is {}. It must give up its assignment and rejoin.",
            self.epoch
        )))
    }

    /// Whether a commit with `epoch` is valid for `units`. An older epoch is valid for units that the member has held since then.
    pub(crate) fn may_commit(&self, epoch: i32, units: impl IntoIterator<Item = U>) -> bool {
        let held_since_then = |unit: U| self.held_since(&unit).is_some_and(|since| since <= epoch);
        epoch == self.epoch || (epoch < self.epoch && units.into_iter().all(held_since_then))
    }
}
