//! Reads attachments of checkpoints. They share the block cache with records.

use aquifer_tier::RangeLocation;
use aquifer_tier::cold::index;
use aquifer_types::StreamId;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::stream::StreamInner;
use crate::{ReadError, Stream};

/// How often a read is tried, because a merge may move the attachment while it runs.
const ATTEMPTS: usize = 3;

impl StreamInner {
    /// See [`Stream::load_attachment`].
    pub(crate) async fn load_attachment(
        &self,
        meta: StreamId,
        entry: u64,
    ) -> Result<Option<Bytes>, ReadError> {
        for _ in 1..ATTEMPTS {
            match self.read_attachment(meta, entry).await {
                Err(ReadError::Missing { key, .. }) if self.was_released(&key).await => {}
                result => return result,
            }
        }
        self.read_attachment(meta, entry).await
    }

    async fn read_attachment(&self, meta: StreamId, entry: u64) -> Result<Option<Bytes>, ReadError> {
        let image = self.shared.context.metadata.image();
        let (start, end) =
            image.stream(meta).map(|it| (it.start, it.end)).ok_or(ReadError::Closed(self.data))?;
        let Some(range) = image.range_at(meta, entry) else {
            let reason = format!("a newer checkpoint has replaced entry {entry} of stream {meta}");
            return Err(ReadError::Store { stream: self.data, reason });
        };
        let hole = || ReadError::Hole { stream: meta, offset: entry, start, end };
        let place = RangeLocation::of(&image, range).ok_or_else(hole)?;
        let index = index(&self.shared.tier.cold, &place).await?;
        let number = index.block_at(meta.get(), entry).ok_or_else(hole)?;
        let block = self.block_of(&place, &index, number).await?;
        let batch = block.batches.iter().find(|batch| entry < batch.end).ok_or_else(hole)?;
        Ok(Some(Bytes::from(batch.payload.clone())).filter(|payload| !payload.is_empty()))
    }
}

impl Stream {
    /// Reads an attachment of a committed checkpoint. `None` if it was in a spool whose loss an operator has accepted.
    ///
    /// # Errors
    /// As for a read. [`ReadError::Store`] also if a newer checkpoint has deleted or rewritten the attachment.
    pub fn load_attachment(&self, entry: u64) -> BoxFuture<'_, Result<Option<Bytes>, ReadError>> {
        Box::pin(self.0.load_attachment(self.meta_id(), entry))
    }
}
