//! The keys of objects in the store.

use aquifer_types::ObjectId;

/// The folder of the restore points.
pub const JOURNAL_FOLDER: &str = "cluster-journal";

/// Objects in one folder, as HDFS limits the entries of a directory.
pub const OBJECTS_PER_FOLDER: u64 = 1000;

/// An object's key in the store.
pub fn object_key(object: ObjectId) -> String {
    let number = object.get();
    format!("{}/{number:020}", object_folder(number / OBJECTS_PER_FOLDER))
}

/// The folder of [`OBJECTS_PER_FOLDER`] objects.
pub fn object_folder(folder: u64) -> String {
    format!("data/{folder:017}")
}

/// The inverse of [`object_key`]; `None` for other keys.
pub fn object_of(key: &str) -> Option<ObjectId> {
    let object = ObjectId(key.rsplit('/').next()?.parse().ok()?);
    (object_key(object) == key).then_some(object)
}
