//! The steps shared by the compaction of a large partition and of a group of small partitions.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_image::Tombstones;
use aquifer_record::{BatchError, BatchHeader, MAX_DECOMPRESSED_BYTES, OpenBatch};
use aquifer_runtime::Unfinished;
use aquifer_stream::{Batch, ReadError, RewriteError, Streams};

use super::CompactionConfig;
use super::dirty_range::DirtyRange;
use super::filter::{Aborts, Filter};
use super::gauges::Gauges;
use super::keys::Keys;
use super::throttle::Throttle;
use crate::config::Deadline;
use crate::partition::{Partition, kafka_offset, stream_offset};

/// How often ranges are read if merges keep replacing them.
pub(super) const TRIES: usize = 5;
/// The minimum memory for the keys of one partition. With less, compaction would need a pass for every few records.
const LEAST_KEYS_BYTES: u64 = 1 << 20;
/// The upper limit of [`Limits::group_bytes`].
const MAX_GROUP_BYTES: u64 = 32 << 20;

/// The limits of one compaction thread.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The memory for keys.
    pub(super) keys_bytes: u64,
    /// The rate of reads and writes of all threads together.
    pub(super) bytes_per_second: f64,
    /// The maximum total size of the partitions in a group.
    pub(super) group_bytes: u64,
    /// The maximum size of a partition that is compacted in a group.
    pub(super) small_bytes: u64,
    /// The bytes of a run that are kept in memory until it is known whether the run is rewritten. Larger runs are read again.
    pub(super) held_bytes: u64,
    /// Smaller runs are rewritten even if they lose only one record.
    pub(super) deferrable_bytes: u64,
}

impl Limits {
    /// The sizes are fractions of the size of an upload, which determines the sizes of ranges.
    pub(super) fn new(config: &CompactionConfig, upload_bytes: u64) -> Self {
        let group_bytes = upload_bytes.min(MAX_GROUP_BYTES);
        Self {
            keys_bytes: (config.keys_bytes / config.threads as u64).max(LEAST_KEYS_BYTES),
            bytes_per_second: config.bytes_per_second,
            group_bytes,
            small_bytes: group_bytes / 16,
            held_bytes: group_bytes / 2,
            deferrable_bytes: group_bytes / 8,
        }
    }
}

/// The resources and limits of a round.
#[derive(Debug)]
pub(super) struct CompactionContext<'a> {
    pub(super) streams: &'a Streams,
    pub(super) metadata: &'a MetadataClient,
    pub(super) throttle: &'a Throttle,
    pub(super) gauges: &'a Gauges,
    pub(super) limits: Limits,
}

impl CompactionContext<'_> {
    /// Counts bytes that were read, and waits until they are within the rate limit.
    pub(super) async fn count_read(&self, bytes: u64) {
        self.gauges.read(bytes);
        self.throttle.take(bytes, self.limits.bytes_per_second).await;
    }
}

/// Why a partition was not compacted. The newest record of each key is still there.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompactionError {
    #[error("could not read the partition's records: {0}")]
    Read(#[from] ReadError),
    #[error("could not read the batch at offset {offset}: {error}")]
    Batch { offset: u64, error: BatchError },
    #[error("could not read the partition's checkpoint: {0}")]
    Checkpoint(#[from] crate::error::ReadError),
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    #[error("the partition's objects were replaced {TRIES} times while compaction was reading them")]
    Replaced,
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
    #[error("this broker is no longer the leader of the partition")]
    Closed,
    #[error("the topic's configuration no longer allows this compaction")]
    Reconfigured,
    /// A step that all partitions of a group share has failed.
    #[error("{0}")]
    Group(Arc<CompactionError>),
}

/// The result of a partition's compaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct CompactionOutcome {
    /// The number of removed records.
    pub(super) left_out: u64,
    /// All records before this offset were examined, and none of them belongs to an aborted transaction.
    pub(super) end: u64,
    /// `None` if no record could be examined.
    pub(super) tombstones: Option<Tombstones>,
}

/// The compaction of one partition.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) partition: Arc<Partition>,
    pub(super) dirty: DirtyRange,
    /// Records from this offset on remain unchanged.
    pub(super) to: u64,
    stored_aborts: Aborts,
}

impl Job {
    pub(super) async fn prepare(
        partition: Arc<Partition>,
        dirty: DirtyRange,
    ) -> Result<Self, CompactionError> {
        let (cut, stored_aborts) = stored_checkpoint(&partition, dirty.to).await?;
        // Batches after the checkpoint are replayed when the partition opens, so they must remain unchanged.
        let to = dirty.to.min(cut);
        Ok(Self { partition, dirty, to, stored_aborts })
    }

    /// Whether the checkpoint allows progress beyond an offset. The dirty range is empty if only tombstones have to be removed.
    pub(super) fn passes(&self, offset: u64) -> bool {
        self.to > offset || self.to == self.dirty.to
    }

    /// An empty table for the keys from offset `from` on.
    pub(super) fn keys(&self, from: u64, keys_bytes: u64) -> Keys {
        Keys::new(from, self.dirty.records, keys_bytes)
    }

    /// The filter for a pass that has read the keys up to `end`.
    pub(super) fn filter(&self, keys: Keys, end: u64) -> Filter {
        let (now_ms, rules) = (self.partition.now_ms(), self.partition.config().compaction);
        Filter {
            keys: Arc::new(keys),
            end,
            stable: stream_offset(self.partition.last_stable_offset()),
            expires_last: rules.deadline == Some(Deadline::Configured),
            tombstones: Tombstones { end, ..Tombstones::default() },
            now_ms: self.partition.shared.clock.expiry_ms(),
            horizon_ms: now_ms.saturating_add(rules.delete_retention_ms),
            aborts: Aborts::default(),
            stored_aborts: self.stored_aborts.clone(),
            undecided: HashSet::new(),
        }
    }

    /// Fails if the partition has moved, or if its configuration now protects records that this compaction would remove.
    pub(super) fn check_allowed(&self) -> Result<(), CompactionError> {
        if self.partition.is_closed() {
            return Err(CompactionError::Closed);
        }
        let config = self.partition.config();
        let is_allowed = config.compact && config.compaction.min_lag_ms <= self.dirty.min_lag_ms;
        if is_allowed { Ok(()) } else { Err(CompactionError::Reconfigured) }
    }
}

/// The offset of the newest stored checkpoint, and its aborted transactions. Before that offset, later checkpoints list no others.
async fn stored_checkpoint(partition: &Partition, wanted: u64) -> Result<(u64, Aborts), CompactionError> {
    let (cut, aborted) = partition.stored_aborted(wanted).await?;
    Ok((cut, Aborts::new(aborted)))
}

/// The aborted transactions that overlap these offsets.
pub(super) async fn aborts(partition: &Partition, offsets: Range<u64>) -> Result<Aborts, CompactionError> {
    Ok(Aborts::new(partition.aborted(kafka_offset(offsets.start), kafka_offset(offsets.end)).await?))
}

/// Adds the keys of the records within `offsets` to the table. Returns the offset of the first record that does not fit.
pub(super) fn note(
    keys: &mut Keys,
    batches: &[Batch],
    aborts: &Aborts,
    offsets: Range<u64>,
) -> Result<Option<u64>, CompactionError> {
    for batch in batches.iter().filter(|batch| batch.end > offsets.start && batch.first < offsets.end) {
        let unreadable = |error| CompactionError::Batch { offset: batch.first, error };
        let header = BatchHeader::parse(&batch.payload).map_err(unreadable)?;
        let first = batch.first.max(offsets.start);
        if !keys.reaches(first) {
            return Ok(Some(first));
        }
        // The filter has to see every batch of a transaction to decide about its marker.
        if header.is_control() || header.is_transactional() {
            keys.mark_affected(first);
        }
        if header.is_control() || aborts.have(&header) {
            continue;
        }
        let mut full_at = None;
        let open = OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES).map_err(unreadable)?;
        let noted = open.each(|record| {
            let offset = record.offset.unsigned_abs();
            let fits = match record.key {
                _ if !offsets.contains(&offset) => true,
                _ if !keys.reaches(offset) => false,
                Some(key) => keys.note(key, offset, record.is_tombstone),
                None => {
                    keys.mark_affected(offset);
                    true
                }
            };
            full_at = (!fits).then_some(offset);
            fits
        });
        noted.map_err(unreadable)?;
        if full_at.is_some() {
            return Ok(full_at);
        }
    }
    Ok(None)
}

pub(super) fn bytes(batches: &[Batch]) -> u64 {
    batches.iter().map(|batch| batch.payload.len() as u64).sum()
}
