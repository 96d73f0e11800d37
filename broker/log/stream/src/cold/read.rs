//! A read of a stream from its objects.

use std::sync::Arc;

use aquifer_format::{Block, ObjectIndex};
use aquifer_image::{CommittedRange, ObjectState};
use aquifer_runtime::OnEnd;
use aquifer_tier::cold::{NARROWEST_WINDOW, WIDEST_WINDOW, block, cached_block, holds, index, state_index};
use aquifer_tier::manifest::locate;
use aquifer_tier::{RangeLocation, object_of};
use aquifer_types::StreamId;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::try_join_all;

use crate::stream::StreamInner;
use crate::{Batch, ReadError, ReadRequest};

/// How often a read is tried, as the metadata may change while it runs.
const LOOKS: usize = 3;
/// The maximum number of ranges that one read-ahead fetches.
const RANGES_AHEAD: usize = 16;

impl StreamInner {
    /// Reads from the former leader or from objects; falls back to the log cache if the offset is there after all.
    pub(crate) async fn read_cold(self: &Arc<Self>, request: &ReadRequest) -> Result<Vec<Batch>, ReadError> {
        if let Some(batches) = self.read_from_former_leader(request).await {
            return Ok(batches);
        }
        let mut missing = None;
        for _ in 0..LOOKS {
            // The image has the range of every evicted batch, as batches are evicted only after their commit was applied here.
            let image = self.shared.context.metadata.image();
            let (start, end) = image.stream(self.data).map_or((0, 0), |stream| (stream.start, stream.end));
            // A trim may have taken effect although its answer was lost.
            if start > self.start() {
                self.raise_start(start);
            }
            if let Some(answer) = self.read_cached(request) {
                return answer;
            }
            let read = match locate(&self.shared.tier.cold, &image, self.data, request.offset, 1).await {
                Ok(mut found) => match found.pop() {
                    Some((_, place)) => self.read_place(request, place).await,
                    None => return Err(self.hole(request.offset, end)),
                },
                Err(error) => Err(error),
            };
            match read {
                // The object or the manifest was deleted meanwhile, as its ranges were trimmed or replaced: try again.
                Err(ReadError::Missing { ref key, .. }) if !self.is_needed(key) => missing = read.err(),
                result => return result,
            }
        }
        Err(missing.unwrap_or_else(|| self.hole(request.offset, 0)))
    }

    fn is_needed(&self, key: &str) -> bool {
        let image = self.shared.context.metadata.image();
        object_of(key)
            .is_none_or(|object| matches!(image.object(object), Some(ObjectState::Committed { .. })))
    }

    fn hole(&self, offset: u64, end: u64) -> ReadError {
        ReadError::Hole { stream: self.data, offset, start: self.start(), end }
    }

    async fn read_place(
        self: &Arc<Self>,
        request: &ReadRequest,
        mut place: RangeLocation,
    ) -> Result<Vec<Batch>, ReadError> {
        let shared = &self.shared;
        let share = shared.readers.share(self.data);
        let (window, goes_on) = self.read_ahead.lock().window(request.offset);
        let window = window.min(share);

        let mut index = index(&shared.tier.cold, &place).await?;
        let Some(number) = index.block_at(self.data.get(), request.offset) else {
            let reason = format!("the object's index does not contain offset {}", request.offset);
            return Err(place.damaged(None, reason));
        };
        let mut taker = BatchCollector::new(request, self.committed_end());
        let mut current = block(&shared.tier.cold, &place, &index, number, window).await?;
        // Add only cached blocks, because the reader already has data to process. It receives any error when
        // it requests the failing block.
        while taker.take(&current) {
            if current.end() == place.end {
                let following = goes_on.then(|| self.range_after(&place).now_or_never()).flatten().flatten();
                let Some(following) = following else { break };
                (place, index) = following;
            }
            let next =
                index.block_at(self.data.get(), current.end()).map(|number| index.entries[number].position);
            let Some(Ok(next)) =
                next.and_then(|position| cached_block(&shared.tier.cold, place.object, position))
            else {
                break;
            };
            current = next;
        }

        let next = taker.taken.last().map_or(request.offset, |batch| batch.end);
        self.read_ahead.lock().note(request.offset, next);
        // With a smaller share of the cache, read-ahead would evict blocks that other readers are about to
        // read.
        if goes_on && share >= NARROWEST_WINDOW {
            self.read_ahead(&place, &index, next, window);
        }
        Ok(taker.taken)
    }

    /// The range that begins where `place` ends. There is none if a merge or a compaction has joined both ranges during the read.
    async fn range_after(&self, place: &RangeLocation) -> Option<(RangeLocation, Arc<ObjectIndex>)> {
        let image = self.shared.context.metadata.image();
        let mut found = locate(&self.shared.tier.cold, &image, self.data, place.end, 1).await.ok()?;
        let (_, following) = found.pop().filter(|(range, _)| range.first == place.end)?;
        let index = index(&self.shared.tier.cold, &following).await.ok()?;
        Some((following, index))
    }

    /// Starts to prefetch the blocks for a reader that continues at `next`.
    fn read_ahead(self: &Arc<Self>, place: &RangeLocation, index: &Arc<ObjectIndex>, next: u64, window: u64) {
        let shared = &self.shared;
        let (mut offset, mut ahead) = (next, 0);
        // The first block within the window that is neither cached nor being fetched, or else the end of the range.
        while let Some(entry) = index.block_at(self.data.get(), offset).map(|number| index.entries[number]) {
            if ahead >= window {
                return;
            }
            if !shared.tier.cold.expects_block(place.object, entry.position) {
                break;
            }
            (offset, ahead) = (entry.end, ahead + entry.size);
        }
        let Ok(permit) = Arc::clone(&shared.readers.read_aheads).try_acquire_owned() else { return };
        let stream = Arc::clone(self);
        let window = window.max(NARROWEST_WINDOW);
        shared.context.tasks.spawn("read-ahead", OnEnd::Continue, async move {
            let stop = stream.shared.context.stop.clone();
            // The reader gets the error when it asks for the same blocks.
            let _ = stop.run_until_cancelled(stream.fetch_ahead(offset, window)).await;
            drop(permit);
            Ok::<_, String>(())
        });
    }

    /// Fetches about `window` bytes from `offset`. Small ranges are in different objects, and are fetched
    /// concurrently.
    async fn fetch_ahead(&self, offset: u64, window: u64) -> Result<(), ReadError> {
        let shared = &self.shared;
        let ranges =
            locate(&shared.tier.cold, &shared.context.metadata.image(), self.data, offset, RANGES_AHEAD)
                .await?;
        let mut bytes = 0;
        let fetch = |(range, place): (CommittedRange, RangeLocation)| {
            let room = window.checked_sub(bytes).filter(|room| *room > 0)?;
            bytes += range.bytes;
            Some(async move {
                let index = index(&shared.tier.cold, &place).await?;
                if let Some(number) = index.block_at(self.data.get(), offset.max(place.first))
                    && !shared.tier.cold.expects_block(place.object, index.entries[number].position)
                {
                    block(&shared.tier.cold, &place, &index, number, room.max(NARROWEST_WINDOW)).await?;
                }
                Ok(())
            })
        };
        let fetches: Vec<_> = ranges.into_iter().map_while(fetch).collect();
        try_join_all(fetches).await.map(drop)
    }

    /// The block that holds `offset` of a range.
    pub(super) async fn block_of(
        &self,
        place: &RangeLocation,
        index: &Arc<ObjectIndex>,
        number: usize,
    ) -> Result<Block, ReadError> {
        block(&self.shared.tier.cold, place, index, number, NARROWEST_WINDOW).await
    }

    /// The payload of the newest committed entry of the meta stream.
    pub(crate) async fn load_checkpoint(&self, meta: StreamId) -> Result<Option<Bytes>, ReadError> {
        for _ in 1..LOOKS {
            match self.read_checkpoint(meta).await {
                // A merge has moved the checkpoint meanwhile.
                Err(ReadError::Missing { key, .. }) if !self.is_needed(&key) => {}
                result => return result,
            }
        }
        self.read_checkpoint(meta).await
    }

    async fn read_checkpoint(&self, meta: StreamId) -> Result<Option<Bytes>, ReadError> {
        let image = self.shared.context.metadata.image();
        let Some(range) = image.last_range(meta) else { return Ok(None) };
        let hole = ReadError::Hole { stream: meta, offset: range.first, start: range.first, end: range.end };
        let place = RangeLocation::of(&image, range).ok_or_else(|| hole.clone())?;
        let index = holds(&place, state_index(&self.shared.tier.cold, &place).await?)?;
        let number = index.block_at(meta.get(), range.end - 1).ok_or(hole)?;
        // The following blocks are other partitions' checkpoints, which a starting broker reads next.
        let block = block(&self.shared.tier.cold, &place, &index, number, WIDEST_WINDOW).await?;
        // An empty checkpoint replaces one whose loss was accepted.
        Ok(block
            .batches
            .last()
            .map(|batch| Bytes::from(batch.payload.clone()))
            .filter(|bytes| !bytes.is_empty()))
    }
}

/// Collects batches until a request's limits are reached.
struct BatchCollector<'a> {
    request: &'a ReadRequest,
    limit: u64,
    room: usize,
    taken: Vec<Batch>,
}

impl<'a> BatchCollector<'a> {
    fn new(request: &'a ReadRequest, committed_end: u64) -> Self {
        let limit = request.limit.min(committed_end);
        BatchCollector { request, limit, room: request.max_bytes, taken: Vec::new() }
    }

    /// Adds the block's batches that match the request. Returns whether there is capacity for more.
    fn take(&mut self, block: &Block) -> bool {
        let from = block.batches.partition_point(|batch| batch.end <= self.request.offset);
        for batch in &block.batches[from..] {
            let size = batch.payload.len();
            let forced = self.taken.is_empty() && self.request.min_one_batch;
            if batch.end > self.limit || (size > self.room && !forced) {
                return false;
            }
            self.room = self.room.saturating_sub(size);
            self.taken.push(batch.clone());
        }
        self.room > 0
    }
}
