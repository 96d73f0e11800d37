//! Validates produced batches against a topic's rules.
//!
//! The header is checked first: its consistency, the size and the CRC. Then every record is checked, because
//! an unreadable record would block consumers permanently. An operator who trusts the producers can disable
//! this for compressed batches.

use bytes::BytesMut;

use crate::builder::seal;
use crate::decompress::{Decompressors, decompress};
use crate::error::{BatchError, RecordError};
use crate::header::{BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, TimestampType, batch_crc};
use crate::inspect::{RecordSummary, inspect};
use crate::rules::{Origin, Rules, TargetCompression};
use crate::{Compression, compress, walk};

/// Checks a batch and brings it into the form that is stored, in place where that is possible.
#[derive(Clone, Copy, Debug)]
pub struct Validator<'a> {
    /// The topic's rules.
    pub rules: &'a Rules,
    /// The source of the batch.
    pub origin: Origin,
    /// Whether the request's version may carry zstd (Produce 7 and later).
    pub zstd_allowed: bool,
    /// The broker's time.
    pub now_ms: i64,
    /// Whether to check compressed records even if the header alone satisfies the topic's rules.
    pub check_compressed: bool,
    /// The pool that all validators share.
    pub decompressors: &'a Decompressors,
}

/// A batch that may be appended once it has its offset.
#[derive(Debug)]
pub struct Validated {
    /// Its header, as stored.
    pub header: BatchHeader,
    /// The batch, with the topic's timestamp type and compression.
    pub batch: BytesMut,
}

impl Validator<'_> {
    /// Validates the records that a request contains for one partition.
    ///
    /// # Errors
    /// See [`BatchError`].
    pub fn validate(&self, batch: BytesMut) -> Result<Validated, BatchError> {
        if batch.is_empty() {
            return Err(BatchError::Empty);
        }
        let header = BatchHeader::parse(&batch)?;
        let source = header.compression().map_err(|code| BatchError::UnsupportedCompression { code })?;
        if source == Compression::Zstd && !self.zstd_allowed {
            return Err(BatchError::UnsupportedCompression { code: source.code() });
        }
        if batch.len() < header.size() {
            return Err(BatchError::Truncated { have: batch.len(), need: header.size() });
        }
        if batch.len() > header.size() {
            return Err(BatchError::MoreThanOneBatch);
        }
        if self.origin == Origin::Client && header.base_offset != 0 {
            return Err(BatchError::BaseOffset { base_offset: header.base_offset });
        }
        self.check_size(batch.len())?;
        let computed = batch_crc(&batch);
        if computed != header.crc {
            return Err(BatchError::BadChecksum { stated: header.crc, computed });
        }
        if self.origin == Origin::Client {
            check_client_header(&header)?;
        }
        self.check_timestamp_type(&header)?;
        match self.rules.compression {
            TargetCompression::Codec(target, level) if target != source && !header.is_control() => {
                self.rebuild(header, &batch, source, target, level)
            }
            _ => self.keep(header, batch, source),
        }
    }

    fn check_size(&self, size: usize) -> Result<(), BatchError> {
        let max = self.rules.max_message_bytes;
        if size > max { Err(BatchError::TooLarge { size, max }) } else { Ok(()) }
    }

    fn check_timestamp_type(&self, header: &BatchHeader) -> Result<(), BatchError> {
        let append_time = TimestampType::LogAppendTime;
        if self.rules.timestamp_type == append_time && header.timestamp_type() == append_time {
            let message = "invalid timestamp type: a producer should not set it to LogAppendTime".to_owned();
            return Err(BatchError::InvalidTimestamps { records: vec![RecordError { index: 0, message }] });
        }
        Ok(())
    }

    /// The common case, which keeps the batch in its buffer.
    fn keep(
        &self,
        mut header: BatchHeader,
        mut batch: BytesMut,
        source: Compression,
    ) -> Result<Validated, BatchError> {
        let section = &batch[HEADER_BYTES..];
        let RecordSummary { max_timestamp, misnumbered } = match source {
            Compression::None => inspect(&header, &mut &*section, self.rules, self.now_ms)?,
            _ if !self.check_compressed && self.rules.are_met_by(&header, self.now_ms) => {
                RecordSummary { max_timestamp: header.max_timestamp, misnumbered: None }
            }
            source => self.decompressors.read(source, section, self.rules.decompress_limit, |window| {
                inspect(&header, window, self.rules, self.now_ms)
            })??,
        };
        match misnumbered {
            None => {
                self.store_timestamp(&mut header, &mut batch, max_timestamp);
                Ok(Validated { header, batch })
            }
            Some(_) if source == Compression::None => self.rebuild(header, &batch, source, source, None),
            Some(index) => Err(BatchError::Malformed { index, what: "the offset delta is not consecutive" }),
        }
    }

    /// Copies the records into a new batch, because the topic sets its own compression or because
    /// uncompressed records have misnumbered offsets. Only those offsets change in the records.
    fn rebuild(
        &self,
        mut header: BatchHeader,
        batch: &[u8],
        source: Compression,
        target: Compression,
        level: Option<i32>,
    ) -> Result<Validated, BatchError> {
        let opened;
        let plain = match source {
            Compression::None => &batch[HEADER_BYTES..],
            source => {
                opened = decompress(source, &batch[HEADER_BYTES..], self.rules.decompress_limit)?;
                &opened
            }
        };
        let findings = inspect(&header, &mut &*plain, self.rules, self.now_ms)?;
        let numbered;
        let plain = if findings.misnumbered.is_none() {
            plain
        } else {
            numbered = walk::numbered(plain);
            &numbered
        };
        let packed;
        let records = match target {
            Compression::None => plain,
            target => {
                packed = compress(target, level, plain)?;
                &packed
            }
        };
        // Check the size before it is narrowed to 32 bits.
        self.check_size(HEADER_BYTES + records.len())?;
        header.batch_length = (HEADER_BYTES - LOG_OVERHEAD_BYTES + records.len()) as i32;
        header.attributes = (header.attributes & !0x07) | target.code();
        let mut batch = seal(&mut header, records);
        self.store_timestamp(&mut header, &mut batch, findings.max_timestamp);
        Ok(Validated { header, batch })
    }

    fn store_timestamp(&self, header: &mut BatchHeader, batch: &mut [u8], max_timestamp: i64) {
        let max_timestamp = match self.rules.timestamp_type {
            TimestampType::CreateTime => max_timestamp,
            TimestampType::LogAppendTime => self.now_ms,
        };
        header.patch_timestamp(batch, self.rules.timestamp_type, max_timestamp);
    }
}

fn check_client_header(header: &BatchHeader) -> Result<(), BatchError> {
    let (count, last_offset_delta) = (header.records_count, header.last_offset_delta);
    if count <= 0 || last_offset_delta != count - 1 {
        return Err(BatchError::Count { count, last_offset_delta, found: None });
    }
    if header.is_control() {
        return Err(BatchError::ControlBatch);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(BatchError::Sequence { producer_id: header.producer_id, sequence: header.base_sequence });
    }
    Ok(())
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
