//! The assignment of object ids. An id alone determines the object's key, so it also tells whether the key is in nested folders.
//!
//! ```text
//!   serial number   1  2  …  999               1 000               1 001  …
//!   object id       1  2  …  999   1 000 000 001 000   1 000 000 001 001  …
//! ```
//!
//! An upgraded cluster makes this jump at a later serial number. The serial numbers continue across the jump, so a recovered cluster
//! that has lost the jump, and repeats it, reuses no id.

use std::ops::Range;

use aquifer_types::ObjectId;

use crate::{Image, Level};

/// The number of consecutive ids whose objects share a folder, because HDFS limits the entries of a directory.
pub const OBJECTS_PER_FOLDER: u64 = 1_000;
/// The id of an object in nested folders exceeds its serial number by this much.
pub const NESTED_OBJECTS: u64 = 1_000_000_000_000;

impl Image {
    /// The serial number of [`next_object`](Self::next_object).
    pub fn next_object_serial(&self) -> u64 {
        self.next_object.checked_sub(NESTED_OBJECTS).unwrap_or(self.next_object)
    }

    /// Whether none of these ids is in use or will be assigned.
    pub fn are_objects_gone(&self, ids: Range<u64>) -> bool {
        ids.end <= self.next_object
            && self.objects.range(ObjectId(ids.start)..ObjectId(ids.end)).next().is_none()
    }

    /// Sets the serial number of the next object. A store with a single folder needs no nesting.
    pub(crate) fn set_next_object_serial(&mut self, serial: u64) {
        let is_nested = self.level() >= Level::THROUGHPUT && serial >= OBJECTS_PER_FOLDER;
        self.next_object = if is_nested { serial + NESTED_OBJECTS } else { serial };
    }
}
