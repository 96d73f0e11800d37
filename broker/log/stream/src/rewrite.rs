//! Rewriting of committed ranges, for log compaction.
//!
//! ```text
//!   Stream::scan ──> Scan::next ──> the partition filters the records ──> Rewrite::add ──> Rewrite::commit
//! ```
//!
//! A rewrite is a merge whose records the layer above chooses. One new object replaces a run of adjacent ranges in each of one or more
//! streams. If a range of a run has moved to another object since it was read, that stream remains unchanged.

use std::fmt;

use aquifer_client::ProposeError;
use aquifer_format::{StreamKind, WrittenRange};
use aquifer_image::{KeptRecords, MarkCompacted, MergeRanges, MergedRange, objects_read};
use aquifer_objects::StoreError;
use aquifer_spool::ObjectKind;
use aquifer_tier::fence::{self, WriteGuard};
use aquifer_tier::manifest::{self, UnsealError};
use aquifer_tier::put::{NewObject, STREAMS_PER_OBJECT, Target, prepare_object};
use aquifer_tier::{Tier, Writing, object_key};
use aquifer_types::{ObjectId, StreamId};
use futures::StreamExt;
use futures::future::BoxFuture;
use tracing::debug;

use crate::cold::scan::Scan;
use crate::{Batch, Stream, Streams};

/// Larger objects are uploaded in parts, so that none is in memory as a whole.
const SINGLE_PUT_BYTES: u64 = 16 << 20;
/// The number of streams whose ranges are unsealed concurrently.
const UNSEALS_IN_FLIGHT: usize = 32;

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

/// An object that will replace adjacent ranges of one or more streams.
pub struct Rewrite {
    tier: Tier,
    object: ObjectId,
    /// For each range of the new object, its stream and the [`objects_read`].
    sources: Vec<(StreamId, u64)>,
    new: NewObject,
    guard: WriteGuard,
    writing: Writing,
}

impl fmt::Debug for Rewrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rewrite")
            .field("object", &self.object)
            .field("ranges", &self.sources.len())
            .finish_non_exhaustive()
    }
}

impl Streams {
    /// The amount of records that starts an upload.
    pub fn upload_bytes(&self) -> u64 {
        self.0.context.config.upload_bytes
    }

    /// Begins an object of about `bytes` bytes for the runs of several streams. See [`Rewrite::begin_range`].
    ///
    /// # Errors
    /// The call can be repeated.
    pub fn rewrite(&self, bytes: u64) -> BoxFuture<'_, Result<Rewrite, RewriteError>> {
        Box::pin(Rewrite::begin(&self.0.tier, bytes))
    }

    /// Does [`Stream::mark_compacted`] for several streams, with one command.
    ///
    /// # Errors
    /// The call can be repeated.
    pub fn mark_compacted<'a>(
        &'a self,
        marks: &'a [(Stream, u64)],
    ) -> BoxFuture<'a, Result<(), RewriteError>> {
        Box::pin(mark_compacted(&self.0.tier, marks))
    }
}

impl Stream {
    /// Records in the metadata that the stream is compacted up to an offset, and [evicts](Self::evict_cached) the batches before it.
    ///
    /// # Errors
    /// The call can be repeated.
    pub fn mark_compacted(&self, to: u64) -> BoxFuture<'_, Result<(), RewriteError>> {
        Box::pin(async move { mark_compacted(&self.0.shared.tier, &[(self.clone(), to)]).await })
    }

    /// Removes the uploaded batches before an offset from the log cache, so that readers get the rewritten batches.
    pub fn evict_cached(&self, to: u64) {
        self.0.forget(to);
        self.0.shared.moved_tails.forget(self.id(), to);
    }
}

async fn mark_compacted(tier: &Tier, marks: &[(Stream, u64)]) -> Result<(), RewriteError> {
    if marks.is_empty() {
        return Ok(());
    }
    let streams = marks.iter().map(|(stream, to)| (stream.id(), *to)).collect();
    tier.context
        .metadata
        .propose(MarkCompacted { node: tier.context.node, broker_epoch: tier.context.broker_epoch, streams })
        .await?;
    for (stream, to) in marks {
        stream.evict_cached(*to);
    }
    // The compacted ranges may now be merged with older ones, and sealed.
    tier.merging.note(marks.iter().map(|(stream, _)| stream.id()));
    Ok(())
}

impl Scan {
    /// Begins an object that replaces the ranges of this scan.
    ///
    /// # Errors
    /// The call can be repeated.
    pub fn rewrite(&self) -> BoxFuture<'_, Result<Rewrite, RewriteError>> {
        Box::pin(async move {
            let mut rewrite = Rewrite::begin(&self.tier, self.bytes()).await?;
            rewrite.begin_range(self);
            Ok(rewrite)
        })
    }
}

impl Rewrite {
    /// The maximum number of ranges in one object.
    pub const MAX_RANGES: usize = STREAMS_PER_OBJECT;

    async fn begin(tier: &Tier, bytes: u64) -> Result<Self, RewriteError> {
        fence::ensure_ours(&tier.access).await.map_err(RewriteError::Marker)?;
        let object = prepare_object(&tier.context).await?;
        let (guard, writing) = (WriteGuard::new(tier.access.store()), Writing::new(&tier.context, object));
        let new = Target::new(&tier.access, object)
            .begin(bytes, SINGLE_PUT_BYTES, [].into(), ObjectKind::Upload)
            .await?;
        Ok(Self { tier: tier.clone(), object, sources: Vec::new(), new, guard, writing })
    }

    /// Begins the range that replaces the ranges of a scan. The ids of the streams must ascend.
    pub fn begin_range(&mut self, scan: &Scan) {
        let read = objects_read(scan.ranges.iter().map(|(range, _)| range.object));
        let stream = scan.ranges[0].0.stream;
        // A merged range can continue after the checkpoint.
        self.new.begin_copy(&self.tier.context.metadata.image(), stream);
        self.sources.push((stream, read));
    }

    /// Adds the next batch of the current range. The batches must cover all offsets of the scan without gaps.
    ///
    /// # Errors
    /// Nothing was changed, and this object is abandoned.
    pub async fn add(&mut self, batch: Batch) -> Result<(), RewriteError> {
        let (stream, _) = *self.sources.last().expect("a range is begun before its batches are added");
        Ok(self.new.add(StreamKind::Data, stream.get(), batch).await?)
    }

    /// Replaces the ranges that were read. Returns false if something else has replaced some of them in the meantime.
    ///
    /// # Errors
    /// Nothing was changed, unless the quorum's response was lost.
    pub async fn commit(self) -> Result<bool, RewriteError> {
        self.commit_if(|| true).await
    }

    /// As [`commit`](Self::commit), but checks `is_wanted` after the upload, which may take long. Returns false if it is no longer wanted.
    ///
    /// # Errors
    /// As for [`commit`](Self::commit).
    pub async fn commit_if(self, is_wanted: impl Fn() -> bool) -> Result<bool, RewriteError> {
        Ok(!self.commit_each(|_| is_wanted()).await?.contains(&false))
    }

    /// As [`commit_if`](Self::commit_if) for each range, with one command. Ranges are numbered in the order in which they were begun.
    ///
    /// # Errors
    /// As for [`commit`](Self::commit).
    pub async fn commit_each(self, is_wanted: impl Fn(usize) -> bool) -> Result<Vec<bool>, RewriteError> {
        let Self { tier, object, sources, new, guard, writing: _writing } = self;
        let written = new.finish().await?;
        assert_eq!(written.ranges.len(), sources.len(), "each range that was begun has batches");
        guard.confirm(&tier.access, &object_key(object)).await.map_err(RewriteError::Marker)?;
        let mut unseals = Vec::new();
        for range in &written.ranges {
            unseals.push(Box::pin(manifest::unseal(
                &tier.cold,
                &tier.merging,
                StreamId(range.stream),
                range.first..range.end,
            )));
        }
        let unsealed: Vec<_> = futures::stream::iter(unseals).buffered(UNSEALS_IN_FLIGHT).collect().await;
        unsealed.into_iter().collect::<Result<(), _>>()?;
        let mut ranges = Vec::new();
        for (number, (range, &(stream, read))) in written.ranges.iter().zip(&sources).enumerate() {
            if is_wanted(number) {
                let kept = KeptRecords {
                    records: range.records,
                    bytes: range.bytes,
                    max_timestamp_ms: range.max_timestamp_ms,
                };
                ranges.push(MergedRange {
                    stream,
                    first: range.first,
                    end: range.end,
                    read,
                    kept: Some(kept),
                });
            }
        }
        if ranges.is_empty() {
            return Ok(vec![false; sources.len()]);
        }
        let command = MergeRanges {
            node: tier.context.node,
            broker_epoch: tier.context.broker_epoch,
            object,
            size_bytes: written.object_bytes,
            now_ms: tier.context.clock.wall_ms(),
            ranges,
            index_bytes: written.index_bytes(&tier.context.metadata.image()),
        };
        tier.context.metadata.propose(command).await?;
        debug!(%object, streams = sources.len(), bytes = written.object_bytes, "rewrote ranges into one object");
        let image = tier.context.metadata.image();
        let is_replaced = |range: &WrittenRange| {
            image.range_at(StreamId(range.stream), range.first).is_some_and(|range| range.object == object)
        };
        Ok(written.ranges.iter().map(is_replaced).collect())
    }
}
