//! Batches that travel between clusters: reading them from a fetch response, and writing them under another producer id.

use bytes::{Bytes, BytesMut};

use crate::error::BatchError;
use crate::header::{BatchHeader, HEADER_BYTES, TimestampType, batch_crc};
use crate::{builder, legacy};

/// The complete batches of a fetch response. Messages of the formats 0 and 1 are converted, and keep their offsets.
///
/// A broker may cut off the last batch, which is not an error. The iteration ends after the first error.
#[derive(Debug)]
pub struct FetchedBatches {
    rest: Bytes,
    from: i64,
}

impl FetchedBatches {
    /// The batches of a fetch from offset `from`. Only the first batch can have earlier records, and a converted one has none.
    pub fn new(records: Bytes, from: i64) -> Self {
        Self { rest: records, from }
    }

    fn read(&mut self, rest: &Bytes) -> Result<Option<(BatchHeader, Bytes)>, BatchError> {
        if legacy::is_message_set(rest) {
            let (batch, used) = legacy::stored_batch(rest, self.from)?;
            self.rest = rest.slice(used..);
            return batch.map(|batch| Ok((BatchHeader::parse(&batch)?, batch.freeze()))).transpose();
        }
        let header = BatchHeader::parse(rest)?;
        if rest.len() < header.size() {
            return Err(BatchError::Truncated { have: rest.len(), need: header.size() });
        }
        self.rest = rest.slice(header.size()..);
        Ok(Some((header, rest.slice(..header.size()))))
    }
}

impl Iterator for FetchedBatches {
    type Item = Result<(BatchHeader, Bytes), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let rest = std::mem::take(&mut self.rest);
            match self.read(&rest) {
                Ok(None) | Err(BatchError::Truncated { .. }) => {}
                other => return other.transpose(),
            }
        }
        None
    }
}

impl BatchHeader {
    /// Checks the CRC of this header's whole batch, and that its offsets are plausible.
    ///
    /// # Errors
    /// The batch is damaged.
    pub fn verify(&self, batch: &[u8]) -> Result<(), BatchError> {
        if batch.len() != self.size() {
            return Err(BatchError::BadLength { length: self.batch_length });
        }
        let computed = batch_crc(batch);
        if computed != self.crc {
            return Err(BatchError::BadChecksum { stated: self.crc, computed });
        }
        let fits = (0..i64::MAX / 2).contains(&self.base_offset)
            && self.last_offset_delta >= 0
            && (0..=i64::from(self.last_offset_delta) + 1).contains(&i64::from(self.records_count));
        if fits { Ok(()) } else { Err(BatchError::Malformed { index: 0, what: "the offsets are invalid" }) }
    }

    /// Whether a producer could have sent this batch, apart from its transaction: it has a record at each of its offsets, and
    /// the producer's timestamps.
    pub fn is_as_produced(&self) -> bool {
        self.records_count == self.last_offset_delta.saturating_add(1)
            && self.timestamp_type() == TimestampType::CreateTime
            && self.delete_horizon_ms().is_none()
            && !self.is_control()
    }

    /// Copies the records of `batch` under this header, which may have been changed. Computes a new CRC.
    pub fn rewrite(mut self, batch: &[u8]) -> BytesMut {
        builder::seal(&mut self, &batch[HEADER_BYTES..])
    }

    /// Copies a batch that [is as produced](Self::is_as_produced) into one of an idempotent producer without a transaction.
    pub fn reissue(self, batch: &[u8], producer_id: i64, base_sequence: i32) -> BytesMut {
        let (base_offset, partition_leader_epoch, attributes) = (0, -1, self.attributes & 0x07);
        let producer_epoch = 0;
        Self {
            base_offset,
            partition_leader_epoch,
            attributes,
            producer_id,
            producer_epoch,
            base_sequence,
            ..self
        }
        .rewrite(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::legacy::{Magic, Message};
    use crate::{BatchBuilder, Compression, NewRecord, OpenBatch, Records, compress};

    fn message(magic: Magic, offset: i64, value: &[u8], compression: Compression) -> Vec<u8> {
        let (timestamp_type, timestamp_ms) = (TimestampType::CreateTime, 1_000 + offset);
        let mut out = Vec::new();
        Message { offset, magic, compression, timestamp_type, timestamp_ms, key: None, value: Some(value) }
            .write(&mut out);
        out
    }

    fn wrapper(magic: Magic, offset: i64, inner: &[i64]) -> Vec<u8> {
        let set: Vec<u8> = inner.iter().flat_map(|at| message(magic, *at, b"v", Compression::None)).collect();
        message(magic, offset, &compress(Compression::Gzip, None, &set).unwrap(), Compression::Gzip)
    }

    fn offsets(response: Vec<u8>, from: i64) -> Vec<Vec<i64>> {
        let batches = FetchedBatches::new(response.into(), from).map(Result::unwrap);
        let offsets = |(header, batch): (BatchHeader, Bytes)| {
            header.verify(&batch).unwrap();
            Records::new(&batch).unwrap().map(|record| record.unwrap().offset).collect()
        };
        batches.map(offsets).collect()
    }

    #[test]
    fn old_messages_keep_their_offsets_and_gaps() {
        let plain = |offset| message(Magic::V1, offset, b"v", Compression::None);
        // The offsets in a wrapper are absolute in format 0, and relative in format 1.
        let log =
            [plain(3), plain(5), wrapper(Magic::V0, 9, &[6, 9]), wrapper(Magic::V1, 14, &[0, 2, 4])].concat();
        assert_eq!(offsets(log.clone(), 0), [vec![3, 5], vec![6, 9], vec![10, 12, 14]]);
        assert_eq!(offsets(log.clone(), 11), [vec![12, 14]]);
        assert_eq!(offsets(log[..log.len() - 1].to_vec(), 0), [vec![3, 5], vec![6, 9]]);
    }

    #[test]
    fn a_log_may_change_its_format() {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(NewRecord::default());
        let mut batch = builder.build();
        crate::patch_offset_and_epoch(&mut batch, 1, 0);
        let plain = |offset| message(Magic::V0, offset, b"v", Compression::None);
        assert_eq!(offsets([plain(0), batch.to_vec(), plain(2)].concat(), 0), [[0], [1], [2]]);
    }

    #[test]
    fn records_are_merged_up_to_the_first_gap() {
        let mut builder = BatchBuilder::new(Compression::Lz4).producer(7, 1, 0).transactional();
        for delta in [0, 1, 2, 4] {
            builder.skip_to(delta);
            builder.push(NewRecord {
                timestamp_ms: i64::from(delta),
                headers: &[("h", None)],
                ..Default::default()
            });
        }
        let open = OpenBatch::new(&builder.build().freeze(), 1 << 20).unwrap();
        let mut merged = BatchBuilder::new(Compression::None);
        assert_eq!(open.copy_into(&mut merged, 1, 1 << 20), Ok(3));
        assert_eq!(open.copy_into(&mut merged, 3, 1 << 20), Ok(3));
        assert_eq!(open.copy_into(&mut merged, 4, 0), Ok(4), "the batch is full");
        let records: Vec<_> = Records::new(&merged.build().freeze()).unwrap().map(Result::unwrap).collect();
        let seen: Vec<_> = records.iter().map(|it| (it.offset, it.timestamp_ms, it.headers.len())).collect();
        assert_eq!(seen, [(0, 1, 1), (1, 2, 1)]);
    }
}
