//! Reads manifests from the store.

use std::sync::Arc;

use aquifer_image::{MAX_RANGES_PER_MANIFEST, Manifest};
use futures::{StreamExt as _, stream};

use super::codec::{self, SealedRange};
use crate::ReadError;
use crate::cold::{RangeLocation, block, decode_block};
use crate::format::{IndexEntry, ObjectIndex, StreamKind};
use crate::shared::Shared;

/// The number of ranges that background work decodes at a time. They take about 20 MB of memory.
pub(super) const RANGES_PER_BATCH: u64 = 12 * MAX_RANGES_PER_MANIFEST as u64;
/// Blocks of one object are fetched with one request if at most this many bytes lie between them.
const LARGEST_GAP: u64 = 64 << 10;
/// The size limit of such a request.
const LARGEST_READ: u64 = 4 << 20;
const READS_IN_FLIGHT: usize = 8;

/// The ranges of a manifest. Concurrent readers share one request, and its result is kept in the block cache.
pub(crate) async fn load(shared: &Arc<Shared>, manifest: &Manifest) -> Result<Vec<SealedRange>, ReadError> {
    let place = RangeLocation::of_manifest(manifest);
    let index = Arc::new(ObjectIndex::partial(vec![index_entry(manifest)]));
    let block = block(shared, &place, &index, 0, 0).await?;
    codec::decode(&block, manifest).map_err(|reason| shared.cold.count_damage(place.damaged(None, reason)))
}

/// Divides manifests into batches that [`load_all`] can hold in memory.
pub(crate) fn batches(mut manifests: &[Manifest]) -> impl Iterator<Item = &[Manifest]> {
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
pub(crate) async fn load_all(
    shared: &Arc<Shared>,
    manifests: &[Manifest],
) -> Vec<Result<Vec<SealedRange>, ReadError>> {
    let mut sorted: Vec<_> = manifests.iter().copied().enumerate().collect();
    sorted.sort_by_key(|(_, manifest)| manifest.block);
    let mut reads = Vec::<Vec<(usize, Manifest)>>::new();
    for (at, manifest) in sorted {
        match reads.last_mut() {
            Some(read) if can_extend(read, &manifest) => read.push((at, manifest)),
            _ => reads.push(vec![(at, manifest)]),
        }
    }
    let reads = stream::iter(reads).map(|read| load_adjacent(shared, read)).buffered(READS_IN_FLIGHT);
    let mut loaded = reads.concat().await;
    loaded.sort_by_key(|(at, _)| *at);
    loaded.into_iter().map(|(_, ranges)| ranges).collect()
}

fn can_extend(read: &[(usize, Manifest)], manifest: &Manifest) -> bool {
    let (first, last, next) = (read[0].1.block, read[read.len() - 1].1.block, manifest.block);
    next.object == first.object
        && next.position <= last.position + last.size + LARGEST_GAP
        && next.position + next.size <= first.position + LARGEST_READ
}

async fn load_adjacent(
    shared: &Arc<Shared>,
    read: Vec<(usize, Manifest)>,
) -> Vec<(usize, Result<Vec<SealedRange>, ReadError>)> {
    let (first, last) = (read[0].1, read[read.len() - 1].1.block);
    let place = RangeLocation::of_manifest(&first);
    let bytes = shared.cold.get(&place, first.block.position..last.position + last.size).await;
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
            Ok(Err(_)) | Err(_) => load(shared, &manifest).await,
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
