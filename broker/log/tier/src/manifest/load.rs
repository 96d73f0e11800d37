//! Reads manifests from the store.

use std::sync::Arc;

use aquifer_format::{IndexEntry, ObjectIndex, StreamKind};
use aquifer_image::{MAX_RANGES_PER_MANIFEST, Manifest};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};

use super::codec::{self, SealedRange};
use crate::cold::{ColdReader, LARGEST_GAP, Page, WIDEST_WINDOW, block, decode_block};
use crate::{RangeLocation, ReadError};

/// The number of ranges that background work decodes at a time. They take about 20 MB of memory.
pub const RANGES_PER_BATCH: u64 = 12 * MAX_RANGES_PER_MANIFEST as u64;
const RANGES_PER_PAGE: usize = 64;
const READS_IN_FLIGHT: usize = 8;

/// The ranges of a manifest. Concurrent readers share one request, and its result is kept in the block cache.
pub(crate) async fn load(cold: &Arc<ColdReader>, manifest: &Manifest) -> Result<Vec<SealedRange>, ReadError> {
    let place = RangeLocation::of_manifest(manifest);
    let index = Arc::new(ObjectIndex::partial(vec![index_entry(manifest)]));
    let block = block(cold, &place, &index, 0, 0).await?;
    codec::decode(&block, manifest).map_err(|reason| cold.count_damage(place.damaged(None, reason)))
}

/// Divides manifests into batches that [`load_all`] can hold in memory.
pub fn batches(mut manifests: &[Manifest]) -> impl Iterator<Item = &[Manifest]> {
    std::iter::from_fn(move || {
        let mut ranges = 0;
        let fits = |manifest: &&Manifest| {
            ranges += manifest.summary.ranges;
            ranges <= RANGES_PER_BATCH
        };
        let batch;
        (batch, manifests) = manifests.split_at(manifests.iter().take_while(fits).count());
        (!batch.is_empty()).then_some(batch)
    })
}

/// The ranges of many manifests, in their order. Manifests that were written together are fetched together, and bypass the cache.
pub fn load_all<'a>(
    cold: &'a Arc<ColdReader>,
    manifests: &'a [Manifest],
) -> BoxFuture<'a, Vec<Result<Vec<SealedRange>, ReadError>>> {
    Box::pin(async move {
        let mut sorted: Vec<_> = manifests.iter().copied().enumerate().collect();
        sorted.sort_by_key(|(_, manifest)| manifest.block);
        let mut reads = Vec::<Vec<(usize, Manifest)>>::new();
        for (at, manifest) in sorted {
            match reads.last_mut() {
                Some(read) if can_extend(read, &manifest) => read.push((at, manifest)),
                _ => reads.push(vec![(at, manifest)]),
            }
        }
        let reads = stream::iter(reads).map(|read| load_adjacent(cold, read)).buffered(READS_IN_FLIGHT);
        let mut loaded = reads.concat().await;
        loaded.sort_by_key(|(at, _)| *at);
        loaded.into_iter().map(|(_, ranges)| ranges).collect()
    })
}

fn can_extend(read: &[(usize, Manifest)], manifest: &Manifest) -> bool {
    let (first, last, next) = (read[0].1.block, read[read.len() - 1].1.block, manifest.block);
    next.object == first.object
        && next.position <= last.position + last.size + LARGEST_GAP
        && next.position + next.size <= first.position + WIDEST_WINDOW
}

async fn load_adjacent(
    cold: &Arc<ColdReader>,
    read: Vec<(usize, Manifest)>,
) -> Vec<(usize, Result<Vec<SealedRange>, ReadError>)> {
    let (first, last) = (read[0].1, read[read.len() - 1].1.block);
    let place = RangeLocation::of_manifest(&first);
    let bytes = cold.get(&place, first.block.position..last.position + last.size).await;
    let mut loaded = Vec::new();
    for (at, manifest) in read {
        let decoded = bytes.as_ref().map(|bytes| {
            let from = (manifest.block.position - first.block.position) as usize;
            let block = decode_block(
                &bytes.slice(from..from + manifest.block.size as usize),
                &index_entry(&manifest),
            )?;
            codec::decode(&block, &manifest)
        });
        let ranges = match decoded {
            Ok(Ok(ranges)) => Ok(ranges),
            Err(error @ ReadError::Store { .. }) => Err(error.clone()),
            // A separate read rules out damage in transit, and reports the damage of this manifest alone.
            Ok(Err(_)) | Err(_) => load(cold, &manifest).await,
        };
        loaded.push((at, ranges));
        tokio::task::yield_now().await;
    }
    loaded
}

fn index_entry(manifest: &Manifest) -> IndexEntry {
    let block = manifest.block;
    IndexEntry {
        stream: manifest.stream.get(),
        kind: StreamKind::Manifest,
        first: block.first,
        end: block.end,
        records: 1,
        position: block.position,
        size: block.size,
        max_timestamp_ms: -1,
    }
}

/// Consecutive ranges of a manifest, one of which contains `offset`. Some of the others may have been unsealed since they were cached.
pub(super) async fn page(
    cold: &Arc<ColdReader>,
    manifest: &Manifest,
    offset: u64,
) -> Result<Page, ReadError> {
    let cache = &cold.pages;
    if let Some(page) = cache.get(manifest.block, offset) {
        return Ok(page);
    }
    let ranges = load(cold, manifest).await?;
    let page =
        ranges.into_iter().skip_while(|sealed| sealed.range.end <= offset).take(RANGES_PER_PAGE).collect();
    cache.insert(manifest.block, &page);
    Ok(page)
}
