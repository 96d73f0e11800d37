//! The interface between the shard and a kind of group with epochs.

use super::Step;
use crate::{
    CommitRequest, DetailedError, FetchingMember, GroupError, GroupKind, GroupPhase, LeaveHeartbeat,
};

/// The operations that the shard needs from consumer, share and streams groups alike.
pub(crate) trait EpochKind {
    fn kind(&self) -> GroupKind;

    fn phase(&self) -> GroupPhase;

    fn member_count(&self) -> usize;

    /// When [`tick`](Self::tick) is due next, on the monotonic clock.
    fn next_ms(&self) -> Option<i64>;

    /// Handles everything that is due. Afterwards [`next_ms`](Self::next_ms) must be in the future.
    fn tick(&mut self, step: &mut Step<'_>);

    /// See [`EpochGroup::skip_lost_epochs`](super::EpochGroup::skip_lost_epochs).
    fn skip_lost_epochs(&mut self, step: &mut Step<'_>);

    /// Handles a heartbeat with epoch -1 or -2.
    fn leave(&mut self, request: &LeaveHeartbeat, step: &mut Step<'_>) -> Result<(), DetailedError>;

    /// Whether groups of this kind have committed offsets. Only such groups expire and accept OffsetDelete.
    fn has_offsets(&self) -> bool {
        true
    }

    /// Whether the group's offsets for `topic` must be kept.
    fn is_subscribed_to(&self, topic: &str) -> bool;

    fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError>;

    /// Checks an OffsetFetch that names a member.
    fn check_fetch(&self, member: &FetchingMember) -> Result<(), GroupError>;
}
