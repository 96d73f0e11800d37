//! The location of a stream's range in an object.

use std::sync::Arc;

use aquifer_format::ObjectIndex;
use aquifer_image::{CommittedRange, Image, Manifest, ObjectState};
use aquifer_objects::{ErrorKind, StoreError};
use aquifer_types::{ObjectId, StreamId};

use crate::{DamagedObject, ReadError, object_key, state};

/// A range of a stream in an object.
#[derive(Debug, Clone, Default)]
pub struct RangeLocation {
    /// The range's stream.
    pub stream: StreamId,
    /// The object that contains the range.
    pub object: ObjectId,
    /// The size of the whole object.
    pub object_bytes: u64,
    /// The range's first offset.
    pub first: u64,
    /// The offset after the range.
    pub end: u64,
    /// Whether reads try the excerpts before the store.
    pub is_state: bool,
    /// The size of the object's index and footer; 0 if it is unknown.
    pub index_bytes: u64,
    /// The range's part of the object's index, if a manifest has provided it.
    pub index: Option<Arc<ObjectIndex>>,
}

impl RangeLocation {
    /// `None` if the image has no such committed object.
    pub fn of(image: &Image, range: CommittedRange) -> Option<RangeLocation> {
        let CommittedRange { stream, first, end, object, .. } = range;
        let is_state = image.stream(stream).is_some_and(|stream| state::is_state(image, stream));
        Some(Self { stream, first, end, is_state, ..Self::of_object(image, object)? })
    }

    /// As [`of`](Self::of), but reports an object that the image no longer has as missing.
    pub fn required(image: &Image, range: CommittedRange) -> Result<Self, ReadError> {
        let CommittedRange { stream, first, end, object, .. } = range;
        Self::of(image, range).ok_or_else(|| ReadError::Missing {
            key: object_key(object),
            stream,
            first,
            end,
        })
    }

    /// A location that serves only to read the index of an object.
    pub fn of_object(image: &Image, object: ObjectId) -> Option<Self> {
        let (ObjectState::Committed { commit, .. } | ObjectState::Marked { commit: Some(commit), .. }) =
            image.object(object)?
        else {
            return None;
        };
        Some(Self {
            object,
            object_bytes: commit.size_bytes,
            index_bytes: commit.index_bytes.into(),
            ..Self::default()
        })
    }

    /// The location of a manifest. Its position is known, so the object's size and index are not needed.
    pub(crate) fn of_manifest(manifest: &Manifest) -> Self {
        let (first, end) = (manifest.summary.first, manifest.summary.end);
        Self { stream: manifest.stream, object: manifest.block.object, first, end, ..Self::default() }
    }

    /// The error for damage of this whole range, or of one block: its number, first offset and end.
    pub fn damaged(&self, block: Option<(usize, u64, u64)>, reason: String) -> ReadError {
        let (first, end) = block.map_or((self.first, self.end), |(_, first, end)| (first, end));
        ReadError::Damaged(Arc::new(DamagedObject {
            key: object_key(self.object),
            block: block.map(|(number, ..)| number),
            stream: self.stream,
            first,
            end,
            reason,
        }))
    }

    pub(crate) fn store_error(&self, error: StoreError) -> ReadError {
        match error.kind {
            ErrorKind::NotFound => ReadError::Missing {
                key: object_key(self.object),
                stream: self.stream,
                first: self.first,
                end: self.end,
            },
            ErrorKind::Truncated => self.damaged(None, format!("the object is truncated: {}", error.detail)),
            _ => ReadError::Store { stream: self.stream, reason: error.to_string() },
        }
    }
}
