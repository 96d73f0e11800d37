//! Members from before a restore of the cluster.
//!
//! Such a member may have fetched records that the restore has lost. If it committed their offsets, the group would skip the new records
//! at these offsets. All members must therefore join again, which makes them discard their positions and their fetched records.

use aquifer_coordinator::Now;

use super::membership::{Group, KINDS, Membership};
use crate::{DetailedError, GroupError, epochs::Step};

impl Group {
    /// Removes all members during the load. The removal is written afterwards, but holds even if the log rejects it.
    pub(super) fn forget_members(&mut self, now: Now) {
        if let Membership::Classic(state) = &mut self.membership {
            state.forget_members(now);
        }
        for record_type in KINDS.iter().flat_map(|kind| kind.types) {
            if record_type.is_of_member && self.stored.has_type(record_type.id) {
                self.stored.discard_type(record_type.id);
                self.active_at_ms = now.wall_ms;
            }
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
