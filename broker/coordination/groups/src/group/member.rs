//! One member of a classic group.

use aquifer_coordinator::ReplyId;
use bytes::Bytes;

use crate::{MemberDescription, Protocol};

/// The settings that a member sends with each join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) subscription: Subscription,
    pub(crate) assignment: Bytes,
    /// The pending JoinGroup request, which waits for the generation to form.
    pub(crate) awaiting_join: Option<ReplyId>,
    /// The pending SyncGroup request, which waits for the assignment.
    pub(crate) awaiting_sync: Option<ReplyId>,
    /// Whether the member has never been in a generation. Its pending join then does not count as a
    /// heartbeat, so a vanished client still expires.
    pub(crate) is_new: bool,
}

impl Member {
    /// The member's metadata for a protocol, or empty bytes if it does not support the protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let spoken = self.subscription.protocols.iter().find(|spoken| spoken.name == protocol);
        spoken.map(|protocol| protocol.metadata.clone()).unwrap_or_default()
    }

    /// Whether the member counts as alive without a heartbeat, because it is waiting for the coordinator.
    pub(crate) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    pub(crate) fn describe(&self, protocol: Option<&str>) -> MemberDescription {
        MemberDescription {
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            metadata: protocol.map(|protocol| self.metadata(protocol)).unwrap_or_default(),
            assignment: self.assignment.clone(),
        }
    }
}
