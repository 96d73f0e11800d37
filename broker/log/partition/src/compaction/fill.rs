//! Closes the offset gaps between retained batches, because a stream must be contiguous. Pure.

use std::ops::Range;

use aquifer_record::{BatchHeader, empty_batch, extend_batch, patch_offset_and_epoch};
use aquifer_stream::Batch;

use crate::partition::{describe, kafka_offset};
use crate::replay::LOST_EPOCH;

/// Covers the offsets of removed batches, either by extending the preceding batch or with a filler that has
/// no records. A fetch skips both; see [`crate::gaps`].
#[derive(Clone, Debug)]
pub(super) struct GapFiller {
    /// The last retained batch, which may still be extended.
    last: Option<Batch>,
    /// The end of the last retained batch.
    end: u64,
    /// The end and the leader epoch of the last batch removed since then.
    gap: Option<(u64, i32)>,
}

impl GapFiller {
    /// Starts at offset `first`.
    pub(super) fn new(first: u64) -> Self {
        Self { last: None, end: first, gap: None }
    }

    /// Adds a retained batch, and emits the batches that are now final.
    pub(super) fn keep(&mut self, batch: Batch, out: &mut Vec<Batch>) {
        self.close(out);
        self.end = batch.end;
        out.extend(self.last.replace(batch));
    }

    /// Records the removal of a batch that ends at `end`.
    pub(super) fn leave_out(&mut self, end: u64, leader_epoch: i32) {
        self.gap = Some((end, leader_epoch));
    }

    /// Emits the remaining batches.
    pub(super) fn finish(mut self, out: &mut Vec<Batch>) {
        self.close(out);
        out.extend(self.last);
    }

    fn close(&mut self, out: &mut Vec<Batch>) {
        let Some((end, leader_epoch)) = self.gap.take() else { return };
        let longer = |last: &Batch| {
            let payload = extend_batch(&last.payload, kafka_offset(end) - 1, leader_epoch)?.freeze().into();
            Some(Batch { end, payload, ..last.clone() })
        };
        if let Some(last) = &mut self.last
            && let Some(longer) = longer(last)
        {
            *last = longer;
            return;
        }
        out.extend(self.last.take());
        while self.end < end {
            let offsets = i32::try_from(end - self.end).unwrap_or(i32::MAX);
            let mut payload = empty_batch(offsets);
            patch_offset_and_epoch(&mut payload, kafka_offset(self.end), leader_epoch);
            let (first, payload) = (self.end, payload.freeze());
            self.end += u64::from(offsets.unsigned_abs());
            out.extend(batch_of(first, payload));
        }
    }
}

/// Builds batches without records that cover these offsets. [`aquifer_stream::Streams`] substitutes them for
/// lost batches.
pub fn filler(offsets: Range<u64>) -> Vec<Batch> {
    // The lost batches' leader epoch is unknown. Use the first epoch, which never starts a new epoch during a
    // replay.
    filler_in_epoch(offsets, 0)
}

/// The same for lost batches that may include transaction markers. A replay aborts the transactions that are open at these batches.
pub fn lost_filler(offsets: Range<u64>) -> Vec<Batch> {
    filler_in_epoch(offsets, LOST_EPOCH)
}

fn filler_in_epoch(offsets: Range<u64>, leader_epoch: i32) -> Vec<Batch> {
    let (mut fill, mut batches) = (GapFiller::new(offsets.start), Vec::new());
    fill.leave_out(offsets.end, leader_epoch);
    fill.finish(&mut batches);
    batches
}

/// Converts a record batch to a stream batch.
pub(super) fn batch_of(first: u64, payload: bytes::Bytes) -> Option<Batch> {
    let header = BatchHeader::parse(&payload).ok()?;
    let description = describe(&payload)?;
    let end = first + u64::from(header.last_offset_delta.unsigned_abs()) + 1;
    let (records, max_timestamp_ms) = (description.records, description.max_timestamp_ms);
    Some(Batch { first, end, records, max_timestamp_ms, payload: payload.into() })
}
