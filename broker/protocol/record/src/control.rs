//! Control records: transaction markers and KRaft's control types.

use bytes::{Bytes, BytesMut};

use crate::Compression;
use crate::builder::{BatchBuilder, NewRecord};
use crate::error::BatchError;
use crate::header::{BatchHeader, NO_SEQUENCE};
use crate::record::{Record, Records};

/// The kind of a control record, from its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlType {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
    /// A type that only Kafka's metadata log uses, or an unknown type.
    Other(i16),
}

/// A control record, decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControlRecord {
    /// The control type.
    pub kind: ControlType,
    /// Epoch of the transaction coordinator that wrote a marker; -1 for other kinds.
    pub coordinator_epoch: i32,
}

/// The end of a transaction, as it is written to each of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// The transaction's producer.
    pub producer_id: i64,
    /// The producer's current epoch, or its next epoch if the marker raises it.
    pub producer_epoch: i16,
    /// Epoch of the transaction coordinator.
    pub coordinator_epoch: i32,
    /// Whether the transaction was committed; aborted otherwise.
    pub commit: bool,
}

impl EndMarker {
    /// The control batch, as Kafka writes it.
    pub fn batch(&self, now_ms: i64) -> BytesMut {
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        let (key, value) = ([0, 0, 0, u8::from(self.commit)], [0, 0, a, b, c, d]);
        let mut builder = BatchBuilder::new(Compression::None)
            .producer(self.producer_id, self.producer_epoch, NO_SEQUENCE)
            .transactional()
            .control();
        builder.push(NewRecord { timestamp_ms: now_ms, key: Some(&key), value: Some(&value), headers: &[] });
        builder.build()
    }

    /// The marker in a batch; `None` for batches of users, for those that compaction emptied, and for control records of other kinds.
    ///
    /// # Errors
    /// The batch is a malformed control batch.
    pub fn parse(header: &BatchHeader, batch: &Bytes) -> Result<Option<Self>, BatchError> {
        if !header.is_control() || header.records_count == 0 {
            return Ok(None);
        }
        let malformed = BatchError::Malformed { index: 0, what: "not a valid control record" };
        let record = Records::new(batch)?.next().ok_or_else(|| malformed.clone())??;
        let ControlRecord { kind, coordinator_epoch } = ControlRecord::parse(&record).ok_or(malformed)?;
        let commit = match kind {
            ControlType::Commit => true,
            ControlType::Abort => false,
            ControlType::Other(_) => return Ok(None),
        };
        let BatchHeader { producer_id, producer_epoch, .. } = *header;
        Ok(Some(Self { producer_id, producer_epoch, coordinator_epoch, commit }))
    }
}

impl ControlRecord {
    /// Decodes a record of a control batch; `None` when it is not one.
    pub fn parse(record: &Record) -> Option<Self> {
        // Key: version, type. Value of a marker: version, coordinator epoch. Later versions only append fields.
        let key = record.key.as_ref()?.first_chunk::<4>()?;
        let kind = match i16::from_be_bytes([key[2], key[3]]) {
            0 => ControlType::Abort,
            1 => ControlType::Commit,
            other => return Some(Self { kind: ControlType::Other(other), coordinator_epoch: -1 }),
        };
        let value = record.value.as_ref()?.first_chunk::<6>()?;
        let coordinator_epoch = i32::from_be_bytes([value[2], value[3], value[4], value[5]]);
        Some(Self { kind, coordinator_epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_marker_is_recognised() {
        let record = Record {
            offset: 4,
            timestamp_ms: 0,
            key: Some(Bytes::from_static(&[0, 0, 0, 1])),
            value: Some(Bytes::from_static(&[0, 0, 0, 0, 0, 9])),
            headers: vec![],
        };
        let marker = ControlRecord::parse(&record);
        assert_eq!(marker, Some(ControlRecord { kind: ControlType::Commit, coordinator_epoch: 9 }));
        assert_eq!(ControlRecord::parse(&Record { key: None, ..record }), None);
    }

    #[test]
    fn a_marker_is_written_as_kafka_does_and_reads_back() {
        let marker = EndMarker { producer_id: 7, producer_epoch: 3, coordinator_epoch: 9, commit: true };
        let batch = marker.batch(1_000).freeze();
        let header = BatchHeader::parse(&batch).unwrap();
        assert!(header.is_control() && header.is_transactional());
        assert_eq!((header.base_sequence, header.records_count, batch.len()), (NO_SEQUENCE, 1, 78));
        assert_eq!(batch[61..], [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0]);
        assert_eq!(EndMarker::parse(&header, &batch).unwrap(), Some(marker));
        let aborted = EndMarker { commit: false, ..marker };
        let batch = aborted.batch(1_000).freeze();
        assert_eq!(EndMarker::parse(&header, &batch).unwrap(), Some(aborted));
    }

    #[test]
    fn only_control_batches_have_markers() {
        let mut builder = BatchBuilder::new(Compression::None).producer(7, 0, 0).transactional();
        builder.push(NewRecord { key: Some(&[0, 0, 0, 1]), ..NewRecord::default() });
        let batch = builder.build().freeze();
        assert_eq!(EndMarker::parse(&BatchHeader::parse(&batch).unwrap(), &batch).unwrap(), None);
        let mut builder = BatchBuilder::new(Compression::None).producer(7, 0, 0).control();
        builder.push(NewRecord::default());
        let batch = builder.build().freeze();
        assert!(EndMarker::parse(&BatchHeader::parse(&batch).unwrap(), &batch).is_err());
    }
}
