//! The layout of one message.

use crate::error::BatchError;
use crate::header::{LOG_OVERHEAD_BYTES, NO_TIMESTAMP, TimestampType};
use crate::{Compression, NewRecord};

/// The position of the magic byte, which is the same in all three formats.
pub(super) const MAGIC_AT: usize = 16;
const CODEC_BITS: u8 = 0x07;
const APPEND_TIME_BIT: u8 = 1 << 3;

/// A message format before record batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Magic {
    /// Kafka 0.8 and 0.9: no timestamps.
    V0,
    /// Kafka 0.10.
    V1,
}

impl Magic {
    /// The size of a message with an empty key and an empty value.
    pub(super) fn overhead(self) -> usize {
        match self {
            Self::V0 => 26,
            Self::V1 => 34,
        }
    }
}

/// One message. Its key and value are borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// The offset. The broker ignores the offsets that a producer sends.
    pub offset: i64,
    /// The format.
    pub magic: Magic,
    /// The codec of the value if the message is a wrapper.
    pub compression: Compression,
    /// Always `CreateTime` in format 0.
    pub timestamp_type: TimestampType,
    /// Always [`NO_TIMESTAMP`] in format 0.
    pub timestamp_ms: i64,
    /// `None` is null.
    pub key: Option<&'a [u8]>,
    /// `None` is null.
    pub value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// The encoded size, including the offset and the size field.
    pub fn size(&self) -> usize {
        self.magic.overhead() + self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len)
    }

    /// Appends the encoded message.
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.write_header(out);
        for field in [self.key, self.value] {
            out.extend_from_slice(&field.map_or(-1, |field| field.len() as i32).to_be_bytes());
            out.extend_from_slice(field.unwrap_or_default());
        }
        seal(&mut out[start..]);
    }

    /// Appends the fields before the key. [`seal`] fills in the size and the CRC.
    pub(super) fn write_header(&self, out: &mut Vec<u8>) {
        let codec = self.compression.code() as u8;
        out.extend_from_slice(&self.offset.to_be_bytes());
        out.extend_from_slice(&[0; 8]);
        match self.magic {
            Magic::V0 => out.extend_from_slice(&[0, codec]),
            Magic::V1 => {
                let is_append_time = self.timestamp_type == TimestampType::LogAppendTime;
                out.extend_from_slice(&[1, if is_append_time { codec | APPEND_TIME_BIT } else { codec }]);
                out.extend_from_slice(&self.timestamp_ms.to_be_bytes());
            }
        }
    }

    pub(super) fn record(&self) -> NewRecord<'a> {
        NewRecord { timestamp_ms: self.timestamp_ms, key: self.key, value: self.value, headers: &[] }
    }
}

/// Fills in the size and the CRC of a complete message.
pub(super) fn seal(message: &mut [u8]) {
    let (size, crc) = ((message.len() - LOG_OVERHEAD_BYTES) as i32, crc32(&message[MAGIC_AT..]));
    message[8..LOG_OVERHEAD_BYTES].copy_from_slice(&size.to_be_bytes());
    message[LOG_OVERHEAD_BYTES..MAGIC_AT].copy_from_slice(&crc.to_be_bytes());
}

fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

/// Iterates over a message set and verifies each CRC. Does not open wrappers, and ends after the first error.
#[derive(Clone, Debug)]
pub struct Messages<'a> {
    rest: &'a [u8],
    index: i32,
}

impl<'a> Messages<'a> {
    /// The messages of `set`.
    pub fn new(set: &'a [u8]) -> Self {
        Self { rest: set, index: 0 }
    }

    fn read(&mut self, set: &'a [u8]) -> Result<Message<'a>, BatchError> {
        let (offset, bytes) = first_message(set)?;
        let stated = u32::from_be_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
        let magic = match bytes[MAGIC_AT] {
            0 => Magic::V0,
            1 => Magic::V1,
            magic => return Err(BatchError::UnsupportedMagic { magic: magic as i8 }),
        };
        let computed = crc32(&bytes[MAGIC_AT..]);
        if stated != computed {
            return Err(BatchError::BadChecksum { stated, computed });
        }
        let attributes = bytes[MAGIC_AT + 1];
        let malformed = |what| BatchError::Malformed { index: self.index, what };
        let compression = match Compression::from_code(i16::from(attributes & CODEC_BITS)) {
            Ok(Compression::Zstd) | Err(_) => {
                return Err(malformed("formats 0 and 1 do not have this codec"));
            }
            Ok(compression) => compression,
        };
        let mut fields = &bytes[MAGIC_AT + 2..];
        let timestamp_ms = match magic {
            Magic::V0 => NO_TIMESTAMP,
            Magic::V1 => {
                i64::from_be_bytes(take(&mut fields).ok_or_else(|| malformed("the timestamp is truncated"))?)
            }
        };
        let timestamp_type = match magic == Magic::V1 && attributes & APPEND_TIME_BIT != 0 {
            true => TimestampType::LogAppendTime,
            false => TimestampType::CreateTime,
        };
        let key = nullable(&mut fields).ok_or_else(|| malformed("the key has an invalid length"))?;
        let value = nullable(&mut fields).ok_or_else(|| malformed("the value has an invalid length"))?;
        self.rest = &set[bytes.len()..];
        self.index = self.index.saturating_add(1);
        Ok(Message { offset, magic, compression, timestamp_type, timestamp_ms, key, value })
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Message<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let set = std::mem::take(&mut self.rest);
        (!set.is_empty()).then(|| self.read(set))
    }
}

/// The offset and all bytes of the first message of `set`. They include at least the fields up to the attributes.
fn first_message(set: &[u8]) -> Result<(i64, &[u8]), BatchError> {
    let truncated = |need| BatchError::Truncated { have: set.len(), need };
    let mut fields = set;
    let offset = i64::from_be_bytes(take(&mut fields).ok_or_else(|| truncated(LOG_OVERHEAD_BYTES))?);
    let length = i32::from_be_bytes(take(&mut fields).ok_or_else(|| truncated(LOG_OVERHEAD_BYTES))?);
    let size = usize::try_from(length).ok().map(|length| length + LOG_OVERHEAD_BYTES);
    let size = size.filter(|size| *size >= Magic::V0.overhead()).ok_or(BatchError::BadLength { length })?;
    Ok((offset, set.get(..size).ok_or_else(|| truncated(size))?))
}

/// The offset and bytes of each message, up to the first one that is malformed. CRCs are not verified.
pub(super) fn split(mut set: &[u8]) -> impl Iterator<Item = (i64, &[u8])> {
    std::iter::from_fn(move || {
        let (offset, bytes) = first_message(set).ok()?;
        set = &set[bytes.len()..];
        Some((offset, bytes))
    })
}

/// Whether a message that [`split`] returned names a codec.
pub(super) fn is_wrapper(message: &[u8]) -> bool {
    message[MAGIC_AT + 1] & CODEC_BITS != 0
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, after) = rest.split_first_chunk::<N>()?;
    *rest = after;
    Some(*taken)
}

/// Reads a length and as many bytes. The outer `None` means that the field is malformed.
#[expect(clippy::option_option, reason = "null and malformed are different results")]
fn nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = i32::from_be_bytes(take(rest)?);
    if length == -1 {
        return Some(None);
    }
    let (field, after) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    *rest = after;
    Some(Some(field))
}

/// The messages at the start of a set that fit a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WholeMessages {
    /// Their total size.
    pub bytes: usize,
    /// Their number.
    pub count: u64,
    /// The offset after the last of them.
    pub end_offset: Option<i64>,
    /// The offset and size of the first message that does not fit.
    pub next: Option<(i64, usize)>,
}

/// Finds the messages at the start of `set` that together have at most `limit` bytes.
pub fn whole_messages(set: &[u8], limit: usize) -> WholeMessages {
    let mut whole = WholeMessages::default();
    for (offset, message) in split(set) {
        if whole.bytes + message.len() > limit {
            whole.next = Some((offset, message.len()));
            break;
        }
        whole.bytes += message.len();
        whole.count += 1;
        whole.end_offset = Some(offset.saturating_add(1));
    }
    whole
}

/// The first `bytes` bytes of a message of `size` bytes. A client that receives them learns that its fetch size is too small.
///
/// Clients never deliver such a message, so only its lengths are real. They make a decoder run out of bytes before it checks the CRC.
pub fn cut_off_message(magic: Magic, offset: i64, size: usize, bytes: usize) -> Vec<u8> {
    let length = |length: usize| i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes();
    let (compression, timestamp_type) = (Compression::None, TimestampType::CreateTime);
    let timestamp_ms = NO_TIMESTAMP;
    let mut out = Vec::with_capacity(bytes);
    Message { offset, magic, compression, timestamp_type, timestamp_ms, key: None, value: None }
        .write_header(&mut out);
    out[8..LOG_OVERHEAD_BYTES].copy_from_slice(&length(size.saturating_sub(LOG_OVERHEAD_BYTES)));
    out.extend_from_slice(&(-1i32).to_be_bytes());
    out.extend_from_slice(&length(size.saturating_sub(magic.overhead())));
    out.resize(bytes.min(size.saturating_sub(1)), 0);
    out
}
