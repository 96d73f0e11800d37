//! Members from before a restore or a forced quorum.
//!
//! Such a member may have fetched records that the disaster has lost. If it committed their offsets, the group would skip the new records
//! at these offsets. All members must therefore join again, which makes them discard their positions and their fetched records.

use aquifer_coordinator::Now;

use super::membership::{Group, KINDS, Membership};
use crate::{DetailedError, GroupError, epochs::Step};

fn member_record_types() -> impl Iterator<Item = i16> {
    KINDS.iter().flat_map(|kind| kind.types).filter(|it| it.is_of_member).map(|it| it.id)
}

impl Group {
    /// Removes all members during the load. The removal is written afterwards, but holds even if the log rejects it.
    pub(super) fn forget_members(&mut self, now: Now) {
        if let Membership::Classic(state) = &mut self.membership {
            state.forget_members(now);
        }
        for id in member_record_types() {
            if self.stored.has_type(id) {
                self.stored.discard_where(id, |_, _| true);
                self.active_at_ms = now.wall_ms;
            }
        }
    }

    /// Release 0.3.0 kept its members in a recovery, so its log may have later assignments of forgotten members. They would apply
    /// again when such a member rejoins.
    pub(super) fn forget_orphaned_assignments(&mut self) {
        for id in member_record_types() {
            self.stored.discard_where(id, |stored, key| !stored.has_member_of(key));
        }
    }

    /// Lets a member join again if a disaster has lost the creation or the conversion of its group. GROUP_ID_NOT_FOUND is fatal for
    /// clients.
    pub(super) fn check_not_lost(&self, member_epoch: i32, step: &Step<'_>) -> Result<(), DetailedError> {
        if member_epoch > 0 && self.classic().is_some() && step.image.recoveries() > 0 {
            let message =
                format!("Group {} does not have this member, which must join again.", step.group_id);
            return Err(GroupError::UnknownMemberId.with(message));
        }
        Ok(())
    }
}
