//! Finds the topics and offsets that missing or damaged objects contain.

use std::collections::BTreeMap;
use std::ops::Range;

use aquifer_image::{Extent, Image, Manifest, ObjectState, Stream, StreamKind};
use aquifer_stream::StoreSet;
use aquifer_tier::manifest::codec::decode_manifest;
use aquifer_tier::object_key;
use aquifer_types::ObjectId;
use serde::{Deserialize, Serialize};

use crate::error::Result;

/// A part of a partition that is in a missing or damaged object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AffectedRange {
    /// The topic's name.
    pub topic: String,
    /// Whether the topic is a deleted topic in its grace period.
    pub is_deleted: bool,
    /// The partition.
    pub partition: i32,
    /// The first and the last offset of the records. `None` for the partition's checkpoint, without which it cannot be opened.
    pub offsets: Option<(u64, u64)>,
}

type Bad = BTreeMap<ObjectId, String>;

/// The affected ranges, sorted. Manifests are read only if a bad object has sealed ranges.
pub(super) async fn find(image: &Image, stores: &StoreSet, bad: &Bad) -> Result<Vec<AffectedRange>> {
    let is_sealed = |id: &ObjectId| matches!(image.object(*id), Some(ObjectState::Committed { sealed, .. }) if sealed.ranges > 0);
    let (any_sealed, mut affected) = (bad.keys().any(is_sealed), Vec::new());
    let streams: Vec<&Stream> = image.streams().filter(|_| !bad.is_empty()).collect();
    for stream in streams {
        let mut ranges = Vec::new();
        for extent in image.extents(stream.id, stream.start).collect::<Vec<_>>() {
            match extent {
                Extent::Listed(range) if bad.contains_key(&range.object) => {
                    ranges.push(range.first..range.end);
                }
                Extent::Sealed(it) if bad.contains_key(&it.block.object) => {
                    ranges.push(extent.first()..extent.end());
                }
                Extent::Sealed(manifest) if any_sealed => {
                    ranges.extend(sealed(image, stores, &manifest, bad).await?);
                }
                Extent::Listed(_) | Extent::Sealed(_) => {}
            }
        }
        let runs = ranges.chunk_by(|before, after| before.end == after.start);
        affected.extend(runs.filter(|run| run[run.len() - 1].end > stream.start).map(|run| {
            AffectedRange {
                topic: image.topic_of(stream).name.to_string(),
                is_deleted: stream.deleted,
                partition: stream.partition,
                offsets: (stream.kind == StreamKind::Data)
                    .then(|| (run[0].start.max(stream.start), run[run.len() - 1].end - 1)),
            }
        }));
        tokio::task::consume_budget().await;
    }
    affected.sort_unstable();
    affected.dedup();
    Ok(affected)
}

/// The ranges of a manifest that are in bad objects. If the manifest itself is damaged, all its offsets are affected.
async fn sealed(image: &Image, stores: &StoreSet, manifest: &Manifest, bad: &Bad) -> Result<Vec<Range<u64>>> {
    let (key, block) = (object_key(manifest.block.object), manifest.block);
    let bytes = stores
        .read(image, |store| store.get_range(&key, block.position..block.position + block.size))
        .await?;
    let Ok(ranges) = decode_manifest(&bytes, manifest) else {
        return Ok(std::iter::once(manifest.summary.first..manifest.summary.end).collect());
    };
    Ok(ranges
        .iter()
        .filter(|range| bad.contains_key(&range.object))
        .map(|range| range.first..range.end)
        .collect())
}
