//! Commands that move ranges between the image and manifests. They do not change which objects contain a stream's records.

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StreamId};
use serde::{Deserialize, Serialize};

use crate::entities::CommittedRange;
use crate::manifests::Summary;

/// See [`Command::SealRanges`](crate::Command::SealRanges).
///
/// Any broker may propose it. A manifest is ignored unless its summary equals that of the present ranges and manifests at its offsets.
/// A retry succeeds without an effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealRanges {
    /// The broker that wrote the object.
    pub node: NodeId,
    /// Its registration, which must have prepared the object.
    pub broker_epoch: BrokerEpoch,
    /// The object that contains the manifests.
    pub object: ObjectId,
    /// The size of the object.
    pub size_bytes: u64,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// The manifests.
    pub manifests: Vec<NewManifest>,
}

/// A part of [`SealRanges`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewManifest {
    /// The stream.
    pub stream: StreamId,
    /// The position of the manifest's block in the object.
    pub position: u64,
    /// The size of the block in bytes.
    pub size: u64,
    /// The summary of the ranges that it lists.
    pub summary: Summary,
}

/// See [`Command::UnsealRanges`](crate::Command::UnsealRanges).
///
/// Any broker may propose it. Unsealed ranges below their stream's start, and those of a deleted stream, are released immediately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsealRanges {
    /// The proposer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The proposer's wall clock.
    pub now_ms: i64,
    /// The manifests to split, in the order in which they are applied.
    pub splits: Vec<ManifestSplit>,
}

/// A part of [`UnsealRanges`]. It is ignored unless its three parts add up to a present manifest, so a repetition releases nothing twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestSplit {
    /// The ranges that stay sealed before the unsealed ones.
    pub before: Option<Summary>,
    /// The adjacent ranges that are unsealed; at least one.
    pub ranges: Vec<CommittedRange>,
    /// The ranges that stay sealed after them.
    pub after: Option<Summary>,
}

impl ManifestSplit {
    /// Unseals the ranges at the positions `unsealed` of a manifest that consists of `ranges`.
    ///
    /// # Panics
    /// If the positions are out of bounds.
    pub fn new(ranges: &[CommittedRange], unsealed: std::ops::Range<usize>) -> Self {
        let summary = |part: &[CommittedRange]| Summary::join(part.iter().map(Summary::of));
        Self {
            before: summary(&ranges[..unsealed.start]),
            after: summary(&ranges[unsealed.end..]),
            ranges: ranges[unsealed].to_vec(),
        }
    }
}
