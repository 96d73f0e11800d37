//! How a fetch presents the gaps in a log. Pure.
//!
//! A stream has no gaps: the offsets of removed records are covered by the batch before them, or by a *filler*, a batch without records.
//! Kafka's log has real gaps, and many clients advance only by the records that they receive. So a response has no fillers, and begins with
//! a batch that has a record at or after the fetch offset. Only a gap at the end of the log needs a batch that stands for it.

use aquifer_record::{
    BatchHeader, MAX_DECOMPRESSED_BYTES, OpenBatch, empty_batch, extend_batch, patch_offset_and_epoch,
};
use aquifer_stream::Batch;

use crate::aborted::AbortedTransaction;
use crate::partition::kafka_offset;

/// Removes the batches that have no record at or after `offset`.
pub(crate) fn remove_fillers(batches: &mut Vec<Batch>, offset: u64) {
    batches.retain(|batch| has_record_from(batch, offset));
}

fn has_record_from(batch: &Batch, offset: u64) -> bool {
    if batch.records == 0 {
        return false;
    }
    // Each record has an offset of its own, so the count often decides without decompression.
    if batch.first + u64::from(batch.records) > offset {
        return true;
    }
    let mut found = false;
    let searched = OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES).and_then(|open| {
        open.each(|record| {
            found = record.offset >= kafka_offset(offset);
            !found
        })
    });
    // An unreadable batch is never skipped silently: the client reports it.
    found || searched.is_err()
}

/// The batch that takes a consumer from `offset` to `end`, the end of the log, when there are no records between the two.
///
/// If possible that is the `previous` batch with a later last offset, like one that lost its last records to Kafka's cleaner. Clients discard
/// its records, which are before their position. Otherwise it is one empty batch, which Kafka also sends but some clients cannot pass.
pub(crate) fn final_gap(previous: Option<&Batch>, offset: u64, end: u64, leader_epoch: i32) -> Batch {
    let extended = previous.and_then(|previous| {
        let own_epoch = BatchHeader::parse(&previous.payload).ok()?.partition_leader_epoch;
        Some((previous.first, extend_batch(&previous.payload, kafka_offset(end) - 1, own_epoch)?))
    });
    let (first, mut payload) = extended.unwrap_or_else(|| {
        let offsets = i32::try_from(end - offset).unwrap_or(i32::MAX);
        (end - u64::from(offsets.unsigned_abs()), empty_batch(offsets))
    });
    // A consumer validates its position against the epoch of the last batch that it fetched.
    patch_offset_and_epoch(&mut payload, kafka_offset(first), leader_epoch);
    Batch { first, end, records: 0, max_timestamp_ms: -1, payload: payload.freeze().into() }
}

/// Adjusts a response to aborted transactions whose marker is in a gap.
///
/// A consumer skips a producer's records from the start of a listed transaction to its marker. Without the marker it would also skip the
/// producer's committed records. So such a transaction is not listed. If the response has some of its records, it ends before the gap instead.
pub(crate) fn reconcile_aborted(batches: &mut Vec<Batch>, aborted: &mut Vec<AbortedTransaction>) {
    let must_end_at = |transaction: &&AbortedTransaction| {
        lacks_marker(batches, transaction) && has_records(batches, transaction)
    };
    if let Some(first) = aborted.iter().find(must_end_at) {
        batches.truncate(position(batches, first.last_offset));
    }
    let end = batches.last().map_or(0, |last| kafka_offset(last.end));
    aborted.retain(|transaction| transaction.first_offset < end && !lacks_marker(batches, transaction));
}

/// Whether the batches pass the offset of the transaction's marker, but the marker is not among them.
fn lacks_marker(batches: &[Batch], transaction: &AbortedTransaction) -> bool {
    let offset = transaction.last_offset;
    match batches.get(position(batches, offset)) {
        Some(batch) => kafka_offset(batch.first) != offset,
        None => batches.last().is_some_and(|last| kafka_offset(last.end) > offset),
    }
}

fn has_records(batches: &[Batch], transaction: &AbortedTransaction) -> bool {
    let span = position(batches, transaction.first_offset)..position(batches, transaction.last_offset);
    let mut headers = batches[span].iter().filter_map(|batch| BatchHeader::parse(&batch.payload).ok());
    headers.any(|header| header.is_transactional() && header.producer_id == transaction.producer_id)
}

/// The number of batches that begin before `offset`.
fn position(batches: &[Batch], offset: i64) -> usize {
    batches.partition_point(|batch| kafka_offset(batch.first) < offset)
}
