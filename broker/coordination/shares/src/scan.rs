//! Finds the records of a read that a share group delivers. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use aquifer_partition::ReadResult;
use aquifer_record::{BatchError, BatchHeader, MAX_DECOMPRESSED_BYTES, OpenBatch};
use bytes::Bytes;

use crate::window::{LogSlice, RecordRun};

/// Describes the batches that were read at `offset`. Once `wanted` records are found, no further batch is decompressed.
///
/// # Errors
/// The first batch is unreadable. A later unreadable batch ends the slice.
pub(crate) fn scan(offset: i64, read: &ReadResult, wanted: i64) -> Result<LogSlice, BatchError> {
    let aborted = read.aborted.iter().flatten();
    let aborted: BTreeMap<_, _> =
        aborted.map(|it| ((it.producer_id, it.first_offset), it.last_offset)).collect();
    let is_aborted = |header: &BatchHeader| {
        let begun = (header.producer_id, i64::MIN)..=(header.producer_id, header.base_offset);
        header.is_transactional()
            && aborted.range(begun).next_back().is_some_and(|(_, marker)| *marker >= header.base_offset)
    };
    let mut slice = LogSlice { offsets: offset..offset, runs: Vec::with_capacity(read.records.len()) };
    let mut found = 0;
    for (batch, bytes) in read.records.iter().enumerate() {
        let header = BatchHeader::parse(bytes)?;
        let mut add = |offsets: Range<i64>| {
            let offsets = offsets.start.max(offset)..offsets.end;
            if !offsets.is_empty() {
                slice.runs.push(RecordRun { offsets: offsets.clone(), batch });
            }
            (offsets.end - offsets.start).max(0)
        };
        if header.is_control() || header.records_count == 0 || is_aborted(&header) {
            // The batch has nothing to deliver.
        } else if header.records_count - 1 == header.last_offset_delta {
            found += add(header.base_offset..header.end_offset());
        } else if found >= wanted {
            break;
        } else {
            match compacted_runs(bytes) {
                Ok(runs) => found += runs.into_iter().map(add).sum::<i64>(),
                Err(error) if batch == 0 => return Err(error),
                Err(_) => break,
            }
        }
        slice.offsets.end = header.end_offset().max(offset);
    }
    Ok(slice)
}

/// The offsets that still have records. A compacted batch can span billions of offsets, and clients allocate memory for each
/// offset that they acquire.
fn compacted_runs(batch: &Bytes) -> Result<Vec<Range<i64>>, BatchError> {
    let mut runs: Vec<Range<i64>> = Vec::new();
    OpenBatch::new(batch, MAX_DECOMPRESSED_BYTES)?.each(|record| {
        match runs.last_mut() {
            Some(last) if record.offset <= last.end => last.end = last.end.max(record.offset + 1),
            _ => runs.push(record.offset..record.offset + 1),
        }
        true
    })?;
    Ok(runs)
}

#[cfg(test)]
mod tests {
    use aquifer_partition::AbortedTransaction;
    use aquifer_record::{
        BatchBuilder, Compression, EndMarker, NewRecord, extend_batch, patch_offset_and_epoch,
    };
    use bytes::BytesMut;

    use super::*;

    fn at(offset: i64, mut batch: BytesMut) -> Bytes {
        patch_offset_and_epoch(&mut batch, offset, 0);
        batch.freeze()
    }

    fn batch(mut builder: BatchBuilder, records: usize) -> BytesMut {
        (0..records).for_each(|_| builder.push(NewRecord::default()));
        builder.build()
    }

    fn runs(slice: &LogSlice) -> Vec<(i64, i64)> {
        slice.runs.iter().map(|run| (run.offsets.start, run.offsets.end)).collect()
    }

    #[test]
    fn a_batch_that_covers_a_gap_is_delivered_only_up_to_its_last_record() {
        let short = at(10, batch(BatchBuilder::new(Compression::Gzip), 3));
        let stretched = extend_batch(&short, 2_000_000_000, 0).expect("it is a plain batch").freeze();
        let read = ReadResult { records: vec![stretched], ..ReadResult::default() };
        let slice = scan(11, &read, 500).expect("it is readable");
        assert_eq!((runs(&slice), slice.offsets), (vec![(11, 13)], 11..2_000_000_001));
        assert_eq!(runs(&scan(13, &read, 500).expect("it is readable")), []);
    }

    #[test]
    fn markers_and_aborted_records_are_not_delivered() {
        let transactional =
            |id| batch(BatchBuilder::new(Compression::None).producer(id, 0, 0).transactional(), 2);
        let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, commit: false };
        let records = vec![
            at(0, transactional(7)),
            at(2, transactional(8)),
            at(4, marker.batch(0)),
            at(5, transactional(7)),
        ];
        let mut read = ReadResult { records, ..ReadResult::default() };
        assert_eq!(runs(&scan(0, &read, 500).expect("it is readable")), [(0, 2), (2, 4), (5, 7)]);
        read.aborted = Some(vec![AbortedTransaction { producer_id: 7, first_offset: 0, last_offset: 4 }]);
        assert_eq!(runs(&scan(0, &read, 500).expect("it is readable")), [(2, 4), (5, 7)]);
    }
}
