//! The requests and responses of consumer groups, independent of wire versions.

use std::collections::BTreeSet;

use aquifer_types::TopicId;

use crate::GroupPhase;

/// A partition, identified by the id of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition's index.
    pub index: i32,
}

impl PartitionId {
    /// Groups sorted partitions by topic.
    pub fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a Self>) -> Vec<(TopicId, Vec<i32>)> {
        let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
        for partition in partitions {
            match topics.last_mut() {
                Some((topic_id, indexes)) if *topic_id == partition.topic_id => indexes.push(partition.index),
                _ => topics.push((partition.topic_id, vec![partition.index])),
            }
        }
        topics
    }
}

/// ConsumerGroupHeartbeat. A field that is `None` has not changed since the member's previous heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    /// The group.
    pub group_id: String,
    /// Empty if a joining member wants the coordinator to generate its id (version 0).
    pub member_id: String,
    /// 0 to join, -1 to leave, -2 for a static member to leave temporarily.
    pub member_epoch: i32,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address as Kafka shows it: `/10.0.0.1`.
    pub client_host: String,
    /// The time in which the member must confirm a revocation.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that the member subscribes to by name. The caller has checked that the member may describe them.
    pub topics: Option<Vec<String>>,
    /// A regular expression for further topics; empty for none.
    pub regex: Option<String>,
    /// The assignor that the member prefers.
    pub assignor: Option<String>,
    /// The partitions that the member is using.
    pub owned: Option<BTreeSet<PartitionId>>,
}

/// The response to a [`ConsumerHeartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeatResponse {
    /// The member.
    pub member_id: String,
    /// The epoch for the member's next requests.
    pub member_epoch: i32,
    /// The time until the member's next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may use; `None` if they have not changed.
    pub assignment: Option<BTreeSet<PartitionId>>,
}

/// ConsumerGroupDescribe for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// The group.
    pub group_id: String,
    /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
    pub state: GroupPhase,
    /// Rises whenever members or topics change.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The assignor that the group uses.
    pub assignor: String,
    /// Sorted by id.
    pub members: Vec<ConsumerMemberDescription>,
}

/// A member in a [`ConsumerDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerMemberDescription {
    /// The member's id.
    pub member_id: String,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// `client.rack`.
    pub rack_id: Option<String>,
    /// The member's epoch; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// `client.id`.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The member's regular expression; empty for none.
    pub regex: String,
    /// The partitions that the member may be using, including those whose revocation it has not confirmed.
    pub assignment: BTreeSet<PartitionId>,
    /// The partitions that the member will have after reconciliation.
    pub target: BTreeSet<PartitionId>,
    /// Whether the member uses JoinGroup and SyncGroup.
    pub is_classic: bool,
}
