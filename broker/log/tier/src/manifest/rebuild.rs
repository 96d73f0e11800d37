//! Reconstructs lost manifests from the indexes of the objects that they listed.
//!
//! A range is only ever replaced by one in a newer object, so the search goes from the newest object to the oldest. A result is used only
//! if it has the digest that the metadata keeps of the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use aquifer_format::{FOOTER_BYTES, Footer, IndexEntry, ObjectIndex, PAYLOAD_SIZE_POSITION};
use aquifer_image::{CommittedRange, Image, Manifest, ObjectState, Summary};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_types::{ObjectId, StreamId};
use bytes::{Buf as _, Bytes};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::object_key;

const READS_IN_FLIGHT: usize = 16;

/// The ranges of each manifest, or `None` for a manifest that cannot be reconstructed. In the worst case, this reads the index of every
/// older object that has sealed ranges.
///
/// # Errors
/// A store is unavailable.
pub fn rebuild<'a>(
    stores: &'a [&'a Store],
    image: &'a Image,
    manifests: &'a [Manifest],
) -> BoxFuture<'a, Result<Vec<Option<Vec<CommittedRange>>>, StoreError>> {
    Box::pin(async move {
        let newest = manifests.iter().map(|it| it.block.object).max().unwrap_or_default();
        let mut objects = Vec::new();
        for (object, state) in image.objects() {
            if let ObjectState::Committed { commit, sealed, .. } = state
                && sealed.ranges > 0
                && object < newest
            {
                objects.push((object, commit.size_bytes));
            }
        }
        let lost: BTreeSet<_> = manifests.iter().map(|it| (it.stream, it.summary.first)).collect();
        let mut uncovered: u128 =
            manifests.iter().map(|it| u128::from(it.summary.end - it.summary.first)).sum();
        let mut found = BTreeMap::<(StreamId, u64), CommittedRange>::new();
        let mut reads = stream::iter(objects.into_iter().rev())
            .map(|(object, size)| ranges_in(stores, image, &lost, object, size))
            .buffered(READS_IN_FLIGHT);
        while uncovered > 0
            && let Some(ranges) = reads.try_next().await?
        {
            for range in ranges {
                let newer = found.range((range.stream, 0)..(range.stream, range.end)).next_back();
                if newer.is_none_or(|(_, newer)| newer.end <= range.first) {
                    uncovered -= u128::from(range.end - range.first);
                    found.insert((range.stream, range.first), range);
                }
            }
        }
        let verified = |&Manifest { stream, summary, .. }: &Manifest| {
            let ranges: Vec<_> =
                found.range((stream, summary.first)..(stream, summary.end)).map(|it| *it.1).collect();
            (Summary::join(ranges.iter().map(Summary::of)) == Some(summary)).then_some(ranges)
        };
        Ok(manifests.iter().map(verified).collect())
    })
}

/// The ranges of an object that are within the offsets of a lost manifest. A missing or damaged object has none.
async fn ranges_in(
    stores: &[&Store],
    image: &Image,
    lost: &BTreeSet<(StreamId, u64)>,
    object: ObjectId,
    size: u64,
) -> Result<Vec<CommittedRange>, StoreError> {
    let entries = read_index(stores, object, size).await?;
    let by_stream: Vec<_> = entries.chunk_by(|one, next| one.stream == next.stream).collect();
    let mut ranges = Vec::new();
    for blocks in by_stream {
        let (stream, first, end) =
            (StreamId(blocks[0].stream), blocks[0].first, blocks[blocks.len() - 1].end);
        let is_lost = |it: Manifest| {
            lost.contains(&(stream, it.summary.first)) && end <= it.summary.end && object < it.block.object
        };
        if !image.manifest_at(stream, first).is_some_and(is_lost) {
            continue;
        }
        let mut range =
            CommittedRange { stream, first, end, object, records: 0, bytes: 0, max_timestamp_ms: -1 };
        for block in blocks {
            let position = block.position + PAYLOAD_SIZE_POSITION;
            let field = read_from_any(stores, object, position..position + 8).await?;
            range.bytes += field.and_then(|mut it| it.try_get_u64_le().ok()).unwrap_or(0).min(block.size);
            range.records += block.records;
            range.max_timestamp_ms = range.max_timestamp_ms.max(block.max_timestamp_ms);
        }
        ranges.push(image.timed(range));
    }
    Ok(ranges)
}

async fn read_index(stores: &[&Store], object: ObjectId, size: u64) -> Result<Vec<IndexEntry>, StoreError> {
    let tail = read_from_any(stores, object, size.saturating_sub(FOOTER_BYTES as u64)..size).await?;
    let Some(footer) = tail.and_then(|tail| Footer::decode(&tail, size).ok()) else { return Ok(Vec::new()) };
    let bytes =
        read_from_any(stores, object, footer.index_position..footer.index_position + footer.index_bytes)
            .await?;
    Ok(bytes
        .and_then(|bytes| ObjectIndex::decode(&bytes, &footer).ok())
        .map(|it| it.entries)
        .unwrap_or_default())
}

/// Reads a part of an object from the first store that has it. `None` if no store has it.
///
/// # Errors
/// A store is unavailable.
pub fn read_from_any<'a>(
    stores: &'a [&'a Store],
    object: ObjectId,
    part: Range<u64>,
) -> BoxFuture<'a, Result<Option<Bytes>, StoreError>> {
    Box::pin(async move {
        for store in stores {
            match store.get_range(&object_key(object), part.clone()).await {
                Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Truncated) => {}
                read => return read.map(Some),
            }
        }
        Ok(None)
    })
}
