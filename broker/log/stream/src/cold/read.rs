//! A read of a stream from its objects.

use std::sync::Arc;

use aquifer_image::CommittedRange;
use aquifer_runtime::OnEnd;
use aquifer_types::StreamId;
use bytes::Bytes;

use super::blocks::{block, cached_block};
use super::indexes::index;
use super::{RangeLocation, read_ahead};
use crate::format::{Block, ObjectIndex};
use crate::stream::StreamInner;
use crate::{Batch, ReadError, ReadRequest};

/// How often a read is tried, as the metadata may change while it runs.
const LOOKS: usize = 3;

impl StreamInner {
    /// Reads from objects; falls back to the log cache if the offset is there after all.
    pub(crate) async fn read_cold(self: &Arc<Self>, request: &ReadRequest) -> Result<Vec<Batch>, ReadError> {
        let mut last = None;
        for _ in 0..LOOKS {
            // The image has the range of every evicted batch, as batches are evicted only after their commit was applied here.
            let image = self.shared.metadata.image();
            let range = image.range_at(self.data, request.offset);
            let place = range.and_then(|range| RangeLocation::of(&image, range));
            let Some(place) = place else {
                let (start, end) =
                    image.stream(self.data).map_or((0, 0), |stream| (stream.start, stream.end));
                // A trim may have taken effect although its answer was lost.
                self.raise_start(start);
                if let Some(answer) = self.read_cached(request) {
                    return answer;
                }
                return Err(self.hole(request.offset, end));
            };
            match self.read_place(request, &place).await {
                // The object was deleted meanwhile, as its records were trimmed or merged into another one: try again.
                Err(error @ ReadError::Missing { .. }) => last = Some(error),
                result => return result,
            }
            let image = self.shared.metadata.image();
            let moved = |range: CommittedRange| range.object != place.object;
            if !image.range_at(self.data, request.offset).is_none_or(moved) {
                break;
            }
            if let Some(trimmed) = image.stream(self.data).map(|stream| stream.start) {
                self.raise_start(trimmed);
            }
            if let Some(answer) = self.read_cached(request) {
                return answer;
            }
        }
        Err(last.unwrap_or_else(|| self.hole(request.offset, 0)))
    }

    fn hole(&self, offset: u64, end: u64) -> ReadError {
        ReadError::Hole { stream: self.data, offset, start: self.start(), end }
    }

    async fn read_place(
        self: &Arc<Self>,
        request: &ReadRequest,
        place: &RangeLocation,
    ) -> Result<Vec<Batch>, ReadError> {
        let shared = &self.shared;
        let share = shared.cold.readers.share(self.data);
        let (window, goes_on) = self.read_ahead.lock().window(request.offset);
        let window = window.min(share);
        let index = index(shared, place).await?;
        let Some(mut number) = index.block_at(self.data.get(), request.offset) else {
            let reason = format!("the object's index does not contain offset {}", request.offset);
            return Err(place.damaged(None, reason));
        };
        let mut taker = BatchCollector::new(request, self.committed_end());
        let mut current = block(shared, place, &index, number, window).await?;
        while taker.take(&current)
            && index.entries.get(number + 1).is_some_and(|e| e.stream == self.data.get())
        {
            number += 1;
            // Only cached blocks: the reader has something to go on with.
            match cached_block(shared, place.object, number) {
                Some(Ok(next)) => current = next,
                // The reader gets the error when it asks for this block.
                Some(Err(_)) | None => break,
            }
        }
        let next = taker.taken.last().map_or(request.offset, |batch| batch.end);
        self.read_ahead.lock().note(request.offset, next);
        // With less room, what is fetched ahead would push out what other readers are about to get to.
        if goes_on && share >= read_ahead::NARROWEST_WINDOW {
            self.read_ahead(place, &index, next, window);
        }
        Ok(taker.taken)
    }

    /// Begins to fetch what a reader that goes on from `next` will ask for.
    fn read_ahead(self: &Arc<Self>, place: &RangeLocation, index: &Arc<ObjectIndex>, next: u64, window: u64) {
        let shared = &self.shared;
        let mut wanted = None;
        let mut ahead = 0;
        let mut offset = next;
        // The first block within the window that is neither cached nor being fetched.
        while let Some(number) = index.block_at(self.data.get(), offset) {
            if ahead >= window {
                return;
            }
            if !shared.cold.blocks.is_expected(place.object, number) {
                wanted = Some((*place, offset));
                break;
            }
            ahead += index.entries[number].size;
            offset = index.entries[number].end;
        }
        if wanted.is_none() {
            // The object ends within the window: continue with the next one.
            let image = shared.metadata.image();
            let following =
                image.range_at(self.data, place.end).and_then(|range| RangeLocation::of(&image, range));
            wanted = following.map(|following| (following, place.end));
        }
        let Some((place, offset)) = wanted else { return };
        let Ok(permit) = Arc::clone(&shared.cold.read_aheads).try_acquire_owned() else { return };
        let stream = Arc::clone(self);
        let window = window.max(read_ahead::NARROWEST_WINDOW);
        shared.tasks.spawn("read-ahead", OnEnd::Continue, async move {
            let stop = stream.shared.stop.clone();
            // The reader gets the error when it asks for the same blocks.
            let _ = stop.run_until_cancelled(stream.fetch_ahead(&place, offset, window)).await;
            drop(permit);
            Ok::<_, String>(())
        });
    }

    async fn fetch_ahead(&self, place: &RangeLocation, offset: u64, window: u64) -> Result<(), ReadError> {
        let index = index(&self.shared, place).await?;
        if let Some(number) = index.block_at(self.data.get(), offset)
            && !self.shared.cold.blocks.is_expected(place.object, number)
        {
            block(&self.shared, place, &index, number, window).await?;
        }
        Ok(())
    }

    /// The block that holds `offset` of a range.
    pub(super) async fn block_of(
        &self,
        place: &RangeLocation,
        index: &Arc<ObjectIndex>,
        number: usize,
    ) -> Result<Block, ReadError> {
        block(&self.shared, place, index, number, read_ahead::NARROWEST_WINDOW).await
    }

    /// The payload of the newest committed entry of the meta stream.
    pub(crate) async fn load_checkpoint(&self, meta: StreamId) -> Result<Option<Bytes>, ReadError> {
        let image = self.shared.metadata.image();
        let Some(range) = image.last_range(meta) else { return Ok(None) };
        let hole = ReadError::Hole { stream: meta, offset: range.first, start: range.first, end: range.end };
        let place = RangeLocation::of(&image, range).ok_or_else(|| hole.clone())?;
        let index = index(&self.shared, &place).await?;
        let number = index.block_at(meta.get(), range.end - 1).ok_or(hole)?;
        // The blocks behind it are other partitions' checkpoints, which a starting broker asks for next.
        let block = block(&self.shared, &place, &index, number, read_ahead::WIDEST_WINDOW).await?;
        // An empty one stands for one that was given up.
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

    /// Adds the block's batches that the request asks for. Gives whether it takes more.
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
