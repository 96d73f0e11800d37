//! Rewriting of committed ranges, for log compaction.
//!
//! ```text
//!   Stream::scan ──> Scan::next ──> the partition says what stays ──> Rewrite::add ──> Rewrite::commit
//! ```
//!
//! It is a merge whose records the layer above chooses: one new object takes the place of adjacent ranges. What they hold was decided by
//! the commands that were applied when they were read. If one of them lies in another object by then, nothing is changed.

use std::fmt;
use std::sync::Arc;

use aquifer_client::ProposeError;
use aquifer_image::{KeptRecords, MarkCompacted, MergeRanges, MergedRange, objects_read};
use aquifer_objects::StoreError;
use aquifer_types::{ObjectId, StreamId};
use tracing::debug;

use crate::cold::Scan;
use crate::fence::{self, WriteGuard};
use crate::format::StreamKind;
use crate::shared::{Shared, object_key};
use crate::upload::{NewObject, Target, WrittenObject, prepare_object};
use crate::{Batch, ReadError, Stream, UnsealError, manifest, merge};

/// Larger objects are uploaded in parts, so that none is in memory as a whole.
const SINGLE_PUT_BYTES: u64 = 16 << 20;

/// Why ranges could not be rewritten. Nothing of the stream has changed, unless the quorum's answer got lost.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    /// The store is not known to be this cluster's.
    #[error("cannot write to the object store: {0}")]
    Marker(String),
    /// The object could not be written.
    #[error("could not upload the compacted records: {0}")]
    Store(#[from] StoreError),
    /// The metadata quorum refused the command, or did not answer.
    #[error("could not commit the compacted records: {0}")]
    Metadata(#[from] ProposeError),
    /// The ranges could not be taken out of their manifest.
    #[error(transparent)]
    Unseal(#[from] UnsealError),
}

/// An object that will take the place of adjacent ranges of a stream.
pub struct Rewrite {
    shared: Arc<Shared>,
    stream: StreamId,
    object: ObjectId,
    /// The [`objects_read`].
    read: u64,
    new: NewObject,
    guard: WriteGuard,
}

impl fmt::Debug for Rewrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rewrite")
            .field("stream", &self.stream)
            .field("object", &self.object)
            .finish_non_exhaustive()
    }
}

impl Stream {
    /// Begins to read the committed ranges from the one with the offset `from` on: as many as may become one range, and none that begins
    /// at or after `to`. `None` if there is none.
    ///
    /// # Errors
    /// A manifest cannot be read.
    pub async fn scan(&self, from: u64, to: u64) -> Result<Option<Scan>, ReadError> {
        let shared = &self.0.shared;
        let image = shared.metadata.image();
        let from = from.max(image.stream(self.id()).map_or(0, |stream| stream.start));
        let mut located = manifest::locate(shared, &image, self.id(), from, 250).await?;
        let ranges: Vec<_> =
            located.iter().map(|(range, _)| *range).take_while(|range| range.first < to).collect();
        located.truncate(merge::run_length(shared, &image, &ranges));
        Ok((!located.is_empty()).then(|| Scan::new(shared, located)))
    }

    /// Notes that the stream is compacted up to an offset. From then on, readers get what is left, and not what memory still holds.
    ///
    /// # Errors
    /// It can be repeated.
    pub async fn mark_compacted(&self, to: u64) -> Result<(), RewriteError> {
        let Shared { node, broker_epoch, ref metadata, .. } = *self.0.shared;
        metadata.propose(MarkCompacted { node, broker_epoch, streams: vec![(self.id(), to)] }).await?;
        self.0.forget(to);
        Ok(())
    }
}

impl Scan {
    /// Begins an object that takes the place of the ranges that are read.
    ///
    /// # Errors
    /// It can be tried again.
    pub async fn rewrite(&self) -> Result<Rewrite, RewriteError> {
        let (shared, ranges) = (&self.shared, &self.ranges);
        fence::ensure_ours(shared).await.map_err(RewriteError::Marker)?;
        let object = prepare_object(shared).await?;
        let bytes = ranges.iter().map(|range| range.bytes).sum();
        let guard = WriteGuard::new(&shared.store);
        let new = Target::new(shared, object).begin(bytes, SINGLE_PUT_BYTES, &[]).await?;
        let read = objects_read(ranges.iter().map(|range| range.object));
        Ok(Rewrite { shared: Arc::clone(shared), stream: ranges[0].stream, object, read, new, guard })
    }
}

impl Rewrite {
    /// Adds the next batch. The batches touch each other, and have all offsets of the ranges.
    ///
    /// # Errors
    /// Nothing was changed, and this object is given up.
    pub async fn add(&mut self, batch: Batch) -> Result<(), RewriteError> {
        Ok(self.new.add(StreamKind::Data, self.stream.get(), batch).await?)
    }

    /// Puts the object in the place of the ranges. False if they are others by now.
    ///
    /// # Errors
    /// Nothing was changed, unless the quorum's answer got lost.
    pub async fn commit(self) -> Result<bool, RewriteError> {
        self.commit_if(|| true).await
    }

    /// As [`commit`](Self::commit), but checks `is_wanted` after the upload, which may take long. False if it is not wanted any more.
    ///
    /// # Errors
    /// As for [`commit`](Self::commit).
    pub async fn commit_if(self, is_wanted: impl FnOnce() -> bool) -> Result<bool, RewriteError> {
        let Self { shared, stream, object, read, new, guard } = self;
        let object_written = new.finish().await?;
        let WrittenObject { object_bytes, ref ranges, .. } = object_written;
        guard.confirm(&shared, &object_key(object)).await.map_err(RewriteError::Marker)?;
        if !is_wanted() {
            return Ok(false);
        }
        let written = ranges.first().expect("ranges have batches, and so has what takes their place");
        let (first, end) = (written.first, written.end);
        let kept = KeptRecords {
            records: written.records,
            bytes: written.bytes,
            max_timestamp_ms: written.max_timestamp_ms,
        };
        let merged = MergedRange { stream, first, end, read, kept: Some(kept) };
        let command = MergeRanges {
            node: shared.node,
            broker_epoch: shared.broker_epoch,
            object,
            size_bytes: object_bytes,
            now_ms: shared.clock.wall_ms(),
            ranges: vec![merged],
            index_bytes: object_written.index_bytes(&shared.metadata.image()),
        };
        manifest::unseal(&shared, stream, first..end).await?;
        shared.metadata.propose(command).await?;
        debug!(%stream, %object, first, end, records = kept.records, bytes = kept.bytes, "rewrote a range of a stream");
        let image = shared.metadata.image();
        Ok(image.range_at(stream, first).is_some_and(|range| range.object == object))
    }
}

impl ReadError {
    /// Whether an object was deleted, as its ranges were trimmed, or lie in another one by now.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Missing { .. })
    }
}
