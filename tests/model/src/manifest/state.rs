//! The image, the store, the pending proposals and the reader.

use super::{Limits, MAX_OFFSETS, STREAMS};

/// The position of an object in [`Cluster::objects`]. Ids are never reused.
pub(super) type ObjectId = u8;

/// Consecutive offsets of a stream in one data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Range {
    pub first: u8,
    pub end: u8,
    pub object: ObjectId,
}

/// The totals of consecutive ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Summary {
    pub first: u8,
    pub end: u8,
    /// The sum of the ranges' hashes.
    pub digest: u64,
}

/// An entry of a stream in the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Extent {
    Listed(Range),
    /// A window onto the stream's manifest in this object.
    Sealed(Summary, ObjectId),
}

impl Extent {
    pub(super) fn first(self) -> u8 {
        match self {
            Self::Listed(Range { first, .. }) | Self::Sealed(Summary { first, .. }, _) => first,
        }
    }

    pub(super) fn end(self) -> u8 {
        match self {
            Self::Listed(Range { end, .. }) | Self::Sealed(Summary { end, .. }, _) => end,
        }
    }

    pub(super) fn object(self) -> ObjectId {
        match self {
            Self::Listed(Range { object, .. }) | Self::Sealed(_, object) => object,
        }
    }

    pub(super) fn is_sealed(self) -> bool {
        matches!(self, Self::Sealed(..))
    }
}

/// A stream in the image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Stream {
    pub start: u8,
    pub end: u8,
    pub deleted: bool,
    /// Sorted by offset.
    pub extents: Vec<Extent>,
}

impl Stream {
    /// Whether a range that ends at `end` contains a live offset.
    pub(super) fn needs(&self, end: u8) -> bool {
        !self.deleted && end > self.start
    }

    pub(super) fn live_offsets(&self) -> std::ops::Range<u8> {
        if self.deleted { 0..0 } else { self.start..self.end }
    }

    /// The extents that begin within these offsets.
    pub(super) fn within(&self, first: u8, end: u8) -> impl Iterator<Item = Extent> {
        self.extents.iter().copied().filter(move |extent| (first..end).contains(&extent.first()))
    }

    pub(super) fn insert(&mut self, extent: Extent) {
        let position = self.extents.partition_point(|other| other.first() < extent.first());
        self.extents.insert(position, extent);
    }
}

/// The state of an object in the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Status {
    Prepared,
    /// The number of listed ranges, sealed ranges and windows in the object.
    Committed(u8),
    /// Marked without a commit.
    Expired,
    /// Marked after a commit.
    Marked,
    /// Deleted from the store, and removed from the image.
    Removed,
}

/// For each offset of each stream, how often compaction has rewritten its record.
pub(super) type Versions = [[Option<u8>; MAX_OFFSETS]; STREAMS];

/// The immutable content of an object in the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Content {
    Records(Versions),
    /// One manifest for each stream. It is empty if the stream has none in this object.
    Manifests([Vec<Range>; STREAMS]),
}

/// An object in the image and in the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Object {
    pub status: Status,
    pub content: Option<Content>,
}

/// The part of a MergeRanges command that concerns one stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Merged {
    pub first: u8,
    pub end: u8,
    /// The objects from which the records were read.
    pub read: Vec<ObjectId>,
    pub compacts: bool,
}

/// A command that a broker has proposed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Proposal {
    /// CommitObject, with the one offset that it adds to each stream.
    Upload(ObjectId, [Option<u8>; STREAMS]),
    Merge(ObjectId, [Option<Merged>; STREAMS]),
    Seal(ObjectId, [Option<Summary>; STREAMS]),
    Unseal {
        stream: usize,
        before: Option<Summary>,
        ranges: Vec<Range>,
        after: Option<Summary>,
    },
}

impl Proposal {
    /// The object that the command commits.
    pub(super) fn object(&self) -> Option<ObjectId> {
        match *self {
            Self::Upload(object, _) | Self::Merge(object, _) | Self::Seal(object, _) => Some(object),
            Self::Unseal { .. } => None,
        }
    }
}

/// A reader of the first stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Reader {
    Idle,
    /// It has taken an image, at a time when the records had these versions.
    Holding(Stream, [Option<u8>; MAX_OFFSETS]),
    /// It has read a record from its image, or after a retry with a newer image.
    Served {
        retried: bool,
    },
    /// It has failed to read a live record, or has read a version that is older than its image.
    Failed,
}

/// One state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cluster {
    pub(super) streams: [Stream; STREAMS],
    pub(super) objects: Vec<Object>,
    /// The newest proposal of each broker. The brokers are interchangeable, so the array is sorted.
    pub(super) proposals: [Option<Proposal>; 2],
    pub(super) reader: Reader,
    /// The version of each record that the metadata has last accepted. Only the invariants depend on it.
    pub(super) versions: Versions,
    /// How often each event may still happen.
    pub(super) left: Limits,
}

impl Cluster {
    pub(super) fn empty(left: Limits) -> Self {
        Self {
            streams: Default::default(),
            objects: Vec::new(),
            proposals: [None, None],
            reader: Reader::Idle,
            versions: Versions::default(),
            left,
        }
    }

    pub(super) fn object(&self, id: ObjectId) -> &Object {
        &self.objects[usize::from(id)]
    }

    pub(super) fn status_mut(&mut self, id: ObjectId) -> &mut Status {
        &mut self.objects[usize::from(id)].status
    }

    /// All ranges of a stream's manifest in this object, if the store has the object.
    pub(super) fn manifest(&self, stream: usize, object: ObjectId) -> Option<&[Range]> {
        match &self.object(object).content {
            Some(Content::Manifests(manifests)) => Some(&manifests[stream]),
            _ => None,
        }
    }

    /// The ranges that an extent stands for, unless its manifest is missing from the store.
    pub(super) fn ranges(&self, stream: usize, extent: Extent) -> Option<Vec<Range>> {
        match extent {
            Extent::Listed(range) => Some(vec![range]),
            Extent::Sealed(Summary { first, end, .. }, object) => {
                let stored = self.manifest(stream, object)?.iter().copied();
                Some(stored.filter(|range| (first..end).contains(&range.first)).collect())
            }
        }
    }

    /// The version of a record in this object, if the store has it.
    pub(super) fn record(&self, stream: usize, offset: u8, object: ObjectId) -> Option<u8> {
        match &self.object(object).content {
            Some(Content::Records(versions)) => versions[stream][usize::from(offset)],
            _ => None,
        }
    }
}
