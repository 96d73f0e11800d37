//! Turns the local log into the writes that reproduce its offsets on the source.

use std::collections::HashSet;

use aquifer_partition::{AbortedTransaction, Partition, ReadRequest};
use aquifer_record::{BatchBuilder, BatchError, BatchHeader, Compression, MAX_DECOMPRESSED_BYTES, OpenBatch};
use bytes::Bytes;

use crate::producer_ids::MARKERS_PER_PARTITION;
use crate::{Result, other};

/// The largest batch that is merged from several, before compression.
const BATCH_BYTES: usize = 1 << 20;

/// The next write to the source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A batch with a record at each of `count` offsets.
    Records { batch: Bytes, count: i64 },
    /// This many offsets have no committed record.
    Markers(i64),
}

/// The producer id and the first sequence of the batch to build.
type Producer = (i64, i32);

/// The write that belongs at `offset`. `None` if the log has nothing stable there yet.
pub(super) async fn at(partition: &Partition, offset: i64, producer: Producer) -> Result<Option<Step>> {
    // Compression can make a batch slightly larger.
    let max_bytes = BATCH_BYTES.min(partition.config().rules.max_message_bytes) / 10 * 9;
    let request = ReadRequest { read_committed: true, ..ReadRequest::new(offset, max_bytes) };
    let read = partition.read(&request).await.map_err(other)?;
    plan(offset, &read.records, &read.aborted.unwrap_or_default(), producer, max_bytes).map_err(other)
}

/// A source takes one batch for each partition in a request, so small batches are merged.
fn plan(
    offset: i64,
    batches: &[Bytes],
    aborted: &[AbortedTransaction],
    (producer_id, sequence): Producer,
    max_bytes: usize,
) -> std::result::Result<Option<Step>, BatchError> {
    let aborting: HashSet<i64> = aborted.iter().map(|it| it.producer_id).collect();
    let is_visible = |header: &BatchHeader| {
        let covers = |it: &AbortedTransaction| {
            it.producer_id == header.producer_id
                && (it.first_offset..it.last_offset).contains(&header.base_offset)
        };
        let is_aborted =
            header.is_transactional() && aborting.contains(&header.producer_id) && aborted.iter().any(covers);
        !header.is_control() && header.records_count > 0 && !is_aborted
    };
    let (mut merged, mut next, mut end) = (None::<BatchBuilder>, offset, offset);
    for batch in batches {
        let header = BatchHeader::parse(batch)?;
        if merged.is_some() && (header.base_offset != next || !is_visible(&header)) {
            break;
        }
        end = header.end_offset();
        if !is_visible(&header) {
            continue;
        }
        let is_alone = batches.len() == 1 || batch.len() > max_bytes / 4;
        if merged.is_none() && header.base_offset == offset && header.is_as_produced() && is_alone {
            let batch = header.reissue(batch, producer_id, sequence).freeze();
            return Ok(Some(Step::Records { batch, count: header.records_count.into() }));
        }
        let open = OpenBatch::new(batch, MAX_DECOMPRESSED_BYTES)?;
        if merged.is_none() {
            match first_record(&open, offset)? {
                Some(first) if first > offset => return Ok(Some(markers(first - offset))),
                Some(_) => {}
                None => continue,
            }
        }
        let codec = header.compression().unwrap_or(Compression::None);
        let builder =
            merged.get_or_insert_with(|| BatchBuilder::new(codec).producer(producer_id, 0, sequence));
        next = open.copy_into(builder, next, max_bytes)?;
        if next < end {
            break;
        }
    }
    Ok(match merged {
        Some(builder) => Some(Step::Records { batch: builder.build().freeze(), count: next - offset }),
        None => (end > offset).then(|| markers(end - offset)),
    })
}

fn markers(offsets: i64) -> Step {
    Step::Markers(offsets.min(MARKERS_PER_PARTITION))
}

/// The offset of the first record at or after `offset`.
fn first_record(batch: &OpenBatch, offset: i64) -> std::result::Result<Option<i64>, BatchError> {
    let mut first = None;
    batch.each(|record| {
        first = Some(record.offset).filter(|found| *found >= offset);
        first.is_none()
    })?;
    Ok(first)
}

#[cfg(test)]
mod tests {
    use aquifer_record::{EndMarker, NewRecord, Records, patch_offset_and_epoch};

    use super::*;

    /// A batch whose values are the offsets of its records.
    fn batch(offsets: &[i64], transaction: Option<i64>) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::Gzip);
        if let Some(producer) = transaction {
            builder = builder.producer(producer, 0, 0).transactional();
        }
        for offset in offsets {
            builder.skip_to((offset - offsets[0]) as i32);
            builder.push(NewRecord { value: Some(&offset.to_be_bytes()), ..NewRecord::default() });
        }
        let mut batch = builder.build();
        patch_offset_and_epoch(&mut batch, offsets[0], 0);
        batch.freeze()
    }

    fn marker(offset: i64, producer_id: i64, commit: bool) -> Bytes {
        let mut batch = EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit }.batch(0);
        patch_offset_and_epoch(&mut batch, offset, 0);
        batch.freeze()
    }

    #[test]
    fn every_committed_record_lands_at_its_offset_whatever_the_batch_size() {
        let log = [
            batch(&[0, 1], None),
            batch(&[2], Some(7)),
            batch(&[3, 4], Some(8)),
            marker(5, 7, true),
            marker(6, 8, false),
            batch(&[7, 9], Some(8)),
            marker(10, 8, true),
            batch(&[2_500], None),
        ];
        let aborted = [AbortedTransaction { producer_id: 8, first_offset: 3, last_offset: 6 }];
        for max_bytes in [1, 100, 1 << 20] {
            let (mut source, mut visible) = (0, Vec::new());
            loop {
                let unread = log.iter().position(|it| BatchHeader::parse(it).unwrap().end_offset() > source);
                match plan(source, &log[unread.unwrap_or(log.len())..], &aborted, (1, 0), max_bytes).unwrap()
                {
                    Some(Step::Markers(count)) => source += count,
                    Some(Step::Records { batch, count }) => {
                        let header = BatchHeader::parse(&batch).unwrap();
                        assert!(
                            header.is_as_produced()
                                && !header.is_transactional()
                                && header.verify(&batch).is_ok()
                        );
                        for record in Records::new(&batch).unwrap().map(std::result::Result::unwrap) {
                            assert_eq!(record.value.unwrap()[..], (source + record.offset).to_be_bytes());
                            visible.push(source + record.offset);
                        }
                        source += count;
                    }
                    None => break,
                }
            }
            assert_eq!((source, visible), (2_501, vec![0, 1, 2, 7, 9, 2_500]));
        }
    }
}
