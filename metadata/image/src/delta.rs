//! The difference between two images, from which the later one can be rebuilt.
//!
//! A delta is a snapshot whose large tables have only the rows that were added or changed, together with the keys that were removed.

use aquifer_types::{ObjectId, StreamId, TopicId};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use crate::Image;
use crate::kept::Hold;
use crate::table::{Pair, StreamTable};

/// The keys that the earlier image has and the later one lacks.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Removed {
    topics: Vec<TopicId>,
    partitions: Vec<(TopicId, i32)>,
    streams: Vec<StreamId>,
    ranges: Vec<(StreamId, u64)>,
    manifests: Vec<(StreamId, u64)>,
    objects: Vec<ObjectId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holds: Vec<Hold>,
}

/// The primary state of `image` without the rows that equal those of `base`. The cost depends on the changes,
/// if the images share their memory. The streams remain whole, because their rows are written from the comparison `streams`.
pub(crate) fn subtract(image: &Image, base: &Image, streams: &[Pair<'_>]) -> (Image, Removed) {
    let mut removed = Removed {
        streams: streams.iter().filter(|pair| pair.new.is_none()).map(|pair| pair.id).collect(),
        ranges: streams
            .iter()
            .flat_map(Pair::removed_ranges)
            .map(|range| (range.stream, range.first))
            .collect(),
        ..Removed::default()
    };
    let mut changed = Image {
        topics: changed_rows(&base.topics, &image.topics, &mut removed.topics),
        partitions: changed_rows(&base.partitions, &image.partitions, &mut removed.partitions),
        manifests: changed_rows(&base.manifests, &image.manifests, &mut removed.manifests),
        objects: changed_rows(&base.objects, &image.objects, &mut removed.objects),
        ..image.clone()
    };
    changed.recovery.kept.holds =
        changed_rows(&base.recovery.kept.holds, &image.recovery.kept.holds, &mut removed.holds);
    (changed, removed)
}

/// The inverse of [`subtract`]. The result still lacks the new rows of the streams, and the derived indexes.
pub(crate) fn add(base: &Image, mut changed: Image, removed: &Removed) -> Image {
    let holds = &mut changed.recovery.kept.holds;
    *holds = patched(&base.recovery.kept.holds, std::mem::take(holds), &removed.holds);
    Image {
        topics: patched(&base.topics, changed.topics, &removed.topics),
        partitions: patched(&base.partitions, changed.partitions, &removed.partitions),
        streams: remaining_streams(&base.streams, removed),
        manifests: patched(&base.manifests, changed.manifests, &removed.manifests),
        objects: patched(&base.objects, changed.objects, &removed.objects),
        ..changed
    }
}

fn remaining_streams(base: &StreamTable, removed: &Removed) -> StreamTable {
    let mut table = base.clone();
    for &id in &removed.streams {
        table.remove(id);
    }
    for keys in removed.ranges.chunk_by(|key, next| key.0 == next.0 && key.1 < next.1) {
        let Some(mut entry) = table.get_mut(keys[0].0) else { continue };
        let kept: Vec<_> = entry
            .ranges(0)
            .filter(|range| keys.binary_search(&(range.stream, range.first)).is_err())
            .collect();
        entry.replace(0..u64::MAX, &kept);
    }
    table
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
