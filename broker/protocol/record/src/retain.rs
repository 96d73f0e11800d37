//! Removes records from a batch, for log compaction.

use bytes::{Bytes, BytesMut};

use crate::error::BatchError;
use crate::header::{BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, NO_TIMESTAMP};
use crate::record::record_timestamp;
use crate::walk::Layout;
use crate::{BatchBuilder, Compression, TimestampType, builder, compress, decompress, walk};

/// The fields of a record that compaction examines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// The record's absolute offset.
    pub offset: i64,
    /// The key, which can be null in records written before compaction was enabled.
    pub key: Option<&'a [u8]>,
    /// Whether its value is null.
    pub is_tombstone: bool,
}

/// The result of filtering a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retained {
    /// The batch is unchanged.
    Whole,
    /// A batch of the same offsets with fewer records, or with a delete horizon.
    Part(Bytes),
    /// No record remains.
    Nothing,
}

/// A decompressed batch whose records can be examined and filtered.
#[derive(Debug)]
pub struct OpenBatch {
    header: BatchHeader,
    /// The decompressed records.
    section: Bytes,
}

impl OpenBatch {
    /// Opens a whole batch of at most `limit` bytes after decompression.
    ///
    /// # Errors
    /// The batch cannot be read.
    pub fn new(batch: &Bytes, limit: usize) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(batch)?;
        if batch.len() < header.size() {
            return Err(BatchError::Truncated { have: batch.len(), need: header.size() });
        }
        let section = batch.slice(HEADER_BYTES..header.size());
        let section = match header.compression() {
            Ok(Compression::None) => section,
            Ok(compression) => Bytes::from(decompress(compression, &section, limit)?),
            Err(code) => return Err(BatchError::UnsupportedCompression { code }),
        };
        Ok(Self { header, section })
    }

    /// Its header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Passes each record to `see`, until it returns false.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn each(&self, mut see: impl FnMut(KeyedRecord<'_>) -> bool) -> Result<(), BatchError> {
        let mut at = 0;
        for index in 0..self.header.records_count {
            let layout = self.record(at, index)?;
            at = layout.end;
            if !see(self.keyed(&layout)) {
                break;
            }
        }
        Ok(())
    }

    /// Removes the records for which `kept` returns false.
    ///
    /// Retained tombstones are removed later, as is a batch that `expires`. The first pass over such a batch
    /// sets its delete horizon to `horizon_ms` (KIP-534).
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn retain(
        &self,
        horizon_ms: i64,
        expires: bool,
        keep: impl FnMut(KeyedRecord<'_>) -> bool,
    ) -> Result<Retained, BatchError> {
        self.retain_with(Some(horizon_ms), expires, keep)
    }

    fn retain_with(
        &self,
        horizon_ms: Option<i64>,
        expires: bool,
        mut keep: impl FnMut(KeyedRecord<'_>) -> bool,
    ) -> Result<Retained, BatchError> {
        let (mut at, mut kept, mut expires) = (0, Vec::new(), expires);
        for index in 0..self.header.records_count {
            let layout = self.record(at, index)?;
            at = layout.end;
            let record = self.keyed(&layout);
            if keep(record) {
                expires |= record.is_tombstone;
                kept.push(layout);
            }
        }
        if kept.is_empty() {
            return Ok(Retained::Nothing);
        }
        let new_horizon = horizon_ms.filter(|_| expires && self.header.delete_horizon_ms().is_none());
        if kept.len() == self.header.records_count as usize && new_horizon.is_none() {
            return Ok(Retained::Whole);
        }
        self.rebuild(&kept, new_horizon).map(Retained::Part)
    }

    /// Removes the records below an offset, and changes nothing else.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn retain_from(&self, offset: i64) -> Result<Retained, BatchError> {
        self.retain_with(None, false, |record| record.offset >= offset)
    }

    /// Appends the records at consecutive offsets from `from` on to `builder`, and returns the offset after the last of them. It stops at
    /// a gap, and before a record that would make a builder with records exceed `max_bytes`.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn copy_into(
        &self,
        builder: &mut BatchBuilder,
        from: i64,
        max_bytes: usize,
    ) -> Result<i64, BatchError> {
        let (mut at, mut next) = (0, from);
        for index in 0..self.header.records_count {
            let layout = self.record(at, index)?;
            let (offset, size) = (self.keyed(&layout).offset, layout.end - at);
            at = layout.end;
            if offset < next {
                continue;
            }
            if offset > next || (!builder.is_empty() && builder.plain_size() + size > max_bytes) {
                break;
            }
            let timestamp_ms = record_timestamp(&self.header, layout.timestamp_delta);
            builder.push_encoded(timestamp_ms, &self.section[layout.rest..layout.end]);
            next += 1;
        }
        Ok(next)
    }

    fn record(&self, start: usize, index: i32) -> Result<Layout, BatchError> {
        walk::record(&self.section, start).map_err(|what| BatchError::Malformed { index, what })
    }

    fn keyed(&self, layout: &Layout) -> KeyedRecord<'_> {
        KeyedRecord {
            offset: self.header.base_offset.saturating_add(i64::from(layout.offset_delta)),
            key: layout.key.clone().map(|key| &self.section[key]),
            is_tombstone: layout.value.is_none(),
        }
    }

    /// A batch of these records. Offsets, sequence numbers and times stay as they were.
    fn rebuild(&self, kept: &[Layout], new_horizon: Option<i64>) -> Result<Bytes, BatchError> {
        let mut header = self.header;
        if let Some(horizon_ms) = new_horizon {
            header.set_delete_horizon(horizon_ms);
        }
        let moved_by = self.header.base_timestamp.wrapping_sub(header.base_timestamp);
        let mut section = Vec::with_capacity(self.section.len());
        for layout in kept {
            walk::put_record(
                &mut section,
                &self.section,
                layout,
                layout.timestamp_delta.wrapping_add(moved_by),
            );
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            let times = kept.iter().map(|layout| record_timestamp(&self.header, layout.timestamp_delta));
            header.max_timestamp = times.max().unwrap_or(NO_TIMESTAMP);
        }
        let compression = header.compression().expect("it was decompressed");
        let packed;
        let records = match compression {
            Compression::None => &section,
            compression => {
                packed = compress(compression, None, &section)?;
                &packed
            }
        };
        let length = i32::try_from(HEADER_BYTES - LOG_OVERHEAD_BYTES + records.len());
        header.batch_length = length.map_err(|_| BatchError::BadLength { length: i32::MAX })?;
        header.records_count = kept.len() as i32;
        Ok(builder::seal(&mut header, records).freeze())
    }
}

/// Extends a batch to `last_offset`, over offsets that have no records.
///
/// Returns `None` if the distance is too large, or if the extension would change the batch's meaning. Readers
/// compare a transactional batch's offsets with the starts of other transactions, and a batch must not cover
/// offsets of another leader epoch.
pub fn extend_batch(batch: &[u8], last_offset: i64, leader_epoch: i32) -> Option<BytesMut> {
    let mut header = BatchHeader::parse(batch).ok()?;
    let is_plain = !header.is_transactional() && !header.is_control();
    if !is_plain || header.partition_leader_epoch != leader_epoch {
        return None;
    }
    header.last_offset_delta = i32::try_from(last_offset.checked_sub(header.base_offset)?).ok()?;
    let records = &batch[HEADER_BYTES..header.size()];
    Some(builder::seal(&mut header, records))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{BatchBuilder, NewRecord, Record, Records, patch_offset_and_epoch};

    const LIMIT: usize = 1 << 20;

    fn batch(compression: Compression, records: &[(&str, Option<&str>)]) -> Bytes {
        let mut builder = BatchBuilder::new(compression).producer(7, 1, 40);
        for (timestamp_ms, (key, value)) in (1_000..).zip(records) {
            let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
            builder.push(NewRecord { timestamp_ms, key, value, headers: &[("h", Some(b"x"))] });
        }
        let mut batch = builder.build();
        patch_offset_and_epoch(&mut batch, 100, 3);
        batch.freeze()
    }

    fn records(batch: &Bytes) -> Vec<Record> {
        Records::new(batch).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn records_that_stay_keep_offsets_times_and_sequence_numbers() {
        for compression in [Compression::None, Compression::Zstd, Compression::Lz4] {
            let batch = batch(compression, &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
            let open = OpenBatch::new(&batch, LIMIT).unwrap();
            let kept = open.retain(0, false, |record| record.key == Some(b"b")).unwrap();
            let Retained::Part(part) = kept else { panic!("{kept:?}") };
            assert_eq!(records(&part), records(&batch)[1..2]);
            let (old, new) = (BatchHeader::parse(&batch).unwrap(), BatchHeader::parse(&part).unwrap());
            assert_eq!((new.base_offset, new.last_offset()), (100, 102));
            assert_eq!((new.last_sequence(), new.partition_leader_epoch), (old.last_sequence(), 3));
            assert_eq!((new.records_count, new.max_timestamp), (1, 1_001));
            assert_eq!(crate::header::batch_crc(&part), new.crc);
            assert_eq!(open.retain(0, false, |_| true), Ok(Retained::Whole));
            assert_eq!(open.retain(0, false, |_| false), Ok(Retained::Nothing));
        }
    }

    #[test]
    fn a_tombstone_that_stays_gets_a_horizon_once() {
        let batch = batch(Compression::Gzip, &[("a", None), ("b", Some("2"))]);
        let open = OpenBatch::new(&batch, LIMIT).unwrap();
        let Ok(Retained::Part(part)) = open.retain(90_000, false, |_| true) else { panic!("a new horizon") };
        assert_eq!(records(&part), records(&batch), "times are the same, counted from the horizon");
        assert_eq!(BatchHeader::parse(&part).unwrap().delete_horizon_ms(), Some(90_000));
        let again = OpenBatch::new(&part, LIMIT).unwrap();
        assert_eq!(again.retain(95_000, false, |_| true), Ok(Retained::Whole));
        let left = again.retain(95_000, false, |record| record.is_tombstone).unwrap();
        let Retained::Part(left) = left else { panic!("{left:?}") };
        assert_eq!(BatchHeader::parse(&left).unwrap().delete_horizon_ms(), Some(90_000));
        assert_eq!(records(&left), records(&batch)[..1]);
    }

    #[test]
    fn a_longer_batch_has_the_same_records() {
        let batch = batch(Compression::None, &[("a", Some("1"))]);
        let longer = extend_batch(&batch, 500, 3).unwrap().freeze();
        assert_eq!(records(&longer), records(&batch));
        let header = BatchHeader::parse(&longer).unwrap();
        assert_eq!((header.last_offset(), header.crc), (500, crate::header::batch_crc(&longer)));
        assert_eq!(extend_batch(&batch, 500, 4), None, "another leader's offsets");
        assert_eq!(extend_batch(&batch, 100 + (1 << 31), 3), None, "too far");
        let transactional = BatchBuilder::new(Compression::None).transactional().build();
        assert_eq!(extend_batch(&transactional, 5, -1), None);
    }

    proptest! {
        #[test]
        fn any_bytes_are_opened_without_panic(mut bytes: Vec<u8>, count: i32) {
            let valid = batch(Compression::None, &[("a", Some("1")), ("b", None)]);
            let mut damaged = valid[..HEADER_BYTES].to_vec();
            damaged[57..61].copy_from_slice(&count.to_be_bytes());
            bytes.resize(valid.len() - HEADER_BYTES, 0);
            damaged.extend(bytes);
            if let Ok(open) = OpenBatch::new(&damaged.into(), LIMIT) {
                let _ = open.each(|_| true);
                let _ = open.retain(5, false, |record| record.key.is_some());
            }
        }
    }
}
