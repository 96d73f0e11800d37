//! The coordinator's requests and responses, which have Kafka's semantics but are independent of wire
//! versions.

use aquifer_coordinator::TransactionalProducer;
use aquifer_types::TopicId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::GroupError;

/// Answer to a join: the new generation, or why there is none.
pub type JoinResponse = Result<Joined, JoinRefused>;
/// Answer to a sync.
pub type SyncResponse = Result<Synced, GroupError>;
/// The response to LeaveGroup: one result per requested member, or an error for the whole request.
pub type LeaveResponse = Result<Vec<MemberLeft>, GroupError>;
/// Answer to a describe; an unknown group is `GroupIdNotFound`.
pub type DescribeResponse = Result<GroupDescription, GroupError>;
/// Answer to a commit: one result per topic partition, in the order of the request.
pub type CommitResponse = Result<Vec<CommitResult>, GroupError>;
/// Answer to an offset fetch.
pub type FetchOffsetsResponse = Result<Vec<FetchedOffset>, GroupError>;
/// Answer to an offset delete: one result per topic partition, in the order of the request.
pub type DeleteOffsetsResponse = Result<Vec<(TopicPartition, Result<(), GroupError>)>, GroupError>;

/// A topic's name and a partition's index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
}

/// An assignment protocol that a member supports, with its opaque metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// For example `range`.
    pub name: String,
    /// The member's subscription. It is opaque, except that the coordinator reads the topics for protocol
    /// type `consumer`.
    pub metadata: Bytes,
}

/// JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRequest {
    /// The group.
    pub group_id: String,
    /// Empty for a member that has none yet.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.id`, the prefix of a new member id.
    pub client_id: String,
    /// The client's address as Kafka shows it: `/10.0.0.1`.
    pub client_host: String,
    /// `consumer`, `connect`, …
    pub protocol_type: String,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for this member (version 0 of the API: its session timeout).
    pub rebalance_timeout_ms: i32,
    /// Why the client joins (KIP-800), for the log.
    pub reason: Option<String>,
    /// Whether the client can be required to rejoin with a member id (version 4 of the API and later).
    pub requires_known_member_id: bool,
    /// The client understands `skip_assignment` (version 9 of the API and later, KIP-814).
    pub supports_skipping_assignment: bool,
}

/// The result of a successful join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The member's id.
    pub member_id: String,
    /// The generation it joined.
    pub generation_id: i32,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol that the generation uses.
    pub protocol_name: Option<String>,
    /// Member id of the leader; empty if there is none.
    pub leader: String,
    /// Whether the leader should skip computing an assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members if the recipient is the leader, and otherwise empty.
    pub members: Vec<JoinedMember>,
}

/// A member as it is described to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member_id: String,
    /// Its `group.instance.id`.
    pub instance_id: Option<String>,
    /// Its metadata in the chosen protocol.
    pub metadata: Bytes,
}

/// A rejected join, with the member id for the response. For `MemberIdRequired`, this is the new id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRefused {
    /// The reason for the rejection.
    pub error: GroupError,
    /// The member id for the response.
    pub member_id: String,
}

/// SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncRequest {
    /// The group.
    pub group_id: String,
    /// The generation the member joined.
    pub generation_id: i32,
    /// The member.
    pub member_id: String,
    /// Its `group.instance.id`.
    pub instance_id: Option<String>,
    /// Checked against the group's if given (version 5 and later).
    pub protocol_type: Option<String>,
    /// Checked against the group's if given (version 5 and later).
    pub protocol_name: Option<String>,
    /// Member id and assignment; only the leader's are used.
    pub assignments: Vec<(String, Bytes)>,
}

/// A member's assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The generation's protocol.
    pub protocol_name: Option<String>,
    /// Opaque bytes made by the leader.
    pub assignment: Bytes,
}

/// Heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatRequest {
    /// The group.
    pub group_id: String,
    /// The member's generation.
    pub generation_id: i32,
    /// The member.
    pub member_id: String,
    /// Its `group.instance.id`.
    pub instance_id: Option<String>,
}

/// LeaveGroup (several members since version 3).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveRequest {
    /// The group.
    pub group_id: String,
    /// The members that leave.
    pub members: Vec<LeavingMember>,
}

/// One member that leaves: by member id, or by instance id with an empty member id (an administrator's removal).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeavingMember {
    /// May be empty if `instance_id` is given.
    pub member_id: String,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// Why the member leaves (KIP-800), for logging.
    pub reason: Option<String>,
}

/// Result of one member's leave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLeft {
    /// As in the request.
    pub member_id: String,
    /// As in the request.
    pub instance_id: Option<String>,
    /// The result for this member.
    pub result: Result<(), GroupError>,
}

/// OffsetCommit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitRequest {
    /// The group; may be empty for simple commits.
    pub group_id: String,
    /// -1 for a commit without group membership.
    pub generation_id: i32,
    /// Empty for a commit without group membership.
    pub member_id: String,
    /// `group.instance.id`.
    pub instance_id: Option<String>,
    /// Explicit retention (versions 2 to 4); `None` for the broker's.
    pub retention_ms: Option<i64>,
    /// The client understands `GroupIdNotFound` and `StaleMemberEpoch` here (OffsetCommit 9, TxnOffsetCommit 6); older ones get
    /// `IllegalGeneration`.
    pub understands_group_id_not_found: bool,
    /// The transaction that the commit belongs to (TxnOffsetCommit). The offsets take effect when it commits.
    pub transaction: Option<TransactionalProducer>,
    /// The offsets to commit.
    pub offsets: Vec<(TopicPartition, OffsetToCommit)>,
}

/// One offset of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetToCommit {
    /// The id of the topic, which distinguishes topics with the same name.
    pub topic_id: TopicId,
    /// Next offset to consume.
    pub offset: i64,
    /// Leader epoch of the last consumed record; -1 if unknown.
    pub leader_epoch: i32,
    /// The client's metadata, which is returned unchanged. Null becomes empty, as in Kafka.
    pub metadata: Option<String>,
}

/// Result for one partition of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitResult {
    /// The partition.
    pub partition: TopicPartition,
    /// The result for this partition.
    pub result: Result<(), GroupError>,
}

/// A committed offset, as a fetch returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of the topic that the offset was committed for, if known. Another topic may have the same name
    /// now.
    pub topic_id: Option<TopicId>,
    /// -1 if nothing is committed.
    pub offset: i64,
    /// -1 if unknown.
    pub leader_epoch: i32,
    /// As committed; empty if nothing is committed.
    pub metadata: String,
    /// Whether the offset must not be used, because stable offsets were requested and an open transaction has
    /// a later one.
    pub unstable: bool,
}

/// OffsetFetch for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchOffsetsRequest {
    /// The group.
    pub group_id: String,
    /// The partitions to fetch, or `None` for all.
    pub partitions: Option<Vec<TopicPartition>>,
    /// Wait for commits that are not durable yet, so that a partition's new owner does not start at an older
    /// offset.
    pub require_stable: bool,
    /// The member that sends the request, if it identifies itself (version 9 and later).
    pub member: Option<FetchingMember>,
}

/// The sender of an OffsetFetch. Groups with epochs check it; classic groups ignore it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchingMember {
    /// The member's id.
    pub member_id: String,
    /// The member's epoch.
    pub epoch: i32,
}

/// The heartbeat with which a member leaves a consumer, share or streams group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveHeartbeat {
    /// The kind of group that the member expects.
    pub kind: GroupKind,
    /// The group.
    pub group_id: String,
    /// The member.
    pub member_id: String,
    /// Its `group.instance.id`.
    pub instance_id: Option<String>,
    /// -1, or -2 for a static member that will return.
    pub epoch: i32,
    /// Whether a member of a streams group asks the other members to shut down.
    pub shutdown_application: bool,
}

/// The protocol of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GroupKind {
    /// JoinGroup and SyncGroup. A group that only stores offsets is classic too.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

impl GroupKind {
    /// Kafka's name of the group type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// OffsetDelete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteOffsetsRequest {
    /// The group.
    pub group_id: String,
    /// The partitions whose offsets are deleted.
    pub partitions: Vec<TopicPartition>,
}

/// An entry of a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group.
    pub group_id: String,
    /// Its protocol.
    pub kind: GroupKind,
    /// Empty for a simple group.
    pub protocol_type: String,
    /// `Stable`, `Empty`, …
    pub state: GroupPhase,
}

/// The committed offsets of groups, for monitoring.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The groups, sorted by name.
    pub groups: Vec<GroupProgress>,
    /// The number of groups omitted because of the limit on offsets.
    pub left_out: usize,
}

/// The committed offsets of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupProgress {
    /// The group.
    pub group_id: String,
    /// Its protocol.
    pub kind: GroupKind,
    /// How many members it has.
    pub members: usize,
    /// Its committed offsets.
    pub offsets: Vec<CommittedOffset>,
}

/// A group's committed offset for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of the topic that the offset was committed for, if known. Another topic may have the same name
    /// now.
    pub topic_id: Option<TopicId>,
    /// Next offset to consume.
    pub offset: i64,
}

/// DescribeGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group.
    pub group_id: String,
    /// Its state.
    pub state: GroupPhase,
    /// Empty for a simple group.
    pub protocol_type: String,
    /// The protocol; empty unless the group is stable.
    pub protocol_name: String,
    /// Its members.
    pub members: Vec<MemberDescription>,
}

/// A member in a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member's id.
    pub member_id: String,
    /// Its `group.instance.id`.
    pub instance_id: Option<String>,
    /// Its `client.id`.
    pub client_id: String,
    /// Its address.
    pub client_host: String,
    /// Its metadata in the chosen protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment.
    pub assignment: Bytes,
}

/// The states of a group, in Kafka's spelling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupPhase {
    /// No members; offsets may remain.
    Empty,
    /// Members are expected to join.
    PreparingRebalance,
    /// All joined; the leader's assignment is awaited.
    CompletingRebalance,
    /// The target assignment of a group with epochs is outdated.
    Assigning,
    /// Members of a group with epochs are moving to their target assignment.
    Reconciling,
    /// Topics that a streams group needs are missing.
    NotReady,
    /// Members own their assignment.
    Stable,
    /// The group does not exist, or is being deleted.
    Dead,
}

impl GroupPhase {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::NotReady => "NotReady",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}
