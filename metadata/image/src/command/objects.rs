//! Commands that create and remove objects, and that trim streams.

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StoreId, StreamId};
use serde::{Deserialize, Serialize};

use crate::entities::is_default;

/// See [`Command::AdoptStore`](crate::Command::AdoptStore). Answered by [`Outcome::StoreAdopted`](crate::Outcome::StoreAdopted).
///
/// The cluster keeps its first store while that store contains objects or another live broker uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptStore {
    /// The broker.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The id in the marker of the broker's store.
    pub store: StoreId,
}

/// See [`Command::PrepareObjects`](crate::Command::PrepareObjects). Answered by [`Outcome::ObjectsPrepared`](crate::Outcome::ObjectsPrepared).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareObjects {
    /// The uploader.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// How many ids, at least one; they are consecutive.
    pub count: u32,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// How long the ids may stay uncommitted.
    pub time_limit_ms: i64,
}

/// One stream's part of an object that is being committed. Offsets are the stream's; `end` is exclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRange {
    /// The stream.
    pub stream: StreamId,
    /// First offset: must be the stream's committed end.
    pub first: u64,
    /// Offset after the last one.
    pub end: u64,
    /// Records; at most one per offset. A checkpoint in a meta stream is one record.
    pub records: u64,
    /// Bytes of the batches.
    pub bytes: u64,
    /// Largest record timestamp, or -1 if the records have none.
    pub max_timestamp_ms: i64,
    /// The range makes all older ones of its stream superfluous (a checkpoint in a meta stream): the
    /// stream's start moves to `first`.
    #[serde(default)]
    pub replaces_older: bool,
}

/// See [`Command::CommitObject`](crate::Command::CommitObject). Answered by [`Outcome::ObjectCommitted`](crate::Outcome::ObjectCommitted).
///
/// All or nothing, except that ranges of streams that were deleted meanwhile are left out and reported.
/// A retry with the same content is answered as success, also when its ranges were trimmed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitObject {
    /// The committer: must lead every stream.
    pub node: NodeId,
    /// Its registration, which must also be the one that prepared the object.
    pub broker_epoch: BrokerEpoch,
    /// The object, prepared before.
    pub object: ObjectId,
    /// Bytes in the store.
    pub size_bytes: u64,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// At most one range per stream.
    pub ranges: Vec<StreamRange>,
    /// See [`Commit::index_bytes`](crate::Commit::index_bytes). It must be 0 below [`Level::SCALE`](crate::Level::SCALE).
    #[serde(default, skip_serializing_if = "is_default")]
    pub index_bytes: u32,
    /// See [`Commit::is_final`](crate::Commit::is_final). It needs [`Level::FINAL_UPLOADS`](crate::Level::FINAL_UPLOADS).
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_final: bool,
}

/// See [`Command::TrimStreams`](crate::Command::TrimStreams). Answered by [`Outcome::StreamsTrimmed`](crate::Outcome::StreamsTrimmed).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrimStreams {
    /// The proposer: must lead every stream.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// Streams and their new starts. A start below the current one is ignored. A start may exceed the
    /// committed end if the deleted records are still in the WAL.
    pub trims: Vec<(StreamId, u64)>,
}

/// See [`Command::ExpirePrepared`](crate::Command::ExpirePrepared). Answered by [`Outcome::PreparedExpired`](crate::Outcome::PreparedExpired).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpirePrepared {
    /// The controller's wall clock.
    pub now_ms: i64,
}

/// See [`Command::RemoveObjects`](crate::Command::RemoveObjects). Answered by [`Outcome::ObjectsRemoved`](crate::Outcome::ObjectsRemoved); unknown ids were removed before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveObjects {
    /// Marked objects whose bytes are gone from the store.
    pub objects: Vec<ObjectId>,
}
