//! Sealed ranges: the part of a stream's history that the image describes only in summary.
//!
//! ```text
//!   offsets   |  manifest  |  manifest  | range | range | range |
//!              \__________ sealed _____/ \______ listed _______/
//! ```
//!
//! A manifest is a list of adjacent ranges that is stored in an object. The image keeps its location and its [`Summary`]. The objects of
//! sealed ranges stay in the image, and count these ranges as live.

use aquifer_types::{ObjectId, StreamId};
use serde::{Deserialize, Serialize};

use crate::apply::fingerprint;
use crate::entities::CommittedRange;
use crate::image::Image;
use crate::retention::time_ms;

/// The totals of one or more adjacent ranges of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The first offset.
    pub first: u64,
    /// The offset after the last one.
    pub end: u64,
    /// The number of ranges.
    pub ranges: u64,
    /// The number of records.
    pub records: u64,
    /// The bytes of the batches.
    pub bytes: u64,
    /// The largest [`time_ms`] of the ranges.
    pub max_timestamp_ms: i64,
    /// The first range. It tells whether retention has anything to delete, without a read of the manifest.
    pub head: Head,
    /// The sum of the hashes of the ranges. It changes when any range is replaced, however the ranges are grouped.
    pub digest: u64,
}

/// The first range of a [`Summary`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The offset after its last one.
    pub end: u64,
    /// The bytes of its batches.
    pub bytes: u64,
    /// Its [`time_ms`].
    pub timestamp_ms: i64,
}

impl Summary {
    /// The summary of one range.
    pub fn of(range: &CommittedRange) -> Self {
        let CommittedRange { stream, first, end, object, records, bytes, max_timestamp_ms } = *range;
        let words = [stream.0, first, end, object.0, records, max_timestamp_ms.cast_unsigned()];
        let head = Head { end, bytes, timestamp_ms: max_timestamp_ms };
        let digest = fingerprint(bytes, words.into_iter());
        Self { first, end, ranges: 1, records, bytes, max_timestamp_ms, head, digest }
    }

    /// The summary of consecutive parts. `None` if there are no parts, or if they are not adjacent.
    pub fn join(parts: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut parts = parts.into_iter();
        let first = parts.next()?;
        parts.try_fold(first, |sum, next| {
            (sum.end == next.first).then_some(Self {
                end: next.end,
                ranges: sum.ranges.checked_add(next.ranges)?,
                records: sum.records.checked_add(next.records)?,
                bytes: sum.bytes.checked_add(next.bytes)?,
                max_timestamp_ms: sum.max_timestamp_ms.max(next.max_timestamp_ms),
                digest: sum.digest.wrapping_add(next.digest),
                ..sum
            })
        })
    }
}

/// The block of an object that contains an encoded manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ManifestBlock {
    /// The object.
    pub object: ObjectId,
    /// The position of the block in the object.
    pub position: u64,
    /// The size of the block in bytes.
    pub size: u64,
    /// The first offset of the ranges that it lists.
    pub first: u64,
    /// The offset after the last range that it lists.
    pub end: u64,
}

/// Sealed ranges of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Manifest {
    /// The stream.
    pub stream: StreamId,
    /// Where the ranges are listed. The block may list further ranges before and after them, which have been unsealed since.
    pub block: ManifestBlock,
    /// The ranges that are still sealed.
    pub summary: Summary,
}

/// One entry of a stream's history in the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// A range that the image lists.
    Listed(CommittedRange),
    /// Ranges that a manifest lists.
    Sealed(Manifest),
}

impl Extent {
    /// The first offset.
    pub fn first(&self) -> u64 {
        match self {
            Self::Listed(range) => range.first,
            Self::Sealed(manifest) => manifest.summary.first,
        }
    }

    /// The offset after the last one.
    pub fn end(&self) -> u64 {
        match self {
            Self::Listed(range) => range.end,
            Self::Sealed(manifest) => manifest.summary.end,
        }
    }

    /// Its totals.
    pub fn summary(&self, image: &Image) -> Summary {
        match self {
            Self::Listed(range) => Summary::of(&image.timed(*range)),
            Self::Sealed(manifest) => manifest.summary,
        }
    }
}

impl Image {
    /// The range with its [`time_ms`] as its largest timestamp. Ranges are sealed in this form.
    pub fn timed(&self, range: CommittedRange) -> CommittedRange {
        CommittedRange { max_timestamp_ms: time_ms(self, &range), ..range }
    }

    /// The listed ranges and the manifests of a stream that end after `from`, in offset order.
    ///
    /// From the stream's start on, they are adjacent. Manifests below the start, and those of a deleted stream, remain until a broker has
    /// [released](Self::releasable) their ranges.
    pub fn extents(&self, stream: StreamId, from: u64) -> impl Iterator<Item = Extent> {
        let mut ranges = self.ranges(stream, from).peekable();
        let mut manifests = self.manifests(stream, from).peekable();
        std::iter::from_fn(move || {
            let next_listed = ranges.peek().map_or(u64::MAX, |range| range.first);
            let sealed = manifests.next_if(|manifest| manifest.summary.first < next_listed);
            sealed.map(Extent::Sealed).or_else(|| ranges.next().map(Extent::Listed))
        })
    }

    /// The manifests of a stream that end after `from`, in offset order.
    pub fn manifests(&self, stream: StreamId, from: u64) -> impl DoubleEndedIterator<Item = Manifest> {
        let first = self.manifest_at(stream, from).map_or(from, |manifest| manifest.summary.first);
        self.manifests.range((stream, first)..=(stream, u64::MAX)).map(|(_, manifest)| *manifest)
    }

    /// The manifest that contains an offset.
    pub fn manifest_at(&self, stream: StreamId, offset: u64) -> Option<Manifest> {
        let (_, manifest) = self.manifests.get_prev(&(stream, offset))?;
        (manifest.stream == stream && manifest.summary.end > offset).then_some(*manifest)
    }

    /// The manifests of all streams, including deleted ones.
    pub fn all_manifests(&self) -> impl ExactSizeIterator<Item = &Manifest> {
        self.manifests.values()
    }

    /// The streams with sealed ranges that are no longer needed, because they were trimmed or deleted. A broker releases these ranges with
    /// [`UnsealRanges`](crate::UnsealRanges).
    pub fn releasable(&self) -> impl Iterator<Item = StreamId> {
        self.releasable.iter().copied()
    }

    /// Whether the oldest sealed range of a stream is no longer needed.
    pub(crate) fn is_releasable(&self, id: StreamId) -> bool {
        let oldest = self.manifests(id, 0).next();
        oldest.is_some_and(|oldest| self.stream(id).is_none_or(|live| oldest.summary.head.end <= live.start))
    }

    /// The objects that are [sparse](crate::ObjectState::is_sparse), by id.
    pub fn sparse_objects(&self) -> impl Iterator<Item = ObjectId> {
        self.sparse.iter().copied()
    }

    /// The number of listed ranges of all streams.
    pub fn range_count(&self) -> usize {
        self.streams.range_count()
    }

    /// The number of objects in any state.
    pub fn object_count(&self) -> usize {
        self.objects.len()
    }
}
