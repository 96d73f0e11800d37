//! Commands that replace objects: merges and log compaction.

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StreamId};
use serde::{Deserialize, Serialize};

use crate::entities::is_default;

/// See [`Command::MergeRanges`](crate::Command::MergeRanges).
///
/// Any broker that has read the records may propose it. A range that was concurrently trimmed, deleted,
/// merged or compacted is skipped, and its stream is unchanged. A retry succeeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeRanges {
    /// The broker that wrote the object.
    pub node: NodeId,
    /// Its registration, which must also be the one that prepared the object.
    pub broker_epoch: BrokerEpoch,
    /// The object, prepared before.
    pub object: ObjectId,
    /// Bytes in the store.
    pub size_bytes: u64,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// At most one range per stream. Each must cover one or more whole live ranges.
    pub ranges: Vec<MergedRange>,
    /// See [`Commit::index_bytes`](crate::Commit::index_bytes). It must be 0 below [`Level::SCALE`](crate::Level::SCALE).
    #[serde(default, skip_serializing_if = "is_default")]
    pub index_bytes: u32,
}

/// A part of [`MergeRanges`]. Its timestamp is the newest timestamp of the ranges that it replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergedRange {
    /// The stream.
    pub stream: StreamId,
    /// First offset.
    pub first: u64,
    /// Offset after the last one.
    pub end: u64,
    /// The [`objects_read`] of the source ranges. If these have moved to other objects, the merge could
    /// restore records that compaction has removed. 0 below
    /// [`Level::TRANSACTIONS`](crate::Level::TRANSACTIONS), where nothing is compacted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read: u64,
    /// What compaction left; `None` if all records are still there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptRecords>,
}

impl MergedRange {
    /// Whether it has fields that came with log compaction.
    pub(crate) fn is_of_compaction(&self) -> bool {
        self.read != 0 || self.kept.is_some()
    }
}

/// What is left of a range after compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptRecords {
    /// Records.
    pub records: u64,
    /// Bytes of the batches.
    pub bytes: u64,
    /// Largest record timestamp, or -1.
    pub max_timestamp_ms: i64,
}

/// A non-zero fingerprint of the objects that contain adjacent ranges, one object per range, in order.
pub fn objects_read(objects: impl IntoIterator<Item = ObjectId>) -> u64 {
    crate::apply::fingerprint(0, objects.into_iter().map(ObjectId::get)).max(1)
}

/// See [`Command::MarkCompacted`](crate::Command::MarkCompacted).
///
/// Streams that were deleted meanwhile are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkCompacted {
    /// The proposer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// Streams, each with the offset before which it is compacted. That offset never decreases, and is
    /// bounded by the committed end.
    pub streams: Vec<(StreamId, u64)>,
}
