//! Manifests: lists of old ranges that are kept in the object store instead of the metadata.
//!
//! ```text
//!   listed ranges ── seal ──> manifest ── seal, with its neighbors ──> larger manifest
//!         ^                       │
//!         └─────── unseal ────────┴── release, after a trim or a topic deletion ──> objects are deleted
//! ```
//!
//! A read of a sealed offset fetches the manifest, the object's index and the block. For a small range, the manifest contains the index
//! entries too, so a consumer that reads many small ranges needs one request for each.

pub mod codec;
mod load;
mod rebuild;

use std::ops::Range;
use std::sync::Arc;

use aquifer_client::ProposeError;
use aquifer_image::{
    CommittedRange, Extent, Image, MAX_UNSEALED_RANGES, Manifest, ManifestSplit, UnsealRanges,
};
use aquifer_types::StreamId;

use self::codec::SealedRange;
pub use self::load::{RANGES_PER_BATCH, batches, load_all};
use self::load::{load, page};
pub use self::rebuild::{read_from_any, rebuild};
use crate::cold::ColdReader;
use crate::{Context, MergeQueue, RangeLocation, ReadError};

/// Why ranges could not be unsealed. The operation can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    /// A manifest could not be read.
    #[error("could not read a manifest: {0}")]
    Read(#[from] ReadError),
    /// The metadata quorum rejected the command, or did not respond.
    #[error("could not update a manifest in the metadata: {0}")]
    Metadata(#[from] ProposeError),
}

/// Up to `count` consecutive ranges of a stream, listed or sealed, from the one that contains `offset`. There are none if no range
/// contains it.
pub async fn locate(
    cold: &Arc<ColdReader>,
    image: &Image,
    stream: StreamId,
    mut offset: u64,
    count: usize,
) -> Result<Vec<(CommittedRange, RangeLocation)>, ReadError> {
    let mut found = Vec::new();
    while found.len() < count {
        if let Some(range) = image.range_at(stream, offset) {
            found.push((range, RangeLocation::required(image, range)?));
            offset = range.end;
            continue;
        }
        let Some(manifest) = image.manifest_at(stream, offset) else { break };
        let page = page(cold, &manifest, offset).await?;
        let from = page.partition_point(|sealed| sealed.range.end <= offset);
        let wanted = page[from..].iter().take_while(|sealed| sealed.range.end <= manifest.summary.end);
        for sealed in wanted.take(count - found.len()) {
            found.push((sealed.range, sealed.location(image)?));
            offset = sealed.range.end;
        }
    }
    Ok(found)
}

/// The ranges of an extent that are `wanted`, in offset order.
pub async fn expand(
    cold: &Arc<ColdReader>,
    image: &Image,
    extent: Extent,
    wanted: impl Fn(&CommittedRange) -> bool,
) -> Result<Vec<(CommittedRange, RangeLocation)>, ReadError> {
    let ranges = match extent {
        Extent::Listed(range) => vec![SealedRange { range, blocks: Box::default() }],
        Extent::Sealed(manifest) => load(cold, &manifest).await?,
    };
    let wanted = ranges.iter().filter(|sealed| wanted(&sealed.range));
    wanted.map(|sealed| Ok((sealed.range, sealed.location(image)?))).collect()
}

/// Lists the sealed ranges that overlap `offsets` in the image again, so that a merge or a compaction can replace them.
pub async fn unseal(
    cold: &Arc<ColdReader>,
    merging: &MergeQueue,
    stream: StreamId,
    offsets: Range<u64>,
) -> Result<(), UnsealError> {
    let manifests: Vec<_> = {
        let image = cold.context.metadata.image();
        image
            .manifests(stream, offsets.start)
            .take_while(|manifest| manifest.summary.first < offsets.end)
            .collect()
    };
    unseal_where(cold, merging, &manifests, |range| range.first < offsets.end && offsets.start < range.end)
        .await
}

/// Unseals the `wanted` ranges of manifests. An unreadable manifest does not affect the others, and is reported at the end.
pub async fn unseal_where(
    cold: &Arc<ColdReader>,
    merging: &MergeQueue,
    manifests: &[Manifest],
    wanted: impl Fn(&CommittedRange) -> bool,
) -> Result<(), UnsealError> {
    let mut failure = None;
    for batch in batches(manifests) {
        let mut all = Vec::new();
        for loaded in load_all(cold, batch).await {
            match loaded {
                Ok(ranges) => all.extend(splits(&codec::ranges(&ranges), &wanted)),
                Err(error) => failure = Some(error),
            }
        }
        propose_splits(&cold.context, all).await?;
    }
    // The ranges that remain listed are to be sealed again.
    merging.note(manifests.iter().map(|manifest| manifest.stream));
    failure.map_or(Ok(()), |error| Err(error.into()))
}

/// The splits that unseal the `wanted` ranges of one manifest. Each applies to what the preceding one has left.
pub fn splits(mut ranges: &[CommittedRange], wanted: impl Fn(&CommittedRange) -> bool) -> Vec<ManifestSplit> {
    let mut splits = Vec::new();
    while let Some(first) = ranges.iter().position(&wanted) {
        let end = first + ranges[first..].iter().take_while(|range| wanted(range)).count();
        splits.push(ManifestSplit::new(ranges, first..end));
        ranges = &ranges[end..];
    }
    splits
}

/// Proposes splits in order, in as many commands as their size requires.
pub async fn propose_splits(context: &Context, splits: Vec<ManifestSplit>) -> Result<(), ProposeError> {
    let mut splits = splits.into_iter().peekable();
    while splits.peek().is_some() {
        let mut room = MAX_UNSEALED_RANGES;
        let mut fits = |split: &ManifestSplit| {
            // The two summaries of a split take about as much space as three ranges.
            let left = room.checked_sub(split.ranges.len() + 3);
            room = left.unwrap_or(0);
            left.is_some()
        };
        let splits = std::iter::from_fn(|| splits.next_if(&mut fits)).collect();
        let (node, broker_epoch, now_ms) = (context.node, context.broker_epoch, context.clock.wall_ms());
        context.metadata.propose(UnsealRanges { node, broker_epoch, now_ms, splits }).await?;
    }
    Ok(())
}
