//! Walking over the records of a section that need not be in memory as a whole.

use crate::error::BatchError;
use crate::{CompressionError, varint};

/// An upper bound for the size of the numeric fields at the start of a record.
pub(crate) const AHEAD_BYTES: usize = 32;

/// A records section, read from front to back.
pub(crate) trait Section {
    /// The next bytes: [`AHEAD_BYTES`] at least, or all that are left.
    fn ahead(&mut self) -> Result<&[u8], CompressionError>;

    /// Consumes this many bytes of [`ahead`](Self::ahead).
    fn pass(&mut self, bytes: usize);

    /// Skips this many bytes, which need not be buffered. Returns false if fewer remain.
    fn skip(&mut self, bytes: usize) -> Result<bool, CompressionError>;
}

impl Section for &[u8] {
    #[inline]
    fn ahead(&mut self) -> Result<&[u8], CompressionError> {
        Ok(self)
    }

    #[inline]
    fn pass(&mut self, bytes: usize) {
        *self = &self[bytes..];
    }

    #[inline]
    fn skip(&mut self, bytes: usize) -> Result<bool, CompressionError> {
        let rest = self.get(bytes..);
        *self = rest.unwrap_or_default();
        Ok(rest.is_some())
    }
}

/// The fields of a record that the rules check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) has_key: bool,
}

/// Why a record cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Which part is wrong.
    Malformed(&'static str),
    /// The section cannot be decompressed up to its end.
    Compression(CompressionError),
}

impl Fault {
    /// Converts the fault to a batch error.
    pub(crate) fn in_record(self, index: i32) -> BatchError {
        match self {
            Self::Malformed(what) => BatchError::Malformed { index, what },
            Self::Compression(error) => error.into(),
        }
    }
}

impl From<CompressionError> for Fault {
    fn from(error: CompressionError) -> Self {
        Self::Compression(error)
    }
}

impl From<&'static str> for Fault {
    fn from(what: &'static str) -> Self {
        Self::Malformed(what)
    }
}

/// Validates and consumes the next record. Returns `None` at the end of the section.
#[inline]
pub(crate) fn next_record(section: &mut impl Section) -> Result<Option<Outline>, Fault> {
    let bytes = section.ahead()?;
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut at = 0;
    let length = varint::read_i32(bytes, &mut at).ok_or("the record length is truncated")?;
    let length = usize::try_from(length).map_err(|_| "the record length is negative")?;
    let start = at;
    // Skip the attributes byte, which Kafka does not use.
    at += 1;
    let timestamp_delta = varint::read_i64(bytes, &mut at).ok_or("the timestamp delta is truncated")?;
    let offset_delta = varint::read_i32(bytes, &mut at).ok_or("the offset delta is truncated")?;
    let key = varint::read_i32(bytes, &mut at).ok_or("the key is truncated")?;
    section.pass(at);
    let mut rest = RecordReader { section, bytes: length.checked_sub(at - start).ok_or(TOO_SHORT)? };
    rest.skip(key)?;
    let value = rest.number()?;
    rest.skip(value)?;
    let headers = rest.number()?;
    if headers < 0 {
        return Err("the header count is negative".into());
    }
    for _ in 0..headers {
        let key = rest.number()?;
        if key < 0 {
            return Err("a header has no key".into());
        }
        rest.skip(key)?;
        let value = rest.number()?;
        rest.skip(value)?;
    }
    if rest.bytes > 0 {
        return Err("the record length exceeds the size of its fields".into());
    }
    Ok(Some(Outline { timestamp_delta, offset_delta, has_key: key >= 0 }))
}

const TOO_SHORT: &str = "the record length is less than the size of its fields";

/// Reads the remaining fields of one record.
struct RecordReader<'a, S> {
    section: &'a mut S,
    bytes: usize,
}

impl<S: Section> RecordReader<'_, S> {
    #[inline]
    fn number(&mut self) -> Result<i32, Fault> {
        let mut at = 0;
        let number = varint::read_i32(self.section.ahead()?, &mut at).ok_or("the record is truncated")?;
        self.section.pass(at);
        self.bytes = self.bytes.checked_sub(at).ok_or(TOO_SHORT)?;
        Ok(number)
    }

    /// Skips a field of this length; -1 is null.
    #[inline]
    fn skip(&mut self, length: i32) -> Result<(), Fault> {
        let Ok(length) = usize::try_from(length) else {
            return if length == -1 { Ok(()) } else { Err("a field length is negative".into()) };
        };
        self.bytes = self.bytes.checked_sub(length).ok_or(TOO_SHORT)?;
        if self.section.skip(length)? { Ok(()) } else { Err("the record is truncated".into()) }
    }
}
