//! Why a command was refused.

use aquifer_types::{BrokerEpoch, ClusterId, LogIndex, NodeId, ObjectId, SegmentId, StreamId, TopicId};
use serde::{Deserialize, Serialize};

use crate::features::Level;
use crate::names::InvalidTopicName;

/// A command was refused and changed nothing. Each kind maps to one Kafka error code or to one reaction
/// of the proposer; the text is for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The cluster has no id yet.
    #[error("the metadata quorum is not bootstrapped: its first command must set the cluster id")]
    NotBootstrapped,
    /// An older release could not read the command.
    #[error(
        "{command} requires aquifer.version {}, but the cluster is at level {}; when all nodes run a \
         release that supports the required level, raise it with `aquifer feature \
         upgrade --feature aquifer.version={}`",
        needed.0, present.0, needed.0
    )]
    LevelTooLow {
        /// The command's name.
        command: String,
        /// The required level.
        needed: Level,
        /// The cluster's current level.
        present: Level,
    },
    /// A feature cannot have the level that was asked for.
    #[error("Invalid update version {level} for feature {feature}. {reason}")]
    InvalidFeatureUpdate {
        /// The feature's name, truncated for use in messages.
        feature: String,
        /// The level asked for.
        level: i16,
        /// Why the change is not possible.
        reason: String,
    },
    /// The quorum belongs to another cluster.
    #[error("the metadata quorum already belongs to cluster {present}, not to {asked}")]
    OtherCluster {
        /// The quorum's cluster id.
        present: ClusterId,
        /// The id that was asked for.
        asked: ClusterId,
    },
    /// The node never registered.
    #[error("broker {node} is not registered")]
    UnknownBroker {
        /// The node.
        node: NodeId,
    },
    /// The proposer was superseded by a later registration of its node.
    #[error(
        "broker {node} sent epoch {given} but is registered with epoch {present}: a newer process has \
         registered with this node id, and this process must exit"
    )]
    StaleBrokerEpoch {
        /// The node.
        node: NodeId,
        /// The epoch in the command.
        given: BrokerEpoch,
        /// The valid epoch.
        present: BrokerEpoch,
    },
    /// The proposer is fenced.
    #[error(
        "broker {node} was fenced at metadata log entry {at}: other brokers take over its partitions, and its process must be restarted"
    )]
    BrokerFenced {
        /// The node.
        node: NodeId,
        /// The fencing entry.
        at: LogIndex,
    },
    /// The broker is leaving service.
    #[error(
        "broker {node} is being drained or stopped and cannot be assigned partitions until it is back in service"
    )]
    BrokerLeaving {
        /// The node.
        node: NodeId,
    },
    /// The node was decommissioned.
    #[error(
        "node {node} was decommissioned and cannot rejoin the cluster; to allow it to rejoin, run `aquifer \
         node resume {node}` on another node, then start it"
    )]
    Decommissioned {
        /// The node.
        node: NodeId,
    },
    /// The cluster still depends on the broker.
    #[error("broker {node} cannot be unregistered: {reason}")]
    BrokerInUse {
        /// The node.
        node: NodeId,
        /// The remaining dependencies.
        reason: String,
    },
    /// The registration is invalid.
    #[error("the registration of broker {node} was rejected: {reason}")]
    InvalidRegistration {
        /// The node.
        node: NodeId,
        /// What is wrong.
        reason: String,
    },
    /// The name is not a legal topic name.
    #[error("{0}")]
    InvalidTopicName(#[from] InvalidTopicName),
    /// The name differs from an existing one only in `.` and `_`.
    #[error(
        "topic `{name}` collides with existing topic `{existing}`, because metric names do not distinguish `.` from `_`"
    )]
    TopicNameCollides {
        /// The name asked for.
        name: String,
        /// The conflicting topic.
        existing: String,
    },
    /// The name is taken.
    #[error("topic `{name}` already exists (id {id})")]
    TopicExists {
        /// The name.
        name: String,
        /// The id of the existing topic.
        id: TopicId,
    },
    /// The id is taken by a topic with another name.
    #[error("topic id {id} already belongs to topic `{name}`")]
    TopicIdExists {
        /// The id.
        id: TopicId,
        /// The name of the existing topic.
        name: String,
    },
    /// The topic has no such partition.
    #[error("topic {topic} has no partition {index}")]
    UnknownPartition {
        /// The topic.
        topic: TopicId,
        /// The index asked for.
        index: i32,
    },
    /// No topic has this id.
    #[error("topic id {id} does not exist")]
    UnknownTopicId {
        /// The id.
        id: TopicId,
    },
    /// No topic has this name.
    #[error("topic `{name}` does not exist")]
    UnknownTopicName {
        /// The name.
        name: String,
    },
    /// The number of partitions is invalid.
    #[error("topic `{topic}`: {reason}")]
    InvalidPartitions {
        /// The topic.
        topic: String,
        /// What is wrong.
        reason: String,
    },
    /// The replication factor is not positive.
    #[error("topic `{topic}`: replication factor {given} is not positive")]
    InvalidReplicationFactor {
        /// The topic.
        topic: String,
        /// The requested replication factor.
        given: i16,
    },
    /// A config name or value that cannot be stored.
    #[error("config `{name}`: {reason}")]
    InvalidConfig {
        /// The config's name, truncated for use in messages.
        name: String,
        /// What is wrong.
        reason: String,
    },
    /// The config no longer has the expected value. Retry with the current value.
    #[error("config `{name}` was changed concurrently by another request")]
    ConfigChanged {
        /// Its name.
        name: String,
    },
    /// A count outside its limits.
    #[error("{what}: {given} is outside the allowed range of {least} to {most}")]
    OutOfLimits {
        /// What is counted.
        what: String,
        /// The count in the command.
        given: u64,
        /// Smallest allowed.
        least: u64,
        /// Largest allowed.
        most: u64,
    },
    /// No ids are left to allocate.
    #[error("no more {what} are available")]
    Exhausted {
        /// The kind of id.
        what: String,
    },
    /// The proposer does not lead the stream's partition.
    #[error(
        "broker {node} does not lead stream {stream} (topic id {topic}, partition {partition}); {}",
        leader.map_or_else(|| "the partition has no leader".to_owned(), |leader| format!("the leader is broker {leader}"))
    )]
    NotStreamLeader {
        /// The proposer.
        node: NodeId,
        /// The stream.
        stream: StreamId,
        /// Its topic.
        topic: TopicId,
        /// Its partition.
        partition: i32,
        /// The partition's leader.
        leader: Option<NodeId>,
    },
    /// The range does not continue where the stream ends.
    #[error(
        "object {object}: range of stream {stream} begins at {first}, but the committed end is {committed_end}"
    )]
    NotContinuous {
        /// The object.
        object: ObjectId,
        /// The stream.
        stream: StreamId,
        /// Where the range begins.
        first: u64,
        /// Where it had to begin.
        committed_end: u64,
    },
    /// The range contradicts itself or another one.
    #[error("object {object}: range of stream {stream}: {reason}")]
    InvalidRange {
        /// The object.
        object: ObjectId,
        /// The stream.
        stream: StreamId,
        /// What is wrong.
        reason: String,
    },
    /// The start is not a valid offset.
    #[error("stream {stream} cannot be trimmed to {start}, which exceeds the maximum offset")]
    InvalidTrim {
        /// The stream.
        stream: StreamId,
        /// The start asked for.
        start: u64,
    },
    /// The object was never prepared, or is removed already.
    #[error("object {object} is unknown: it was never prepared, or it has expired and been removed")]
    UnknownObject {
        /// The object.
        object: ObjectId,
    },
    /// The object was prepared by another process.
    #[error(
        "object {object} was prepared by broker {owner} with epoch {owner_epoch}, not by the broker that is committing it"
    )]
    ForeignObject {
        /// The object.
        object: ObjectId,
        /// The broker that prepared the object.
        owner: NodeId,
        /// That broker's epoch at the time.
        owner_epoch: BrokerEpoch,
    },
    /// The object's time limit passed before it was committed. Its bytes will be deleted: upload again.
    #[error("object {object} expired because it was not committed in time; upload it again with a new id")]
    ObjectExpired {
        /// The object.
        object: ObjectId,
    },
    /// The id was committed with another content.
    #[error("object {object} is already committed with different ranges or a different size")]
    CommitConflict {
        /// The object.
        object: ObjectId,
    },
    /// Only marked objects may be removed.
    #[error("object {object} is not marked for removal")]
    ObjectNotMarked {
        /// The object.
        object: ObjectId,
    },
    /// No such segment.
    #[error("WAL segment {segment} is unknown")]
    UnknownSegment {
        /// The segment.
        segment: SegmentId,
    },
    /// The segment belongs to another node.
    #[error("WAL segment {segment} belongs to broker {owner}, not to broker {node}")]
    ForeignSegment {
        /// The segment.
        segment: SegmentId,
        /// The segment's owner.
        owner: NodeId,
        /// The proposer.
        node: NodeId,
    },
    /// The segment's end is decided, or recoverers are deciding it.
    #[error("WAL segment {segment} cannot be closed at LSN {end_lsn}: {reason}")]
    SegmentEndDecided {
        /// The segment.
        segment: SegmentId,
        /// The end asked for.
        end_lsn: u64,
        /// Why the segment cannot be closed there.
        reason: String,
    },
    /// A segment would have two copies on one node.
    #[error("a WAL segment of broker {owner} cannot have two copies on broker {twice}")]
    InvalidMembers {
        /// The owner.
        owner: NodeId,
        /// The node that is named twice.
        twice: NodeId,
    },
    /// The takeover conflicts with the current image. The recoverer restarts from a newer image.
    #[error("the takeover of broker {owner} was rejected: {reason}")]
    TakeOverConflict {
        /// The broker whose segments are taken over.
        owner: NodeId,
        /// A description of the conflict.
        reason: String,
    },
    /// A running restore has reserved the name.
    #[error("a topic `{name}` is being restored; see `aquifer topic restores`")]
    TopicBeingRestored {
        /// The name.
        name: String,
    },

    /// The cluster is not in the state that the command requires.
    #[error("{reason}")]
    Precondition {
        /// What is missing, and what to do.
        reason: String,
    },

    /// Only closed segments may be released.
    #[error("WAL segment {segment} is not closed yet")]
    SegmentNotClosed {
        /// The segment.
        segment: SegmentId,
    },
}
