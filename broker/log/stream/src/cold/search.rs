//! Search for batches by timestamp: among ranges in the image and in manifests, blocks in the index, batches in the block, then in the log cache.

use std::cmp::Reverse;
use std::sync::Arc;

use aquifer_format::IndexEntry;
use aquifer_image::{CommittedRange, Extent};
use aquifer_tier::RangeLocation;
use aquifer_tier::cold::index;
use aquifer_tier::manifest::expand;

use crate::stream::{Evicted, StreamInner};
use crate::{Batch, ReadError, TimeQuery};

/// How often a search is tried, as batches may move from the log cache to objects while it runs.
const LOOKS: usize = 3;

impl StreamInner {
    pub(crate) async fn find(self: &Arc<Self>, query: TimeQuery) -> Result<Option<Batch>, ReadError> {
        let mut last = None;
        for _ in 0..LOOKS {
            let found = match query {
                TimeQuery::AtOrAfter(timestamp_ms) => self.find_at_or_after(timestamp_ms).await,
                TimeQuery::Largest => self.find_largest().await,
            };
            match found {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(Evicted)) => {}
                Err(error) => match &error {
                    // The object was deleted meanwhile, as its records were trimmed or merged into another one: try again.
                    ReadError::Missing { key, .. } if self.was_released(key).await => last = Some(error),
                    _ => return Err(error),
                },
            }
        }
        let reason = "the log moves to objects faster than it can be searched".to_owned();
        Err(last.unwrap_or(ReadError::Store { stream: self.data, reason }))
    }

    async fn find_at_or_after(&self, timestamp_ms: i64) -> Result<Result<Option<Batch>, Evicted>, ReadError> {
        let image = self.shared.context.metadata.image();
        let start = self.start();
        let mut from = start;
        let wanted = |newest: i64| newest >= timestamp_ms;
        for extent in image.extents(self.data, start) {
            from = extent.end();
            if !wanted(max_timestamp_ms(&extent)) {
                continue;
            }
            let is_candidate = |range: &CommittedRange| range.end > start && wanted(range.max_timestamp_ms);
            for (_, place) in expand(&self.shared.tier.cold, &image, extent, is_candidate).await? {
                if let Some(batch) = self.first_in(&place, start, wanted).await? {
                    return Ok(Ok(Some(batch)));
                }
            }
        }
        Ok(self
            .search_cache(from, |mut batches| batches.find(|b| b.max_timestamp_ms >= timestamp_ms).cloned()))
    }

    async fn find_largest(&self) -> Result<Result<Option<Batch>, Evicted>, ReadError> {
        let image = self.shared.context.metadata.image();
        let start = self.start();
        let mut extents: Vec<Extent> = image.extents(self.data, start).collect();
        let from = extents.last().map_or(start, Extent::end);
        let in_cache =
            self.search_cache(from, |batches| first_largest(batches, |b| b.max_timestamp_ms).cloned());
        let mut best = match in_cache {
            Ok(found) => found,
            Err(evicted) => return Ok(Err(evicted)),
        };
        // The most promising extent comes first, so the others usually need not be read. Of equal timestamps the earlier batch counts.
        let beats = |best: &Option<Batch>, timestamp_ms: i64, first: u64| {
            best.as_ref().is_none_or(|best| {
                (timestamp_ms, Reverse(first)) > (best.max_timestamp_ms, Reverse(best.first))
            })
        };
        extents.sort_by_key(|extent| Reverse(max_timestamp_ms(extent)));
        for extent in extents {
            if !beats(&best, max_timestamp_ms(&extent), extent.first()) {
                break;
            }
            let mut ranges =
                expand(&self.shared.tier.cold, &image, extent, |range| range.end > start).await?;
            ranges.sort_by_key(|(range, _)| Reverse(range.max_timestamp_ms));
            for (range, place) in ranges {
                if !beats(&best, range.max_timestamp_ms, range.first) {
                    break;
                }
                let found = self.largest_in(&place, start).await?;
                best = found.filter(|found| beats(&best, found.max_timestamp_ms, found.first)).or(best);
            }
        }
        Ok(Ok(best))
    }

    /// The first batch of a range that ends after `start` and whose largest timestamp is `wanted`.
    async fn first_in(
        &self,
        place: &RangeLocation,
        start: u64,
        wanted: impl Fn(i64) -> bool,
    ) -> Result<Option<Batch>, ReadError> {
        let index = index(&self.shared.tier.cold, place).await?;
        for number in index.blocks_of(self.data.get()) {
            let entry = &index.entries[number];
            if entry.end <= start || !wanted(entry.max_timestamp_ms) {
                continue;
            }
            let block = self.block_of(place, &index, number).await?;
            let mut live = block.batches.iter().filter(|batch| batch.end > start);
            if let Some(batch) = live.find(|batch| wanted(batch.max_timestamp_ms)) {
                return Ok(Some(batch.clone()));
            }
        }
        Ok(None)
    }

    /// The batch with the largest timestamp in a range, of those that end after `start`. Of equal ones, the first.
    async fn largest_in(&self, place: &RangeLocation, start: u64) -> Result<Option<Batch>, ReadError> {
        let index = index(&self.shared.tier.cold, place).await?;
        let blocks = index.blocks_of(self.data.get());
        // The index entry of the block that contains `start` may name a timestamp of a batch before it. So blocks are read until no other
        // one can have a larger timestamp.
        let mut best: Option<Batch> = None;
        let mut entries: Vec<(usize, &IndexEntry)> =
            blocks.map(|number| (number, &index.entries[number])).filter(|(_, e)| e.end > start).collect();
        entries.sort_by_key(|(number, entry)| (Reverse(entry.max_timestamp_ms), *number));
        for (number, entry) in entries {
            let is_beaten = |best: &Batch| {
                (entry.max_timestamp_ms, Reverse(entry.first)) < (best.max_timestamp_ms, Reverse(best.first))
            };
            if best.as_ref().is_some_and(is_beaten) {
                break;
            }
            let block = self.block_of(place, &index, number).await?;
            let live = block.batches.iter().filter(|batch| batch.end > start);
            let newest = first_largest(live, |batch| batch.max_timestamp_ms);
            if let Some(newest) = newest {
                let key = |batch: &Batch| (batch.max_timestamp_ms, Reverse(batch.first));
                if best.as_ref().is_none_or(|best| key(newest) > key(best)) {
                    best = Some(newest.clone());
                }
            }
        }
        Ok(best)
    }
}

fn max_timestamp_ms(extent: &Extent) -> i64 {
    match extent {
        Extent::Listed(range) => range.max_timestamp_ms,
        Extent::Sealed(manifest) => manifest.summary.max_timestamp_ms,
    }
}

/// The first batch with the largest key; `Iterator::max_by_key` would give the last.
fn first_largest<'a>(
    batches: impl Iterator<Item = &'a Batch>,
    key: impl Fn(&Batch) -> i64,
) -> Option<&'a Batch> {
    batches.reduce(|best, next| if key(next) > key(best) { next } else { best })
}
