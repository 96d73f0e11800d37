//! Moves adjacent ranges of streams from the image into manifests.
//!
//! A new manifest absorbs the preceding ones unless these are more than twice as large. A stream therefore has a logarithmic number of
//! manifests that are not full, and each range is rewritten a logarithmic number of times.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use aquifer_format::{Batch, IndexEntry, StreamKind};
use aquifer_image::{CommittedRange, Extent, Image, NewManifest, SealRanges};
use aquifer_tier::manifest::codec::{self, SealedRange};
use aquifer_tier::manifest::{RANGES_PER_BATCH, load_all};
use aquifer_tier::put::{Draft, STREAMS_PER_OBJECT, prepare_object, put_checked};
use aquifer_tier::{RangeLocation, ReadError, Tier};
use aquifer_types::{ObjectId, StreamId};
use futures::{StreamExt as _, stream};
use tracing::debug;

/// A manifest contains the index entries of ranges up to this size. For a larger range, the object's index is small in comparison.
const INDEXED_RANGE_BYTES: u64 = 8 << 20;
const INDEX_READS_IN_FLIGHT: usize = 8;

/// The content of the next object of manifests.
#[derive(Debug, Default)]
pub(crate) struct Sealing {
    /// For each stream, the adjacent extents that become one manifest. Listed ranges are [timed](Image::timed).
    streams: BTreeMap<StreamId, Vec<Extent>>,
    /// For each object, its small ranges among these extents.
    indexed: BTreeMap<ObjectId, (RangeLocation, Vec<StreamId>)>,
    ranges: u64,
}

impl Sealing {
    pub(crate) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.ranges >= RANGES_PER_BATCH || self.streams.len() >= STREAMS_PER_OBJECT
    }

    /// Adds the extents that [`choose`] has selected from a stream.
    pub(crate) fn add(&mut self, image: &Image, stream: StreamId, mut extents: Vec<Extent>) {
        for extent in &mut extents {
            self.ranges += extent.summary(image).ranges;
            let Extent::Listed(range) = extent else { continue };
            if let Some(place) =
                RangeLocation::of(image, *range).filter(|_| range.bytes <= INDEXED_RANGE_BYTES)
            {
                self.indexed.entry(range.object).or_insert((place, Vec::new())).1.push(stream);
            }
            *range = image.timed(*range);
        }
        self.streams.insert(stream, extents);
    }

    /// Writes the manifests and commits them. Returns the objects of existing manifests that are damaged or missing, whose streams were
    /// left out.
    pub(crate) async fn run(self, tier: &Tier) -> Result<Vec<ObjectId>, String> {
        let mut blocks = read_blocks(tier, self.indexed).await.map_err(|error| error.to_string())?;
        let sealed = |extent: &Extent| match extent {
            Extent::Sealed(manifest) => Some(*manifest),
            Extent::Listed(_) => None,
        };
        let old: Vec<_> = self.streams.values().flatten().filter_map(sealed).collect();
        let mut loaded = load_all(&tier.cold, &old).await.into_iter();
        let (mut batches, mut summaries, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        let mut listed = 0;
        for (stream, extents) in self.streams {
            let (mut ranges, known_unreadable) = (Vec::new(), unreadable.len());
            for extent in &extents {
                match *extent {
                    Extent::Listed(range) => ranges.push(with_blocks(range, &mut blocks)),
                    Extent::Sealed(manifest) => match loaded.next().expect("each manifest was loaded") {
                        Ok(more) => ranges.extend(more),
                        Err(error @ ReadError::Store { .. }) => return Err(error.to_string()),
                        Err(_) => unreadable.push(manifest.block.object),
                    },
                }
            }
            let Some(summary) = codec::summary(&ranges).filter(|_| unreadable.len() == known_unreadable)
            else {
                continue;
            };
            let (first, end, payload) = (summary.first, summary.end, codec::encode(&ranges).into());
            batches.push((
                StreamKind::Manifest,
                stream.get(),
                Batch { first, end, records: 1, max_timestamp_ms: -1, payload },
            ));
            summaries.push(summary);
            listed += extents.iter().filter(|extent| sealed(extent).is_none()).count() as u64;
            tokio::task::yield_now().await;
        }
        if batches.is_empty() {
            return Ok(unreadable);
        }

        let object = prepare_object(&tier.context).await.map_err(|error| error.to_string())?;
        let _writing = aquifer_tier::Writing::new(&tier.context, object);
        let written = put_checked(&tier.access, &Draft::new(&tier.access, object, batches))
            .await
            .map_err(|error| error.to_string())?;
        let manifest = |(block, summary): (&IndexEntry, _)| NewManifest {
            stream: StreamId(block.stream),
            position: block.position,
            size: block.size,
            summary,
        };
        let command = SealRanges {
            node: tier.context.node,
            broker_epoch: tier.context.broker_epoch,
            object,
            size_bytes: written.object_bytes,
            now_ms: tier.context.clock.wall_ms(),
            manifests: written.blocks.iter().zip(summaries).map(manifest).collect(),
        };
        // If the outcome is unknown, the next round finds it in the image. An object that was not committed expires.
        tier.context.metadata.propose(command).await.map_err(|error| error.to_string())?;
        tier.counters.ranges_sealed.fetch_add(listed, Ordering::Relaxed);
        debug!(%object, ranges = listed, streams = written.blocks.len(), "sealed ranges into manifests");
        Ok(unreadable)
    }
}

type Blocks = BTreeMap<(StreamId, ObjectId), Box<[IndexEntry]>>;

/// Reads the index entries of streams in objects. A damaged or missing object has none, and its readers get the error.
async fn read_blocks(
    tier: &Tier,
    indexed: BTreeMap<ObjectId, (RangeLocation, Vec<StreamId>)>,
) -> Result<Blocks, ReadError> {
    let read = |(place, streams): (RangeLocation, Vec<StreamId>)| async move {
        let index = match tier.cold.read_checked_index(&place).await {
            Ok(index) => index,
            Err(error @ ReadError::Store { .. }) => return Err(error),
            Err(_) => return Ok(Blocks::new()),
        };
        let entries =
            |stream: StreamId| ((stream, place.object), index.entries[index.blocks_of(stream.get())].into());
        Ok(streams.into_iter().map(entries).collect())
    };
    let mut reads = stream::iter(indexed.into_values()).map(read).buffered(INDEX_READS_IN_FLIGHT);
    let mut blocks = Blocks::new();
    while let Some(read) = reads.next().await {
        blocks.extend(read?);
    }
    Ok(blocks)
}

fn with_blocks(range: CommittedRange, blocks: &mut Blocks) -> SealedRange {
    SealedRange { range, blocks: blocks.remove(&(range.stream, range.object)).unwrap_or_default() }
}

/// The limits of [`choose`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct SealLimits {
    /// The minimum number of listed ranges to seal at the end of a stream's manifests.
    pub(crate) min_ranges: usize,
    /// The maximum number of ranges in a manifest.
    pub(crate) max_ranges: usize,
}

/// Selects the extents of one new manifest from adjacent extents that may all be sealed. Pure.
pub(crate) fn choose(extents: &[Extent], limits: SealLimits) -> Option<&[Extent]> {
    let sealed_ranges = |at: usize| match extents.get(at)? {
        Extent::Sealed(manifest) => Some(manifest.summary.ranges as usize),
        Extent::Listed(_) => None,
    };
    let mut first = extents.iter().position(|extent| matches!(extent, Extent::Listed(_)))?;
    let listed = extents[first..].iter().take_while(|extent| matches!(extent, Extent::Listed(_)));
    let mut ranges = listed.take(limits.max_ranges).count();
    let mut end = first + ranges;
    // Ranges before a manifest were unsealed or left out earlier. No more will join them, so they are sealed however few they are.
    let following = sealed_ranges(end);
    if ranges < limits.min_ranges.min(limits.max_ranges) && following.is_none() {
        return None;
    }
    if let Some(more) = following.filter(|more| ranges + more <= limits.max_ranges) {
        (ranges, end) = (ranges + more, end + 1);
    }
    while let Some(more) = first.checked_sub(1).and_then(sealed_ranges)
        && ranges + more <= limits.max_ranges
        && (more <= 2 * ranges || following.is_some())
    {
        (ranges, first) = (ranges + more, first - 1);
    }
    Some(&extents[first..end])
}

#[cfg(test)]
mod tests {
    use aquifer_image::{Manifest, ManifestBlock, Summary};

    use super::*;

    const LIMITS: SealLimits = SealLimits { min_ranges: 16, max_ranges: 8_192 };
    const RANGE: CommittedRange = CommittedRange {
        stream: StreamId(1),
        first: 0,
        end: 1,
        object: ObjectId(1),
        records: 1,
        bytes: 1,
        max_timestamp_ms: 0,
    };

    fn manifest(ranges: u64) -> Extent {
        let block = ManifestBlock { object: ObjectId(2), position: 0, size: 0, first: 0, end: 1 };
        Extent::Sealed(Manifest {
            stream: RANGE.stream,
            block,
            summary: Summary { ranges, ..Summary::of(&RANGE) },
        })
    }

    #[test]
    fn a_stream_has_few_manifests_and_each_range_is_rewritten_a_few_times() {
        let (image, total) = (Image::new(), 100_000);
        let (mut extents, mut written, mut most) = (Vec::new(), 0, 0);
        for _ in 0..total {
            extents.push(Extent::Listed(RANGE));
            let Some(chosen) = choose(&extents, LIMITS) else { continue };
            let ranges = chosen.iter().map(|extent| extent.summary(&image).ranges).sum();
            assert!(ranges <= LIMITS.max_ranges as u64);
            extents.truncate(extents.len() - chosen.len());
            extents.push(manifest(ranges));
            (written, most) = (written + ranges, most.max(extents.len()));
        }
        assert!(most <= 25, "{most} manifests");
        assert!(written <= 10 * total, "each range was written {} times", written / total);
    }

    #[test]
    fn an_unsealed_range_joins_the_manifests_around_it() {
        let extents =
            [manifest(8_000), manifest(5_000), Extent::Listed(RANGE), manifest(100), Extent::Listed(RANGE)];
        assert_eq!(choose(&extents, LIMITS), Some(&extents[1..4]));
        assert_eq!(choose(&extents[3..], LIMITS), None);
    }
}
