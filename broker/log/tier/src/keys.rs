//! The keys of objects in the store.
//!
//! ```text
//!   data/00000000000004711/00000000000004711042   an id below NESTED_OBJECTS
//!   data/1000/004/711/00000001000004711042        a later id; `data` gets one entry for each billion of them
//! ```

use std::ops::Range;

use aquifer_image::{Image, NESTED_OBJECTS, OBJECTS_PER_FOLDER};
use aquifer_types::ObjectId;

/// The folder of the restore points.
pub const JOURNAL_FOLDER: &str = "cluster-journal";

/// The number of ids in a folder of the highest nested level.
const TOP_FOLDER_IDS: u64 = OBJECTS_PER_FOLDER.pow(3);

/// A folder below `data`. Folders sort before their parents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectFolder {
    id_count: u64,
    number: u64,
}

impl ObjectFolder {
    /// The folder that directly contains an object.
    pub fn of(object: ObjectId) -> Self {
        Self { id_count: OBJECTS_PER_FOLDER, number: object.get() / OBJECTS_PER_FOLDER }
    }

    /// The flat and the nested folder that may contain the object with a [serial number](Image::next_object_serial).
    pub fn of_serial(serial: u64) -> [Self; 2] {
        [serial, serial + NESTED_OBJECTS].map(|id| Self::of(ObjectId(id)))
    }

    /// The ids of the objects in the folder and its subfolders.
    pub fn ids(self) -> Range<u64> {
        self.number * self.id_count..(self.number + 1).saturating_mul(self.id_count)
    }

    /// The folder's key.
    pub fn key(self) -> String {
        match self.parent() {
            Some(parent) => format!("{}/{:03}", parent.key(), self.number % OBJECTS_PER_FOLDER),
            None if self.id_count == TOP_FOLDER_IDS => format!("data/{}", self.number),
            None => format!("data/{:017}", self.number),
        }
    }

    /// The folder and its parents, as far as they have no objects and will get none.
    pub fn unused_ancestry(self, image: &Image) -> impl Iterator<Item = Self> {
        let ancestry = std::iter::successors(Some(self), |folder| folder.parent());
        ancestry.take_while(|folder| image.are_objects_gone(folder.ids()))
    }

    fn parent(self) -> Option<Self> {
        (self.ids().start >= NESTED_OBJECTS && self.id_count < TOP_FOLDER_IDS).then(|| Self {
            id_count: self.id_count * OBJECTS_PER_FOLDER,
            number: self.number / OBJECTS_PER_FOLDER,
        })
    }
}

/// An object's key in the store.
pub fn object_key(object: ObjectId) -> String {
    format!("{}/{:020}", ObjectFolder::of(object).key(), object.get())
}

/// The inverse of [`object_key`]; `None` for other keys.
pub fn object_of(key: &str) -> Option<ObjectId> {
    let object = ObjectId(key.rsplit('/').next()?.parse().ok()?);
    (object_key(object) == key).then_some(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_flat_or_nested_by_their_id_alone() {
        let keys = [
            (7, "data/00000000000000000/00000000000000000007"),
            (NESTED_OBJECTS - 1, "data/00000000999999999/00000000999999999999"),
            (NESTED_OBJECTS + 4_711_042, "data/1000/004/711/00000001000004711042"),
            (NESTED_OBJECTS + 52_000_000_999, "data/1052/000/000/00000001052000000999"),
            (u64::MAX, "data/18446744073/709/551/18446744073709551615"),
        ];
        for (id, key) in keys {
            assert_eq!((object_key(ObjectId(id)).as_str(), object_of(key)), (key, Some(ObjectId(id))));
        }
        assert_eq!(object_of("data/00000001000004711/00000001000004711042"), None);
    }

    #[test]
    fn a_parent_is_unused_only_when_no_later_id_belongs_to_it() {
        let mut image = Image::new();
        let bootstrap = aquifer_image::Bootstrap::new(aquifer_types::ClusterId(uuid::Uuid::from_u128(9)));
        image.apply(image.applied().next(), &bootstrap.into()).unwrap();
        let mut unused_after = |recoveries| {
            // Each recovery skips a million ids.
            image.continue_after(&image.clone(), recoveries);
            let folders = ObjectFolder::of_serial(5_000).into_iter();
            folders.flat_map(|it| it.unused_ancestry(&image)).map(ObjectFolder::key).collect::<Vec<_>>()
        };
        let all = ["data/00000000000000005", "data/1000/000/005", "data/1000/000", "data/1000"];
        assert_eq!(unused_after(0), all[..0]);
        assert_eq!(unused_after(1), all[..3]);
        assert_eq!(unused_after(999), all);
    }
}
