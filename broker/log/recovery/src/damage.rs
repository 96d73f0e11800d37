//! Finds the topics and offsets that missing or damaged objects contain, and replaces them with gaps in a recovered image.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use aquifer_format::{Batch, ObjectWriter, Origin, StreamKind as Kind};
use aquifer_image::{
    CommittedRange, Image, Manifest, ManifestSplit, ObjectState, Salvage, Share, StreamKind,
};
use aquifer_objects::Store;
use aquifer_stream::Filler;
use aquifer_tier::manifest::codec::decode_manifest;
use aquifer_tier::manifest::{read_from_any, rebuild, splits};
use aquifer_tier::object_key;
use aquifer_tier::put::STREAMS_PER_OBJECT;
use aquifer_types::{ObjectId, StreamId};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::error::Result;

const READS_IN_FLIGHT: usize = 16;

/// A part of a partition that is lost, or that a recovery would lose.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AffectedRange {
    /// The topic's name.
    pub topic: String,
    /// Whether the topic is a deleted topic in its grace period.
    pub is_deleted: bool,
    /// The partition.
    pub partition: i32,
    /// The first and the last offset of the records. `None` for the partition's checkpoint.
    pub offsets: Option<(u64, u64)>,
}

/// Consecutive lost offsets of a stream.
#[derive(Debug)]
struct Gap {
    offsets: Range<u64>,
    /// The time of the lost records, so that the gap does not delay retention.
    timestamp_ms: i64,
}

/// The parts of an image that are in bad objects.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    gaps: BTreeMap<StreamId, Vec<Gap>>,
    salvage: Salvage,
    /// Unseals the affected ranges in a running cluster.
    pub(crate) splits: Vec<ManifestSplit>,
}

impl Damage {
    /// Reads manifests only if a bad object has a manifest or sealed ranges. A manifest that is unreadable loses all its offsets,
    /// unless this `rebuilds` it.
    pub(crate) async fn assess(
        image: &Image,
        stores: &[&Store],
        bad: &BTreeSet<ObjectId>,
        rebuilds: bool,
    ) -> Result<Self> {
        let mut damage = Self::default();
        if bad.is_empty() {
            return Ok(damage);
        }
        for stream in image.streams().map(|it| it.id).collect::<Vec<_>>() {
            for range in image.ranges(stream, 0).filter(|range| bad.contains(&range.object)) {
                damage.lose(image, stream, range.first..range.end, image.timed(range).max_timestamp_ms);
            }
            tokio::task::consume_budget().await;
        }
        let is_sealed = |id: &ObjectId| matches!(image.object(*id), Some(ObjectState::Committed { sealed, .. }) if sealed.ranges > 0);
        if bad.iter().any(is_sealed) || image.all_manifests().any(|it| bad.contains(&it.block.object)) {
            let unreadable = damage.read_manifests(image, stores, bad).await?;
            let rebuilt = match rebuilds {
                true => rebuild(stores, image, &unreadable).await?,
                false => vec![None; unreadable.len()],
            };
            for (manifest, ranges) in unreadable.into_iter().zip(rebuilt) {
                damage.unseal(image, manifest, ranges, bad);
            }
        }
        for gaps in damage.gaps.values_mut() {
            gaps.sort_by_key(|gap| gap.offsets.start);
            gaps.dedup_by(|next, gap| {
                let is_adjacent = gap.offsets.end == next.offsets.start;
                if is_adjacent {
                    (gap.offsets.end, gap.timestamp_ms) =
                        (next.offsets.end, gap.timestamp_ms.max(next.timestamp_ms));
                }
                is_adjacent
            });
        }
        Ok(damage)
    }

    /// Unseals the manifests that list bad objects, counts the ranges of the intact ones, and returns the unreadable ones.
    async fn read_manifests(
        &mut self,
        image: &Image,
        stores: &[&Store],
        bad: &BTreeSet<ObjectId>,
    ) -> Result<Vec<Manifest>> {
        let (mut sealed, mut unreadable) = (BTreeMap::<ObjectId, Share>::new(), Vec::new());
        let manifests: Vec<_> = image.all_manifests().copied().collect();
        let mut reads =
            stream::iter(manifests).map(|it| read_manifest(stores, it, bad)).buffered(READS_IN_FLIGHT);
        while let Some((manifest, ranges)) = reads.try_next().await? {
            match ranges {
                None => unreadable.push(manifest),
                Some(ranges) if ranges.iter().any(|range| bad.contains(&range.object)) => {
                    self.unseal(image, manifest, Some(ranges), bad);
                }
                Some(ranges) => {
                    for range in ranges {
                        let share = sealed.entry(range.object).or_default();
                        (share.ranges, share.bytes) = (share.ranges + 1, share.bytes + range.bytes);
                    }
                }
            }
        }
        self.salvage.sealed = Some(sealed);
        Ok(unreadable)
    }

    fn unseal(
        &mut self,
        image: &Image,
        manifest: Manifest,
        ranges: Option<Vec<CommittedRange>>,
        bad: &BTreeSet<ObjectId>,
    ) {
        let Manifest { stream, summary, .. } = manifest;
        self.salvage.manifests.push(manifest);
        let Some(ranges) = ranges else {
            return self.lose(image, stream, summary.first..summary.end, summary.max_timestamp_ms);
        };
        let is_rebuilt = bad.contains(&manifest.block.object);
        self.splits.extend(splits(&ranges, |range| is_rebuilt || bad.contains(&range.object)));
        for range in ranges {
            if bad.contains(&range.object) {
                self.lose(image, stream, range.first..range.end, range.max_timestamp_ms);
            } else if is_needed(image, stream, range.end) {
                self.salvage.ranges.push(range);
            }
        }
    }

    fn lose(&mut self, image: &Image, stream: StreamId, offsets: Range<u64>, timestamp_ms: i64) {
        if is_needed(image, stream, offsets.end) {
            self.gaps.entry(stream).or_default().push(Gap { offsets, timestamp_ms });
        }
    }

    /// The affected ranges, sorted.
    pub(crate) fn affected(&self, image: &Image) -> Vec<AffectedRange> {
        let mut affected = BTreeSet::new();
        for (stream, gaps) in self.gaps.iter().filter_map(|(id, gaps)| Some((image.stream(*id)?, gaps))) {
            affected.extend(gaps.iter().map(|gap| AffectedRange::new(image, stream, &gap.offsets)));
        }
        affected.into_iter().collect()
    }

    /// Writes objects with empty batches for the gaps, and removes the bad objects from the image. A partition whose checkpoint is
    /// empty rebuilds its state from its records.
    pub(crate) async fn repair(
        mut self,
        image: &mut Image,
        store: &Store,
        filler: Filler,
        now_ms: i64,
    ) -> Result<()> {
        while !self.gaps.is_empty() {
            // An object has at most one range of each stream.
            let mut gaps = BTreeMap::new();
            for (&stream, remaining) in self.gaps.iter_mut().take(STREAMS_PER_OBJECT) {
                let is_data = image.stream(stream).is_some_and(|it| it.kind == StreamKind::Data);
                let kind = if is_data { Kind::Data } else { Kind::Meta };
                gaps.extend(remaining.pop().map(|gap| ((kind, stream), gap)));
            }
            self.gaps.retain(|_, remaining| !remaining.is_empty());
            let object = ObjectId(image.next_object().get() + self.salvage.object_sizes.len() as u64);
            let cluster = *image.cluster_id().unwrap_or_default().get().as_bytes();
            let mut writer = ObjectWriter::new(Origin {
                object: object.get(),
                cluster,
                node: 0,
                broker_epoch: 0,
                created_ms: now_ms,
            });
            for ((kind, stream), Gap { offsets, timestamp_ms: max_timestamp_ms }) in gaps {
                let (first, end) = (offsets.start, offsets.end);
                let empty =
                    Batch { first, end, records: 1, max_timestamp_ms: -1, payload: Bytes::new().into() };
                let mut range =
                    CommittedRange { stream, first, end, object, records: 0, bytes: 0, max_timestamp_ms };
                for batch in if kind == Kind::Data { filler(offsets) } else { vec![empty] } {
                    range.records += u64::from(batch.records);
                    range.bytes += batch.payload.len() as u64;
                    writer.add(kind, stream.get(), batch);
                }
                self.salvage.ranges.push(range);
            }
            let written = writer.finish();
            self.salvage.object_sizes.push(written.object_bytes);
            overwrite(store, object, written.parts.into_iter().map(Bytes::from).collect()).await?;
        }
        if self.salvage != Salvage::default() {
            image.salvage(&self.salvage, now_ms);
        }
        Ok(())
    }
}

impl AffectedRange {
    pub(crate) fn new(image: &Image, stream: &aquifer_image::Stream, offsets: &Range<u64>) -> Self {
        Self {
            topic: image.topic_of(stream).name.to_string(),
            is_deleted: stream.deleted,
            partition: stream.partition,
            offsets: (stream.kind == StreamKind::Data)
                .then(|| (offsets.start.max(stream.start), offsets.end - 1)),
        }
    }
}

/// Writes an object of a recovery. An earlier recovery that has left no restore point may have used the same id.
pub(crate) async fn overwrite(store: &Store, object: ObjectId, parts: Vec<Bytes>) -> Result<()> {
    let key = object_key(object);
    store.delete(&key).await?;
    Ok(store.put_new(&key, parts).await?)
}

fn is_needed(image: &Image, stream: StreamId, end: u64) -> bool {
    image.stream(stream).is_some_and(|stream| end > stream.start)
}

async fn read_manifest(
    stores: &[&Store],
    manifest: Manifest,
    bad: &BTreeSet<ObjectId>,
) -> Result<(Manifest, Option<Vec<CommittedRange>>)> {
    let block = manifest.block;
    if bad.contains(&block.object) {
        return Ok((manifest, None));
    }
    let bytes = read_from_any(stores, block.object, block.position..block.position + block.size).await?;
    let bytes = bytes.ok_or_else(|| {
        format!("'{}' was deleted during the check; run the command again", object_key(block.object))
    })?;
    Ok((manifest, decode_manifest(&bytes, &manifest).ok()))
}
