//! A read of a stream from its objects.

use std::sync::Arc;
use std::time::Duration;

use aquifer_format::{Block, ObjectIndex};
use aquifer_image::{Image, ObjectState};
use aquifer_tier::cold::{NARROWEST_WINDOW, WIDEST_WINDOW, block, holds, state_index};
use aquifer_tier::{RangeLocation, object_of};
use aquifer_types::StreamId;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::joined::{self, JoinedLimits};
use crate::stream::StreamInner;
use crate::{Batch, FetchDeadline, ReadError, ReadRequest, Stream};

/// How often a read is tried, as the metadata may change while it runs.
const LOOKS: usize = 3;
/// How long a read waits for the current metadata before it reports a missing object.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

impl StreamInner {
    /// Reads from the former leader or from objects; falls back to the log cache if the offset is there after all.
    pub(crate) fn read_cold(
        self: &Arc<Self>,
        request: ReadRequest,
    ) -> BoxFuture<'_, Result<Vec<Batch>, ReadError>> {
        Box::pin(async move {
            for _ in 1..LOOKS {
                match self.read_once(request).await {
                    // The object or the manifest was deleted meanwhile, as its ranges were trimmed or replaced.
                    Err(ReadError::Missing { key, .. }) if self.was_released(&key).await => {}
                    result => return result,
                }
            }
            self.read_once(request).await
        })
    }

    async fn read_once(self: &Arc<Self>, request: ReadRequest) -> Result<Vec<Batch>, ReadError> {
        let now = Instant::now();
        let limits = JoinedLimits {
            max_bytes: request.max_bytes,
            memory_bytes: WIDEST_WINDOW as usize,
            deadline: FetchDeadline::new(now, now + FetchDeadline::WAIT),
            reader: self.data,
        };
        joined::read(&[(Stream(Arc::clone(self)), request)], limits, false).await.swap_remove(0).batches
    }

    /// Whether the cluster no longer needs a missing object. This broker's image may lag by more than `store.delete.delay.ms`.
    pub(super) async fn was_released(&self, key: &str) -> bool {
        let Some(object) = object_of(key) else { return false };
        let metadata = &self.shared.context.metadata;
        let is_released = || !matches!(metadata.image().object(object), Some(ObjectState::Committed { .. }));
        is_released() || (metadata.catch_up(CATCH_UP_LIMIT).await.is_ok() && is_released())
    }

    pub(super) fn hole(&self, image: &Image, offset: u64) -> ReadError {
        let end = image.stream(self.data).map_or(0, |stream| stream.end);
        ReadError::Hole { stream: self.data, offset, start: self.start(), end }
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
                Err(ReadError::Missing { key, .. }) if self.was_released(&key).await => {}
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
