//! The difference between two images, from which the later one can be rebuilt.
//!
//! A delta is a snapshot whose large tables have only the rows that were added or changed, together with the keys that were removed.

use aquifer_types::{ObjectId, StreamId, TopicId};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use crate::Image;

/// The keys that the earlier image has and the later one lacks.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Removed {
    topics: Vec<TopicId>,
    partitions: Vec<(TopicId, i32)>,
    streams: Vec<StreamId>,
    ranges: Vec<(StreamId, u64)>,
    manifests: Vec<(StreamId, u64)>,
    objects: Vec<ObjectId>,
}

/// The primary state of `image` without the rows that equal those of `base`. The cost depends on the changes,
/// if the images share their memory.
pub(crate) fn subtract(image: &Image, base: &Image) -> (Image, Removed) {
    let mut removed = Removed::default();
    let changed = Image {
        topics: changed_rows(&base.topics, &image.topics, &mut removed.topics),
        partitions: changed_rows(&base.partitions, &image.partitions, &mut removed.partitions),
        streams: changed_rows(&base.streams, &image.streams, &mut removed.streams),
        ranges: changed_rows(&base.ranges, &image.ranges, &mut removed.ranges),
        manifests: changed_rows(&base.manifests, &image.manifests, &mut removed.manifests),
        objects: changed_rows(&base.objects, &image.objects, &mut removed.objects),
        ..image.clone()
    };
    (changed, removed)
}

/// The inverse of [`subtract`]. The derived indexes of the result are empty.
pub(crate) fn add(base: &Image, changed: Image, removed: &Removed) -> Image {
    Image {
        topics: patched(&base.topics, changed.topics, &removed.topics),
        partitions: patched(&base.partitions, changed.partitions, &removed.partitions),
        streams: patched(&base.streams, changed.streams, &removed.streams),
        ranges: patched(&base.ranges, changed.ranges, &removed.ranges),
        manifests: patched(&base.manifests, changed.manifests, &removed.manifests),
        objects: patched(&base.objects, changed.objects, &removed.objects),
        ..changed
    }
}

fn changed_rows<K: Ord + Copy, V: Clone + PartialEq>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
    removed: &mut Vec<K>,
) -> OrdMap<K, V> {
    let mut changed = OrdMap::new();
    for item in old.diff(new) {
        match item {
            DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
                changed.insert(*key, value.clone());
            }
            DiffItem::Remove(key, _) => removed.push(*key),
        }
    }
    changed
}

fn patched<K: Ord + Copy, V: Clone>(
    base: &OrdMap<K, V>,
    changed: OrdMap<K, V>,
    removed: &[K],
) -> OrdMap<K, V> {
    let mut table = base.clone();
    for key in removed {
        table.remove(key);
    }
    table.extend(changed);
    table
}
