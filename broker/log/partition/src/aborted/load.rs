//! Reads chunks of aborted transactions that are not in memory.

use std::collections::HashMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tracing::warn;

use super::{AbortedTransaction, Chunk, Selection, decode_chunk, encode_chunk};
use crate::checkpoint::Checkpoint;
use crate::error::ReadError;
use crate::partition::{Partition, stream_offset};
use crate::replay::{Replayed, is_lost, read_headers};

/// The number of chunks that one request reads concurrently.
const READS_IN_FLIGHT: usize = 4;

impl Partition {
    /// The aborted transactions that have a part between `from` and `end`, in the order in which they ended.
    ///
    /// # Errors
    /// Old transactions could not be read from the object store.
    pub async fn aborted(&self, from: i64, end: i64) -> Result<Vec<AbortedTransaction>, ReadError> {
        let select = || self.state().aborted().select(from, end);
        match self.load_selection(select()).await {
            // A new checkpoint may have moved a chunk since the selection.
            Err(ReadError::Storage(_)) => self.load_selection(select()).await,
            result => result,
        }
    }

    /// The offset of the newest stored checkpoint, and the aborted transactions that it lists. If the checkpoint was deferred, this first
    /// writes one that covers the uploaded records before `wanted`.
    pub(crate) async fn stored_aborted(
        &self,
        wanted: u64,
    ) -> Result<(u64, Vec<AbortedTransaction>), ReadError> {
        self.stream().cover(wanted).await;
        match self.load_stored().await {
            Err(ReadError::Storage(_)) => self.load_stored().await,
            result => result,
        }
    }

    async fn load_stored(&self) -> Result<(u64, Vec<AbortedTransaction>), ReadError> {
        let start = self.log_start_offset();
        let stored = self.stream().load_checkpoint().await.map_err(|error| self.read_error(error, start))?;
        let Some(bytes) = stored else { return Ok((0, Vec::new())) };
        let Checkpoint { cut, aborted, .. } =
            Checkpoint::decode(&bytes).map_err(|error| ReadError::Damaged(error.to_string()))?;
        Ok((stream_offset(cut), self.load_selection(aborted.select(start, cut)).await?))
    }

    async fn load_selection(&self, selection: Selection) -> Result<Vec<AbortedTransaction>, ReadError> {
        let Selection { from, end, chunks, recent } = selection;
        let mut payloads = stream::iter(chunks).map(|chunk| self.load_chunk(chunk)).buffered(READS_IN_FLIGHT);
        let mut found = Vec::new();
        while let Some(payload) = payloads.next().await {
            let transactions = decode_chunk(&payload?).map_err(|error| {
                ReadError::Damaged(format!("could not decode the partition's aborted transactions: {error}"))
            })?;
            found.extend(transactions.into_iter().filter(|it| it.overlaps(from, end)));
        }
        found.extend(recent);
        Ok(found)
    }

    async fn load_chunk(&self, chunk: Chunk) -> Result<Bytes, ReadError> {
        if let Some(payload) = chunk.payload {
            return Ok(payload);
        }
        let entry = chunk.entry.expect("a chunk that is not in memory has an entry");
        let loaded = self.stream().load_attachment(entry).await;
        if let Some(payload) = loaded.map_err(|error| self.read_error(error, chunk.first_offset))? {
            return Ok(payload);
        }
        warn!(
            topic = %self.id().topic, partition = self.id().index, from = chunk.first_offset, to = chunk.last_marker,
            "a list of aborted transactions was lost with a spool; rebuilding it from the transaction markers"
        );
        let payload = Box::pin(self.rebuild(&chunk)).await?;
        self.state().aborted_mut().rewrite(entry, &payload);
        Ok(payload)
    }

    /// Finds the transactions of a chunk in the log.
    async fn rebuild(&self, chunk: &Chunk) -> Result<Bytes, ReadError> {
        let from = stream_offset(chunk.first_offset.max(self.log_start_offset()));
        let (mut open, mut found) = (HashMap::new(), Vec::new());
        let visit = |Replayed { header, marker }| {
            let (producer_id, offset) = (header.producer_id, header.base_offset);
            if let Some(marker) = marker {
                if let Some(first_offset) = open.remove(&producer_id)
                    && !marker.commit
                    && offset >= chunk.first_marker
                {
                    found.push(AbortedTransaction { producer_id, first_offset, last_offset: offset });
                }
            } else if header.is_transactional() {
                open.entry(producer_id).or_insert(offset);
            } else if is_lost(&header) {
                for (producer_id, first_offset) in open.drain().filter(|_| offset >= chunk.first_marker) {
                    found.push(AbortedTransaction { producer_id, first_offset, last_offset: offset });
                }
            }
            Ok(())
        };
        let read = read_headers(self.stream(), from, stream_offset(chunk.last_marker + 1), visit).await;
        read.map_err(|error| ReadError::Storage(error.to_string()))?;
        Ok(encode_chunk(&found))
    }
}
