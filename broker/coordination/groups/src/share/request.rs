//! The requests and responses of share groups, independent of wire versions.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_share_state::{PartitionProgress, ShareStateError};
use aquifer_types::TopicId;

use super::Work;
use crate::{GroupPhase, PartitionId};

/// ShareGroupHeartbeat. A field that is `None` has not changed since the member's previous heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareHeartbeat {
    /// The group.
    pub group_id: String,
    /// The id that the client has generated.
    pub member_id: String,
    /// 0 to join, -1 to leave.
    pub member_epoch: i32,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address as Kafka shows it: `/10.0.0.1`.
    pub client_host: String,
    /// The topics that the member subscribes to. The caller has checked that the member may describe them.
    pub topics: Option<Vec<String>>,
}

/// The response to a [`ShareHeartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareHeartbeatResponse {
    /// The epoch for the member's next heartbeat.
    pub member_epoch: i32,
    /// The time until the member's next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member should fetch from; `None` if they have not changed.
    pub assignment: Option<BTreeSet<PartitionId>>,
}

/// ShareGroupDescribe for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareDescription {
    /// `Empty` or `Stable`.
    pub state: GroupPhase,
    /// Rises whenever members or partitions change.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The name of the assignor.
    pub assignor: &'static str,
    /// Sorted by id.
    pub members: Vec<ShareMemberDescription>,
}

/// A member in a [`ShareDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareMemberDescription {
    /// The member's id.
    pub member_id: String,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The member's epoch.
    pub epoch: i32,
    /// `client.id`.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that the member subscribes to.
    pub topics: Vec<String>,
    /// The partitions that the member fetches from.
    pub assignment: BTreeSet<PartitionId>,
}

/// How far a share group has consumed a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareOffset {
    /// The partition.
    pub partition: PartitionId,
    /// An error if the share coordinator did not respond.
    pub progress: Result<PartitionProgress, ShareStateError>,
}

/// The progress of the share groups that this broker coordinates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareProgress {
    /// Sorted by id.
    pub groups: Vec<ShareGroupProgress>,
    /// The number of groups that were omitted because of the limit.
    pub left_out: usize,
}

/// A group in [`ShareProgress`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupProgress {
    /// The group.
    pub group_id: String,
    /// The number of members.
    pub members: usize,
    /// The initialized partitions, sorted.
    pub offsets: Vec<ShareOffset>,
}

/// A change of a group's share state.
#[derive(Debug, Clone)]
pub(crate) enum ShareAction {
    /// Sets start offsets, and creates the group if it does not exist.
    Alter(BTreeMap<PartitionId, i64>),
    /// Sets the start offsets of the partitions that have no state, even if the group has members.
    Import(BTreeMap<PartitionId, i64>),
    /// Deletes the state of some topics, or of all topics.
    Delete(Option<BTreeSet<TopicId>>),
    /// Reports the end of work, with the topics for which it has completed.
    Finish { work: Work, completed: BTreeSet<TopicId> },
}

/// The initialized partitions of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShareGroupPartitions {
    pub(crate) group_id: String,
    pub(crate) members: usize,
    pub(crate) partitions: Vec<PartitionId>,
}
