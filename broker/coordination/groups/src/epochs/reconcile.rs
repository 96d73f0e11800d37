//! Moves the current assignment of a member towards its target. A member first confirms all revocations, and then receives the
//! units that no other member holds.

use std::collections::BTreeSet;

use super::{Current, MemberState, Units};

/// The difference between a member's assignment and its target. A kind may adjust it before [`finish`](Self::finish).
#[derive(Debug)]
pub(crate) struct Transition<U> {
    /// Units that stay assigned.
    pub(crate) keep: Units<U>,
    /// Units that the member must give up.
    pub(crate) revoke: Units<U>,
    /// Units that the member receives once it has nothing to give up.
    pub(crate) grant: BTreeSet<U>,
    /// Whether other members still hold a part of the target.
    pub(crate) is_waiting: bool,
}

impl<U: Ord + Clone> Transition<U> {
    /// `is_free` reports whether the member may receive a unit now.
    pub(crate) fn new(current: &Current<U>, target: &BTreeSet<U>, is_free: impl Fn(&U) -> bool) -> Self {
        let assigned = current.assigned.iter().map(|(unit, since)| (unit.clone(), *since));
        let (keep, revoke): (Units<U>, Units<U>) = assigned.partition(|(unit, _)| target.contains(unit));
        let missing = target.len() - keep.len();
        let grant: BTreeSet<U> =
            target.iter().filter(|unit| !keep.contains_key(unit) && is_free(unit)).cloned().collect();
        Self { is_waiting: grant.len() < missing, keep, revoke, grant }
    }

    /// The member's next assignment. `owned` has the units that the member reports, if its heartbeat includes them.
    pub(crate) fn finish(
        self,
        current: &Current<U>,
        assignment_epoch: i32,
        owned: Option<&BTreeSet<U>>,
    ) -> Current<U> {
        let Self { keep: mut assigned, revoke, grant, is_waiting } = self;
        if may_use(&revoke, owned) {
            let (epoch, previous_epoch) = (current.epoch, current.previous_epoch);
            return Current {
                epoch,
                previous_epoch,
                state: MemberState::Unrevoked,
                assigned,
                revoking: revoke,
            };
        }
        assigned.extend(grant.into_iter().map(|unit| (unit, assignment_epoch)));
        Current {
            epoch: assignment_epoch,
            previous_epoch: if current.epoch == assignment_epoch {
                current.previous_epoch
            } else {
                current.epoch
            },
            state: if is_waiting { MemberState::Unreleased } else { MemberState::Stable },
            assigned,
            revoking: Units::new(),
        }
    }
}

impl<U: Ord> Current<U> {
    /// Whether the member has yet to confirm a revocation. No [`Transition`] may begin until it has.
    pub(crate) fn is_revoking(&self, owned: Option<&BTreeSet<U>>) -> bool {
        may_use(&self.revoking, owned)
    }
}

/// Whether a member that reports `owned` may be using any of `units`.
fn may_use<U: Ord>(units: &Units<U>, owned: Option<&BTreeSet<U>>) -> bool {
    units.keys().any(|unit| owned.is_none_or(|owned| owned.contains(unit)))
}
