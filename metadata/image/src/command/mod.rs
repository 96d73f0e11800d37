//! The commands of the replicated state machine.
//!
//! A command carries every input that `apply` needs, including the time, because `apply` has no clock or
//! randomness.

use aquifer_types::{BrokerEpoch, ClusterId, DiskId, LogIndex, NodeId, ObjectId, SegmentId, TopicId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

mod balancing;
mod disks;
mod erasure;
mod features;
mod kept;
mod links;
mod manifests;
mod merges;
mod moves;
mod objects;
mod recovery;
mod security;
mod spool;
mod tables;
mod takeover;
mod urgency;

pub use self::balancing::*;
pub use self::disks::{DiskChange, RecordDisks};
pub use self::erasure::{Erase, EraseStep};
pub use self::features::*;
pub use self::kept::*;
pub use self::links::*;
pub use self::manifests::*;
pub use self::merges::*;
pub use self::moves::*;
pub use self::objects::*;
pub use self::recovery::*;
pub use self::security::*;
pub use self::spool::*;
pub use self::tables::*;
pub use self::takeover::*;
use crate::balancing::DEFAULT_WEIGHT;
use crate::entities::{Endpoint, SegmentMember};
use crate::features::newest_levels;
use crate::generations::{ConfirmGeneration, ReserveGeneration};
pub use crate::outcome::Outcome;
use crate::supported::Supported;

/// One entry of the metadata log. Fields may be added later with a default; none may change its meaning.
///
/// Older releases cannot read additions, so [`Command::level`] returns the level that a command requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a new cluster. A retry with the same cluster id succeeds.
    Bootstrap(Bootstrap),
    /// A broker process starts serving. Fences every earlier registration of the node.
    RegisterBroker(RegisterBroker),
    /// Creates a topic with its partitions and their streams.
    CreateTopic(CreateTopic),
    /// Deletes a topic; its streams end and the ranges they had are released.
    DeleteTopic(DeleteTopic),
    /// Adds partitions to a topic.
    CreatePartitions(CreatePartitions),
    /// Sets and deletes dynamic configs of one resource.
    AlterConfigs(AlterConfigs),
    /// Hands a block of producer ids to a broker.
    AllocateProducerIds(AllocateProducerIds),
    /// Offers a broker's disk for mirrors of other brokers' WAL segments.
    OfferMirror(OfferMirror),
    /// Declares a broker dead: its proposals are rejected, and its mirrored WAL segments are sealed.
    FenceBroker(FenceBroker),
    /// Announces a broker's shutdown. It receives no new partitions until the node registers again.
    StopBroker(StopBroker),
    /// Takes a broker out of service until it is resumed, or permanently.
    DrainBroker(DrainBroker),
    /// Reverts [`Command::DrainBroker`] and [`Command::UnregisterBroker`], and removes the mark of
    /// [`Command::MarkDegraded`].
    ResumeBroker(ResumeBroker),
    /// Removes a node that nothing depends on. The node cannot rejoin until it is resumed.
    UnregisterBroker(UnregisterBroker),
    /// Requests or cancels partition moves, atomically.
    MovePartitions(MovePartitions),
    /// The leader hands over partitions that have a pending move.
    HandOver(HandOver),
    /// Opens a WAL segment.
    OpenSegment(OpenSegment),
    /// Closes a WAL segment and opens the one that continues it.
    RollSegment(RollSegment),
    /// Sets the final end of a WAL segment.
    CloseSegment(CloseSegment),
    /// Removes a closed WAL segment whose records are all offloaded.
    ReleaseSegment(ReleaseSegment),
    /// Takes over a dead broker's WAL: commits its tail, decides the ends of its segments, and moves its
    /// partitions.
    TakeOver(TakeOver),
    /// Commits some of the records of a takeover that is too large for one [`Command::TakeOver`].
    CommitRecovered(CommitRecovered),
    /// Reports a broker's object store, and returns the store that the cluster uses.
    AdoptStore(AdoptStore),
    /// Hands out object ids before the uploads begin.
    PrepareObjects(PrepareObjects),
    /// Adds the ranges of an upload to their streams, atomically.
    CommitObject(CommitObject),
    /// Replaces ranges with merged ranges that cover the same offsets in a new object.
    MergeRanges(MergeRanges),
    /// Notes how far streams are compacted.
    MarkCompacted(MarkCompacted),
    /// Raises the start of streams (retention, DeleteRecords).
    TrimStreams(TrimStreams),
    /// Marks prepared objects for deletion if they were not committed in time.
    ExpirePrepared(ExpirePrepared),
    /// Removes marked objects from the image after their deletion from the store.
    RemoveObjects(RemoveObjects),
    /// Changes the levels of features.
    UpdateFeatures(UpdateFeatures),
    /// Adds and removes ACLs.
    AlterAcls(AlterAcls),
    /// Changes SCRAM credentials.
    AlterScram(AlterScram),
    /// Changes quotas of users, client ids and addresses.
    AlterQuotas(AlterQuotas),
    /// Creates, renews and expires delegation tokens.
    AlterTokens(AlterTokens),
    /// Records that an object is in these brokers' spools, and may not be in the store.
    ParkObject(ParkObject),
    /// Reports that a broker has lost its replicas of spooled objects.
    DropCopies(DropCopies),
    /// Records that a spooled object is in the store, so its replicas may be deleted.
    MarkStored(MarkStored),
    /// Announces the next generation of the object store, before it is written there.
    ReserveGeneration(ReserveGeneration),
    /// Records that the store has the announced generation.
    ConfirmGeneration(ConfirmGeneration),
    /// Replaces adjacent ranges and manifests of streams with one manifest each.
    SealRanges(SealRanges),
    /// Moves ranges from manifests back into the image, and releases those that are no longer needed.
    UnsealRanges(UnsealRanges),
    /// Pauses or resumes automatic balancing.
    PauseBalancing(PauseBalancing),
    /// Marks a broker as degraded, or removes the mark.
    MarkDegraded(MarkDegraded),
    /// Removes the manual assignments of partitions, so that they are balanced automatically again.
    UnpinPartitions(UnpinPartitions),
    /// Performs a step of a restore point.
    TakePoint(TakePoint),
    /// Deletes a topic, and keeps its streams for a grace period.
    SoftDeleteTopic(SoftDeleteTopic),
    /// Brings back a deleted topic in its grace period.
    UndeleteTopic(UndeleteTopic),
    /// Ends the grace period of a deleted topic, and releases its ranges.
    PurgeTopic(PurgeTopic),
    /// Performs a step of a change of the object store.
    ChangeStore(ChangeStore),
    /// Creates, changes or deletes a link to another cluster.
    ChangeLink(ChangeLink),
    /// Performs a step of the erasure of removed records.
    Erase(Erase),
    /// Records how far a WAL segment without mirrors has been committed.
    AdvanceSegment(AdvanceSegment),
    /// Records where the directories of a node are, or that one of its disks has failed.
    RecordDisks(RecordDisks),
    /// Keeps restore points, or ends that.
    KeepPoints(KeepPoints),
    /// Performs a step of the restore of topics from a restore point.
    RestoreTopics(RestoreTopics),
    /// Creates, commits, resumes or drops the table of a topic.
    ChangeTable(ChangeTable),
    /// Sets the key of the catalog's tokens, unless the cluster has one.
    SetCatalogKey(SetCatalogKey),
}

/// See [`Command::Bootstrap`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Generated randomly when the cluster is formatted.
    pub cluster_id: ClusterId,
    /// The initial feature levels. An omitted feature has the level of the first release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<(String, i16)>,
    /// The SCRAM credentials of the initial users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<ScramChange>,
}

impl Bootstrap {
    /// A cluster that may use everything that this release has.
    pub fn new(cluster_id: ClusterId) -> Self {
        Self { cluster_id, features: newest_levels(), credentials: Vec::new() }
    }
}

/// See [`Command::RegisterBroker`]. Answered by [`Outcome::BrokerRegistered`].
///
/// The leader epoch of each partition that the node leads is raised by one. A repeated command of the
/// same incarnation keeps the epoch that it already has (and may change endpoints and rack).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    /// The node's id.
    pub node: NodeId,
    /// Drawn at random by each start of the process.
    pub incarnation: Uuid,
    /// At least one client endpoint, and pseudo-endpoints for the supported features.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
}

impl RegisterBroker {
    /// Creates a registration, and adds this release's supported features to the endpoints.
    pub fn new(node: NodeId, incarnation: Uuid, mut endpoints: Vec<Endpoint>, rack: Option<String>) -> Self {
        endpoints.extend(Supported::here().endpoints());
        Self { node, incarnation, endpoints, rack }
    }

    /// Marks the broker as starting, so that it receives no clients or new partitions. It registers again
    /// when it can serve.
    pub fn starting(mut self) -> Self {
        self.endpoints.push(Endpoint::starting());
        self
    }

    /// Sets the broker's [weight](crate::Broker::weight). The default weight adds nothing to the registration.
    pub fn with_weight(mut self, weight: u16) -> Self {
        self.endpoints.retain(|endpoint| endpoint.listener != Endpoint::WEIGHT);
        if weight != DEFAULT_WEIGHT {
            self.endpoints.push(Endpoint::weight(weight));
        }
        self
    }
}

/// See [`Command::CreateTopic`]. Answered by [`Outcome::TopicCreated`]; the same name *and* id again is
/// a retry and answered as success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopic {
    /// A legal Kafka topic name.
    pub name: String,
    /// Drawn at random by the proposer.
    pub id: TopicId,
    /// Reported to clients as requested, but has no effect.
    pub replication_factor: i16,
    /// Configs that differ from the broker's defaults, validated by the proposer.
    pub configs: Vec<(String, String)>,
    /// The leader of each partition: one partition per entry.
    pub leaders: Vec<NodeId>,
}

/// See [`Command::DeleteTopic`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopic {
    /// The topic.
    pub id: TopicId,
    /// The proposer's wall clock.
    pub now_ms: i64,
}

/// See [`Command::CreatePartitions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    /// The topic.
    pub id: TopicId,
    /// How many partitions the topic has afterwards: a compare-and-set against a concurrent change.
    pub total: i32,
    /// The leaders of the new partitions, in order of partition index.
    pub leaders: Vec<NodeId>,
}

/// See [`Command::HandOver`]. Answered by [`Outcome::HandedOver`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// The leader.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// Partitions that take no appends any more and whose records are all in committed objects.
    pub partitions: Vec<HandedOver>,
}

/// One partition of a [`HandOver`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandedOver {
    /// The topic.
    pub topic: TopicId,
    /// The partition's index.
    pub index: i32,
    /// [`Moving::asked_at`](crate::Moving::asked_at) of the move.
    pub asked_at: LogIndex,
    /// Where the log ends: must be the stream's committed end.
    pub end: u64,
}

/// What a dynamic config belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConfigResource {
    /// One topic, by name.
    Topic(String),
    /// One broker, or with `None` the default of all brokers.
    Broker(Option<NodeId>),
    /// One consumer group.
    Group(String),
}

/// See [`Command::AlterConfigs`]. Values are validated by the proposer; here only lengths are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigs {
    /// The resource to configure.
    pub resource: ConfigResource,
    /// Name and new value; `None` deletes. Applied in order.
    pub changes: Vec<(String, Option<String>)>,
    /// The expected current values by name, with `None` for unset. If any value differs, nothing changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected: Vec<(String, Option<String>)>,
}

/// See [`Command::AllocateProducerIds`]. Answered by [`Outcome::ProducerIds`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIds {
    /// The requesting broker.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// How many ids, at least one.
    pub count: u32,
}

/// See [`Command::OfferMirror`]. Holds until the node registers again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferMirror {
    /// The mirror.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The disk that it keeps copies on.
    pub disk: DiskId,
}

/// See [`Command::FenceBroker`]. A broker that has registered again meanwhile is not fenced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceBroker {
    /// The broker.
    pub node: NodeId,
    /// The registration to fence.
    pub broker_epoch: BrokerEpoch,
}

/// See [`Command::StopBroker`]. Cancels the moves to the broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopBroker {
    /// The broker.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
}

/// See [`Command::DrainBroker`]. Cancels the moves to the broker. The state persists across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainBroker {
    /// The broker, whatever its registration.
    pub node: NodeId,
    /// Whether to decommission the broker: it is unregistered once nothing depends on it.
    pub for_good: bool,
}

/// See [`Command::ResumeBroker`]. Does not cancel a shutdown in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeBroker {
    /// The broker.
    pub node: NodeId,
}

/// See [`Command::UnregisterBroker`].
///
/// A registered broker must be decommissioning, lead no partition, mirror no segment, and have no mirrored
/// WAL that awaits a takeover. Its own segments are removed with it, which is safe because uncommitted
/// records can belong only to streams that it leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnregisterBroker {
    /// The node.
    pub node: NodeId,
}

/// See [`Command::OpenSegment`]. Answered by [`Outcome::SegmentOpened`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSegment {
    /// The owner, which is the segment's only writer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The owner's disk.
    pub disk: DiskId,
    /// The mirrors, without the owner itself; empty in mode `local`.
    pub members: Vec<SegmentMember>,
    /// The number of copies that an acknowledgement needs, including the owner's. 0 means all copies.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub needed: u32,
}

/// Zero is omitted, so that the encoding matches that of releases without the field.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// See [`Command::RollSegment`]. Answered by [`Outcome::SegmentOpened`]. A retry returns the same new
/// segment, unless that segment has been released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollSegment {
    /// The segment that ends; it must be open.
    pub segment: SegmentId,
    /// The LSN after its last record: the first of the next segment.
    pub end_lsn: u64,
    /// The owner of both.
    pub node: NodeId,
    /// Its registration, which must be the one that opened the segment.
    pub broker_epoch: BrokerEpoch,
    /// The owner's disk.
    pub disk: DiskId,
    /// The next segment's mirrors.
    pub members: Vec<SegmentMember>,
    /// As in [`OpenSegment`].
    pub needed: u32,
}

/// See [`Command::CloseSegment`]. A retry with the same end succeeds; a different end is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseSegment {
    /// The segment.
    pub segment: SegmentId,
    /// Its owner.
    pub node: NodeId,
    /// The owner's present registration (a later one than the segment's after a restart).
    pub broker_epoch: BrokerEpoch,
    /// The LSN after the last record.
    pub end_lsn: u64,
}

/// See [`Command::AdvanceSegment`]. Has no effect on a segment that is released or has come further.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceSegment {
    /// The segment.
    pub segment: SegmentId,
    /// Its owner.
    pub node: NodeId,
    /// The owner's present registration.
    pub broker_epoch: BrokerEpoch,
    /// The LSN after the last committed record.
    pub reached_lsn: u64,
}

/// See [`Command::ReleaseSegment`]. Succeeds for an unknown segment, which counts as already released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSegment {
    /// The segment.
    pub segment: SegmentId,
    /// Its owner.
    pub node: NodeId,
    /// The owner's present registration.
    pub broker_epoch: BrokerEpoch,
}

/// See [`Command::TakeOver`]. The command is atomic and idempotent.
///
/// It must list every remaining segment of the owner's earlier registrations, so that no record is missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    /// The recoverer.
    pub node: NodeId,
    /// Its registration, which must have prepared the objects.
    pub broker_epoch: BrokerEpoch,
    /// The owner of the segments, which is fenced or has registered again.
    pub owner: NodeId,
    /// The owner's segments, with their recovered ends.
    pub segments: Vec<SegmentEnd>,
    /// The objects with the records beyond the committed ends.
    pub objects: Vec<RecoveredObject>,
    /// Partitions of the owner, each with its next leader. The others stay with the owner.
    pub leaders: Vec<(TopicId, i32, NodeId)>,
    /// The recoverer's wall clock.
    pub now_ms: i64,
}

/// A part of [`TakeOver`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentEnd {
    /// The segment.
    pub segment: SegmentId,
    /// The entry that began the sealing, which the recoverer passed to the mirrors. `None` if the segment was
    /// already closed.
    pub sealed_at: Option<LogIndex>,
    /// The LSN after its last record.
    pub end_lsn: u64,
}

/// A part of [`TakeOver`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredObject {
    /// Prepared by the recoverer.
    pub object: ObjectId,
    /// Bytes in the store.
    pub size_bytes: u64,
    /// As in [`CommitObject`].
    pub ranges: Vec<StreamRange>,
}

/// `From` for each command's own type, so that `propose(CommitObject { .. }.into())` reads well.
macro_rules! into_command {
    ($($name:ident),* $(,)?) => {
        $(impl From<$name> for Command {
            fn from(command: $name) -> Self {
                Self::$name(command)
            }
        })*

        impl Command {
            /// The command's name, for logs and metrics.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                }
            }
        }
    };
}

into_command!(
    Bootstrap,
    RegisterBroker,
    CreateTopic,
    DeleteTopic,
    CreatePartitions,
    AlterConfigs,
    AllocateProducerIds,
    OfferMirror,
    FenceBroker,
    StopBroker,
    DrainBroker,
    ResumeBroker,
    UnregisterBroker,
    MovePartitions,
    HandOver,
    OpenSegment,
    RollSegment,
    CloseSegment,
    ReleaseSegment,
    TakeOver,
    CommitRecovered,
    AdoptStore,
    PrepareObjects,
    CommitObject,
    MergeRanges,
    MarkCompacted,
    TrimStreams,
    ExpirePrepared,
    RemoveObjects,
    UpdateFeatures,
    AlterAcls,
    AlterScram,
    AlterQuotas,
    AlterTokens,
    ParkObject,
    DropCopies,
    MarkStored,
    ReserveGeneration,
    ConfirmGeneration,
    SealRanges,
    UnsealRanges,
    PauseBalancing,
    MarkDegraded,
    UnpinPartitions,
    TakePoint,
    SoftDeleteTopic,
    UndeleteTopic,
    PurgeTopic,
    ChangeStore,
    ChangeLink,
    Erase,
    AdvanceSegment,
    RecordDisks,
    KeepPoints,
    RestoreTopics,
    ChangeTable,
    SetCatalogKey,
);
