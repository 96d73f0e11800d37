//! Converts a produced message set to a record batch.

use std::borrow::Cow;

use bytes::BytesMut;
use twox_hash::XxHash32;

use super::message::{MAGIC_AT, Magic, Message, Messages, is_wrapper, split};
use crate::error::BatchError;
use crate::header::TimestampType;
use crate::rules::{Rules, TargetCompression};
use crate::{BatchBuilder, Compression, CompressionError, decompress};

/// Whether `records` begin with a message of format 0 or 1.
pub fn is_message_set(records: &[u8]) -> bool {
    records.get(MAGIC_AT).is_some_and(|magic| *magic < 2)
}

/// Whether converting `set` requires decompression.
pub fn has_wrapper(set: &[u8]) -> bool {
    split(set).any(|(_, message)| is_wrapper(message))
}

/// Converts a message set to one batch as a current producer would send it. The batch must still pass the [`Validator`](crate::Validator).
///
/// All wrappers together may decompress to `rules.decompress_limit` bytes. The conversion takes a small multiple of the decompressed
/// size in memory.
///
/// # Errors
/// The set is malformed, or exceeds a size limit of `rules`.
pub fn to_batch(set: &[u8], rules: &Rules) -> Result<BytesMut, BatchError> {
    let check_size = |size| match rules.max_message_bytes {
        max if size > max => Err(BatchError::TooLarge { size, max }),
        _ => Ok(()),
    };
    let mut builder = BatchBuilder::new(Compression::None);
    let (mut source, mut left) = (Compression::None, rules.decompress_limit);
    for message in Messages::new(set) {
        let message = message?;
        check_size(message.size())?;
        if message.compression == Compression::None {
            builder.push(message.record());
            continue;
        }
        source = message.compression;
        let inner = unwrap(&message, left).map_err(|error| match error {
            CompressionError::TooLarge { .. } => CompressionError::TooLarge { limit: rules.decompress_limit },
            error => error,
        })?;
        left -= inner.len();
        push_inner(&mut builder, &message, &inner)?;
    }
    if builder.is_empty() {
        return Err(BatchError::Empty);
    }
    // Using the topic's codec here saves the validator a second compression. However, it accepts zstd only from newer requests.
    let (codec, level) = match rules.compression {
        TargetCompression::Codec(codec, level) if codec != Compression::Zstd => (codec, level),
        _ => (source, None),
    };
    if codec == Compression::None {
        check_size(builder.plain_size())?;
    }
    let batch = builder.compression(codec, level).build();
    check_size(batch.len())?;
    Ok(batch)
}

/// Adds the messages of a wrapper. Their offsets are ignored, because clients number them in many ways.
fn push_inner(builder: &mut BatchBuilder, wrapper: &Message<'_>, inner: &[u8]) -> Result<(), BatchError> {
    let malformed =
        |builder: &BatchBuilder, what| BatchError::Malformed { index: builder.len() as i32, what };
    if inner.is_empty() {
        return Err(malformed(builder, "the compressed message contains no messages"));
    }
    for message in Messages::new(inner) {
        let mut message = message?;
        if message.compression != Compression::None {
            return Err(malformed(builder, "a compressed message contains another compressed message"));
        }
        if wrapper.timestamp_type == TimestampType::LogAppendTime {
            message.timestamp_ms = wrapper.timestamp_ms;
        }
        builder.push(message.record());
    }
    Ok(())
}

pub(super) fn unwrap(wrapper: &Message<'_>, limit: usize) -> Result<Vec<u8>, CompressionError> {
    let mut packed = Cow::Borrowed(wrapper.value.unwrap_or_default());
    if (wrapper.magic, wrapper.compression) == (Magic::V0, Compression::Lz4) {
        correct_lz4_header(packed.to_mut());
    }
    decompress(wrapper.compression, &packed, limit)
}

/// In format 0, most clients include the frame's magic number in the header checksum (KIP-57). The wrapper's CRC covers the header
/// anyway, so the checksum is replaced with the correct one.
fn correct_lz4_header(frame: &mut [u8]) {
    const FLAGS_AT: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 1 << 3;
    let Some(flags) = frame.get(FLAGS_AT) else { return };
    let checksum_at = FLAGS_AT + if flags & HAS_CONTENT_SIZE == 0 { 2 } else { 10 };
    if checksum_at < frame.len() {
        frame[checksum_at] = (XxHash32::oneshot(0, &frame[FLAGS_AT..checksum_at]) >> 8) as u8;
    }
}
