//! Decides which records of a batch compaction retains. Pure.

use std::collections::HashSet;
use std::sync::Arc;

use aquifer_image::Tombstones;
use aquifer_record::{
    BatchError, BatchHeader, EndMarker, KeyedRecord, MAX_DECOMPRESSED_BYTES, OpenBatch, Retained,
};
use aquifer_stream::Batch;

use super::fill::{GapFiller, batch_of};
use super::job::CompactionError;
use super::keys::Keys;
use crate::aborted::AbortedTransaction;
use crate::partition::kafka_offset;

/// The offset ranges of aborted transactions, by producer.
#[derive(Clone, Debug, Default)]
pub(super) struct Aborts(Arc<[AbortedTransaction]>);

impl Aborts {
    /// Indexes the transactions that overlap the offsets being read.
    pub(super) fn new(mut transactions: Vec<AbortedTransaction>) -> Self {
        transactions.sort_by_key(|transaction| (transaction.producer_id, transaction.last_offset));
        Self(transactions.into())
    }

    /// Whether a batch belongs to an aborted transaction, or is its marker.
    pub(super) fn have(&self, header: &BatchHeader) -> bool {
        let offset = header.base_offset;
        let before =
            |of: &AbortedTransaction| (of.producer_id, of.last_offset) < (header.producer_id, offset);
        let next = self.0.get(self.0.partition_point(before));
        header.is_transactional()
            && next.is_some_and(|of| of.producer_id == header.producer_id && of.first_offset <= offset)
    }
}

/// The rules and the state of one pass over a partition.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    /// The newest offsets of keys before `end`.
    pub(super) keys: Arc<Keys>,
    /// Records at or after this offset remain unchanged.
    pub(super) end: u64,
    /// The last stable offset. The record before it stays, as it does in Kafka's active segment: clients that advance only by records
    /// could not reach the end of the log without it.
    pub(super) stable: u64,
    /// Whether that record is removed nevertheless if it is an expired tombstone.
    pub(super) expires_last: bool,
    /// The tombstones that the pass has left so far.
    pub(super) tombstones: Tombstones,
    pub(super) now_ms: i64,
    /// The delete horizon for tombstones that this pass sees for the first time.
    pub(super) horizon_ms: i64,
    pub(super) aborts: Aborts,
    /// The aborted transactions in the stored checkpoint. The next leader reports them to consumers, even if this one has forgotten them.
    pub(super) stored_aborts: Aborts,
    /// Producers with records of a transaction whose marker was not passed yet.
    pub(super) undecided: HashSet<i64>,
}

/// How the filtered batches of a run differ from the stored ones.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Changes {
    pub(super) is_changed: bool,
    /// The number of removed records.
    pub(super) records: u64,
    /// The number of bytes that the batches have lost.
    bytes: u64,
    /// Whether a change must not be deferred. Only the removal of a value that newer values replace can be deferred.
    is_required: bool,
    /// The lowest offset of a record that replaces a removed record.
    pub(super) first_successor: Option<u64>,
}

impl Changes {
    /// Whether the run has to be rewritten, if it may keep fewer than `tolerated_bytes` of replaced values.
    pub(super) fn justify_rewrite(&self, tolerated_bytes: u64) -> bool {
        self.is_changed && (self.is_required || self.bytes >= tolerated_bytes)
    }
}

/// Filters the batches of a run: adjacent ranges that become one range.
#[derive(Debug)]
pub(super) struct RunFilter {
    filter: Filter,
    fill: GapFiller,
    pub(super) changes: Changes,
}

impl RunFilter {
    /// For a run that begins at offset `first`.
    pub(super) fn new(filter: Filter, first: u64) -> Self {
        Self { filter, fill: GapFiller::new(first), changes: Changes::default() }
    }

    /// Filters the next batches, and returns the remaining batches that are complete.
    pub(super) fn pass(&mut self, batches: Vec<Batch>) -> Result<Vec<Batch>, CompactionError> {
        let Self { filter, fill, changes } = self;
        let mut kept = Vec::new();
        for batch in batches {
            let offset = batch.first;
            let unreadable = |error| CompactionError::Batch { offset, error };
            let header = BatchHeader::parse(&batch.payload).map_err(unreadable)?;
            match filter.retained(&batch, &header, changes).map_err(unreadable)? {
                Retained::Whole => fill.keep(batch, &mut kept),
                Retained::Part(part) => {
                    let malformed = BatchError::Malformed {
                        index: 0,
                        what: "the size of the compacted batch does not match its header",
                    };
                    let part = batch_of(batch.first, part).ok_or_else(|| unreadable(malformed))?;
                    changes.records += u64::from(batch.records.saturating_sub(part.records));
                    changes.bytes += batch.payload.len().saturating_sub(part.payload.len()) as u64;
                    changes.is_changed = true;
                    changes.is_required |= header.is_control();
                    fill.keep(part, &mut kept);
                }
                Retained::Nothing => {
                    if batch.records > 0 {
                        changes.records += u64::from(batch.records);
                        changes.bytes += batch.payload.len() as u64;
                        changes.is_changed = true;
                        // The decision about the transaction's marker assumes that this batch is removed.
                        changes.is_required |= header.is_transactional() || header.is_control();
                    }
                    fill.leave_out(batch.end, header.partition_leader_epoch);
                }
            }
        }
        Ok(kept)
    }

    /// Appends the last batches of the run to `kept`, and returns the filter for the next run.
    pub(super) fn finish(self, kept: &mut Vec<Batch>) -> Filter {
        self.fill.finish(kept);
        self.filter
    }
}

impl Filter {
    fn retained(
        &mut self,
        batch: &Batch,
        header: &BatchHeader,
        changes: &mut Changes,
    ) -> Result<Retained, BatchError> {
        if header.records_count == 0 {
            return Ok(Retained::Nothing);
        }
        if header.is_control() {
            return self.retained_marker(batch, header);
        }
        if batch.first >= self.end {
            return Ok(Retained::Whole);
        }
        if self.aborts.have(header) {
            return Ok(if batch.end == self.stable { Retained::Whole } else { Retained::Nothing });
        }
        let open = OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES)?;
        let has_expired = self.has_expired(header);
        let horizon_ms = header.delete_horizon_ms().unwrap_or(self.horizon_ms);
        let (end, last) = (kafka_offset(self.end), kafka_offset(self.stable) - 1);
        let retained = open.retain(self.horizon_ms, false, |KeyedRecord { offset, key, is_tombstone }| {
            changes.is_required |= is_tombstone && header.delete_horizon_ms().is_none();
            if offset >= end {
                return true;
            }
            if offset >= last && !(is_tombstone && self.expires_last) {
                self.tombstones.keeps_last |= is_tombstone;
                return true;
            }
            // Records without a key are from before the topic was compacted.
            let Some(key) = key.filter(|_| !(is_tombstone && has_expired)) else {
                changes.is_required = true;
                return false;
            };
            let Some(newest) = self.keys.newer(key, offset.unsigned_abs()) else {
                if is_tombstone {
                    self.tombstones.expiry_ms =
                        Some(horizon_ms.min(self.tombstones.expiry_ms.unwrap_or(i64::MAX)));
                }
                return true;
            };
            // A tombstone may be removed only after all older records of its key.
            changes.is_required |= is_tombstone || newest.has_tombstone;
            changes.first_successor = Some(newest.offset.min(changes.first_successor.unwrap_or(u64::MAX)));
            false
        })?;
        if header.is_transactional() && retained != Retained::Nothing {
            self.undecided.insert(header.producer_id);
        }
        Ok(retained)
    }

    /// A marker is retained while its transaction has records, and then for as long as a tombstone.
    ///
    /// An abort marker is also retained while this leader or the next may report the transaction, because
    /// consumers skip the producer's records until they see the marker.
    fn retained_marker(&mut self, batch: &Batch, header: &BatchHeader) -> Result<Retained, BatchError> {
        let had_records = self.undecided.remove(&header.producer_id);
        let is_end = EndMarker::parse(header, &batch.payload)?.is_some();
        let is_reported = self.aborts.have(header) || self.stored_aborts.have(header);
        if batch.first >= self.end || had_records || !is_end || is_reported {
            return Ok(Retained::Whole);
        }
        if self.has_expired(header) && batch.end != self.stable {
            return Ok(Retained::Nothing);
        }
        OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES)?.retain(self.horizon_ms, true, |_| true)
    }

    fn has_expired(&self, header: &BatchHeader) -> bool {
        header.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.now_ms)
    }
}
