//! Converts stored batches to uncompressed messages.
//!
//! A batch is decompressed piece by piece, and only as far as its messages are needed. The memory of a conversion therefore depends on
//! the size of its output, not on the size of the batch.

use super::message::{Magic, Message, seal};
use crate::decompress::Decompressors;
use crate::error::BatchError;
use crate::header::{BatchHeader, HEADER_BYTES};
use crate::record::record_timestamp;
use crate::section::{Fault, Section};
use crate::{Compression, varint};

const TRUNCATED: &str = "the record is truncated";
const TOO_SHORT: &str = "the record length is less than the size of its fields";

/// Writes the records of batches as messages. Headers and transaction markers are omitted, because the old formats cannot express them.
#[derive(Clone, Copy, Debug)]
pub struct MessageWriter<'a> {
    /// The format of the messages.
    pub magic: Magic,
    /// Records before this offset are omitted.
    pub from_offset: i64,
    /// The output never grows beyond this size.
    pub max_bytes: usize,
    /// The maximum decompressed size of a batch.
    pub decompress_limit: usize,
    /// Buffers and codec contexts.
    pub decompressors: &'a Decompressors,
}

/// The result of converting one batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Converted {
    /// The uncompressed size of the records that were read, including the omitted ones. It measures the work.
    pub scanned_bytes: usize,
    /// The offset and size of the message that did not fit, if the conversion stopped before the end of the batch.
    pub next: Option<(i64, usize)>,
}

impl MessageWriter<'_> {
    /// Appends the messages of `batch` to `out`.
    ///
    /// # Errors
    /// The batch cannot be read. `out` then ends with the last message that could be converted.
    pub fn append(&self, batch: &[u8], out: &mut Vec<u8>) -> Result<Converted, BatchError> {
        let header = BatchHeader::parse(batch)?;
        if header.is_control() || header.records_count <= 0 || header.last_offset() < self.from_offset {
            return Ok(Converted::default());
        }
        let truncated = BatchError::Truncated { have: batch.len(), need: header.size() };
        let mut section = batch.get(HEADER_BYTES..header.size()).ok_or(truncated)?;
        match header.compression().map_err(|code| BatchError::UnsupportedCompression { code })? {
            Compression::None => self.records(&header, &mut section, out),
            codec => self
                .decompressors
                .read(codec, section, self.decompress_limit, |window| self.records(&header, window, out))?,
        }
    }

    fn records(
        &self,
        header: &BatchHeader,
        section: &mut impl Section,
        out: &mut Vec<u8>,
    ) -> Result<Converted, BatchError> {
        let mut converted = Converted::default();
        for index in 0..header.records_count {
            let start = out.len();
            if let Err(fault) = self.record(header, section, out, &mut converted) {
                out.truncate(start);
                return Err(fault.in_record(index));
            }
            if converted.next.is_some() {
                out.truncate(start);
                break;
            }
        }
        Ok(converted)
    }

    /// Converts or skips one record. Leaves an incomplete message in `out` if it fails or sets `converted.next`.
    fn record(
        &self,
        header: &BatchHeader,
        section: &mut impl Section,
        out: &mut Vec<u8>,
        converted: &mut Converted,
    ) -> Result<(), Fault> {
        let (bytes, mut at) = (section.ahead()?, 0);
        let length = varint::read_i32(bytes, &mut at).ok_or(TRUNCATED)?;
        let length = usize::try_from(length).map_err(|_| "the record length is negative")?;
        let attributes_at = at;
        at += 1;
        let timestamp_delta = varint::read_i64(bytes, &mut at).ok_or(TRUNCATED)?;
        let offset_delta = varint::read_i32(bytes, &mut at).ok_or(TRUNCATED)?;
        section.pass(at);
        converted.scanned_bytes += length;
        let mut fields = Fields { section, left: length.checked_sub(at - attributes_at).ok_or(TOO_SHORT)? };
        let offset = header.base_offset.saturating_add(i64::from(offset_delta));
        if offset < self.from_offset {
            return fields.skip(fields.left);
        }
        let (start, room) = (out.len(), self.max_bytes.saturating_sub(out.len()));
        let key = fields.length()?;
        let mut size = self.magic.overhead() + key.unwrap_or(0);
        if size <= room {
            let message = Message {
                offset,
                magic: self.magic,
                compression: Compression::None,
                timestamp_type: header.timestamp_type(),
                timestamp_ms: record_timestamp(header, timestamp_delta),
                key: None,
                value: None,
            };
            message.write_header(out);
            fields.copy(key, out)?;
        } else {
            fields.skip(key.unwrap_or(0))?;
        }
        let value = fields.length()?;
        size += value.unwrap_or(0);
        if size > room {
            converted.next = Some((offset, size));
            return Ok(());
        }
        fields.copy(value, out)?;
        seal(&mut out[start..]);
        fields.skip(fields.left)
    }
}

/// The key, value and headers of a record.
struct Fields<'a, S> {
    section: &'a mut S,
    /// The unread bytes of the record.
    left: usize,
}

impl<S: Section> Fields<'_, S> {
    /// Reads the length of a key or value; `None` is null.
    fn length(&mut self) -> Result<Option<usize>, Fault> {
        let mut at = 0;
        let length = varint::read_i32(self.section.ahead()?, &mut at).ok_or(TRUNCATED)?;
        self.section.pass(at);
        self.left = self.left.checked_sub(at).ok_or(TOO_SHORT)?;
        match usize::try_from(length) {
            Ok(length) if length <= self.left => Ok(Some(length)),
            Ok(_) => Err(TOO_SHORT.into()),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err("a field length is negative".into()),
        }
    }

    fn skip(&mut self, bytes: usize) -> Result<(), Fault> {
        self.left -= bytes;
        if self.section.skip(bytes)? { Ok(()) } else { Err(TRUNCATED.into()) }
    }

    /// Appends the field whose length was just read, in the layout of a message.
    fn copy(&mut self, length: Option<usize>, out: &mut Vec<u8>) -> Result<(), Fault> {
        out.extend_from_slice(&length.map_or(-1, |length| length as i32).to_be_bytes());
        let mut missing = length.unwrap_or(0);
        self.left -= missing;
        while missing > 0 {
            let bytes = self.section.ahead()?;
            let taken = bytes.len().min(missing);
            if taken == 0 {
                return Err(TRUNCATED.into());
            }
            out.extend_from_slice(&bytes[..taken]);
            self.section.pass(taken);
            missing -= taken;
        }
        Ok(())
    }
}
