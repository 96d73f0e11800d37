//! Removes the records below the start of the log from the range that contains it. Pure.

use aquifer_record::{BatchError, BatchHeader, MAX_DECOMPRESSED_BYTES, OpenBatch, Retained};
use aquifer_stream::Batch;

use super::fill::{GapFiller, batch_of};
use crate::partition::kafka_offset;

/// Filters the batches of one range. Like compaction, it keeps all offsets, sequence numbers and timestamps.
#[derive(Debug)]
pub struct StartCut {
    start: u64,
    fill: GapFiller,
}

impl StartCut {
    /// For a range that begins at offset `first`, in a log that starts at offset `start`.
    pub fn new(first: u64, start: u64) -> Self {
        Self { start, fill: GapFiller::new(first) }
    }

    /// Filters the next batches, and returns the remaining batches that are complete.
    ///
    /// # Errors
    /// The batch that contains the start cannot be read.
    pub fn pass(&mut self, batches: Vec<Batch>) -> Result<Vec<Batch>, BatchError> {
        let mut kept = Vec::new();
        for batch in batches {
            let header = BatchHeader::parse(&batch.payload)?;
            let retained = if batch.first >= self.start {
                Retained::Whole
            } else if batch.end <= self.start || header.records_count == 0 {
                Retained::Nothing
            } else {
                OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES)?
                    .retain_from(kafka_offset(self.start))?
            };
            match retained {
                Retained::Whole => self.fill.keep(batch, &mut kept),
                Retained::Part(part) => {
                    let what = "the size of the shortened batch does not match its header";
                    let part = batch_of(batch.first, part).ok_or(BatchError::Malformed { index: 0, what })?;
                    self.fill.keep(part, &mut kept);
                }
                Retained::Nothing => self.fill.leave_out(batch.end, header.partition_leader_epoch),
            }
        }
        Ok(kept)
    }

    /// The last batches of the range.
    pub fn finish(self) -> Vec<Batch> {
        let mut kept = Vec::new();
        self.fill.finish(&mut kept);
        kept
    }
}
