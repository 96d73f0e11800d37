//! Which records of a batch stay. Pure.

use std::collections::HashSet;
use std::sync::Arc;

use aquifer_record::{
    BatchError, BatchHeader, EndMarker, KeyedRecord, MAX_DECOMPRESSED_BYTES, OpenBatch, Retained,
};
use aquifer_stream::Batch;

use super::fill::{GapFiller, batch_of};
use super::keys::Keys;
use crate::aborted::AbortedTransaction;
use crate::partition::kafka_offset;

/// Which producers' transactions were aborted where.
#[derive(Clone, Debug, Default)]
pub(super) struct Aborts(Arc<[AbortedTransaction]>);

impl Aborts {
    /// Transactions that have a part in what is read.
    pub(super) fn new(mut transactions: Vec<AbortedTransaction>) -> Self {
        transactions.sort_by_key(|transaction| (transaction.producer_id, transaction.last_offset));
        Self(transactions.into())
    }

    /// Whether a batch belongs to one, or ends it.
    pub(super) fn have(&self, header: &BatchHeader) -> bool {
        let offset = header.base_offset;
        let before =
            |of: &AbortedTransaction| (of.producer_id, of.last_offset) < (header.producer_id, offset);
        let next = self.0.get(self.0.partition_point(before));
        header.is_transactional()
            && next.is_some_and(|of| of.producer_id == header.producer_id && of.first_offset <= offset)
    }
}

/// What decides in one pass over a partition.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    /// The newest offsets of keys before `end`.
    pub(super) keys: Arc<Keys>,
    /// Records from here on stay as they are.
    pub(super) end: u64,
    /// The last stable offset. The record before it stays, as it does in Kafka's active segment: clients that advance only by records
    /// could not reach the end of the log without it.
    pub(super) stable: u64,
    pub(super) now_ms: i64,
    /// When tombstones may go that are seen for the first time.
    pub(super) horizon_ms: i64,
    pub(super) aborts: Aborts,
    /// The aborted transactions in the stored checkpoint. The next leader reports them to consumers, even if this one has forgotten them.
    pub(super) stored_aborts: Aborts,
    /// Producers with records of a transaction whose marker was not passed yet.
    pub(super) undecided: HashSet<i64>,
}

/// The batches of some ranges after the pass.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) batches: Vec<Batch>,
    /// Records that were left out.
    pub(super) left_out: u64,
    /// Whether anything is different.
    pub(super) is_changed: bool,
}

impl Filter {
    /// Passes batches, which come in order.
    pub(super) fn pass(
        &mut self,
        batches: Vec<Batch>,
        fill: &mut GapFiller,
    ) -> Result<Output, (u64, BatchError)> {
        let mut output = Output { batches: Vec::new(), left_out: 0, is_changed: false };
        for batch in batches {
            let unreadable = |error| (batch.first, error);
            let header = BatchHeader::parse(&batch.payload).map_err(unreadable)?;
            match self.retained(&batch, &header).map_err(unreadable)? {
                Retained::Whole => fill.keep(batch, &mut output.batches),
                Retained::Part(part) => {
                    let malformed = BatchError::Malformed {
                        index: 0,
                        what: "the size of the compacted batch does not match its header",
                    };
                    let part = batch_of(batch.first, part).ok_or((batch.first, malformed))?;
                    output.left_out += u64::from(batch.records.saturating_sub(part.records));
                    output.is_changed = true;
                    fill.keep(part, &mut output.batches);
                }
                Retained::Nothing => {
                    output.left_out += u64::from(batch.records);
                    output.is_changed |= batch.records > 0;
                    fill.leave_out(batch.end, header.partition_leader_epoch);
                }
            }
        }
        Ok(output)
    }

    fn retained(&mut self, batch: &Batch, header: &BatchHeader) -> Result<Retained, BatchError> {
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
        let end = kafka_offset(self.end).min(kafka_offset(self.stable) - 1);
        let retained = open.retain(self.horizon_ms, false, |KeyedRecord { offset, key, is_tombstone }| {
            if offset >= end {
                return true;
            }
            // Records without a key are from before the topic was compacted.
            let is_newest = key.is_some_and(|key| !self.keys.has_newer(key, offset.unsigned_abs()));
            is_newest && !(is_tombstone && has_expired)
        })?;
        if header.is_transactional() && retained != Retained::Nothing {
            self.undecided.insert(header.producer_id);
        }
        Ok(retained)
    }

    /// A marker stays as long as there are records of its transaction, and then as long as a tombstone.
    ///
    /// That of an aborted one also stays while this leader or the next one may report the transaction: consumers skip the producer's
    /// records up to the marker.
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
