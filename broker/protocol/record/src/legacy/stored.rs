//! Converts messages that another cluster has stored to record batches with the same offsets.

use bytes::BytesMut;

use super::message::{Magic, Message, Messages};
use super::up::{is_message_set, unwrap};
use crate::error::BatchError;
use crate::header::{BatchHeader, TimestampType};
use crate::{BatchBuilder, Compression, MAX_DECOMPRESSED_BYTES, patch_offset_and_epoch};

/// Uncompressed messages are collected into batches of about this size.
const BATCH_BYTES: usize = 64 << 10;

/// Converts the first wrapper of `set`, or its first uncompressed messages. Returns the batch, unless all its records are before `from`,
/// and the number of bytes that were consumed.
pub(crate) fn stored_batch(set: &[u8], from: i64) -> Result<(Option<BytesMut>, usize), BatchError> {
    let read = |at: usize| Messages::new(&set[at..]).next().unwrap_or(Err(BatchError::Empty));
    let first = read(0)?;
    let mut used = first.size();
    if first.compression != Compression::None {
        let inner = unwrap(&first, MAX_DECOMPRESSED_BYTES)?;
        return Ok((build(&first, &inner_messages(&first, &inner)?, from)?, used));
    }
    let mut messages = vec![first];
    while used < BATCH_BYTES && is_message_set(&set[used..]) {
        // A message that cannot be read is reported when it comes first.
        let Some(next) = read(used).ok().filter(|next| joins(&first, next)) else { break };
        used += next.size();
        messages.push(next);
    }
    Ok((build(&first, &messages, from)?, used))
}

/// Whether two uncompressed messages can be in one batch, which has a single append time.
fn joins(first: &Message<'_>, next: &Message<'_>) -> bool {
    next.compression == Compression::None
        && next.timestamp_type == first.timestamp_type
        && (first.timestamp_type == TimestampType::CreateTime || next.timestamp_ms == first.timestamp_ms)
        && i32::try_from(next.offset.saturating_sub(first.offset)).is_ok()
}

/// The messages of a wrapper, with absolute offsets.
fn inner_messages<'a>(wrapper: &Message<'_>, inner: &'a [u8]) -> Result<Vec<Message<'a>>, BatchError> {
    // A response can be cut off, but the contents of a wrapper cannot.
    let malformed = BatchError::Malformed { index: 0, what: "a compressed message is damaged" };
    let mut messages: Vec<_> = Messages::new(inner).collect::<Result<_, _>>().map_err(|_| malformed)?;
    // In format 1, the offsets are relative, and the wrapper has the offset of the last message. Some producers left it at 0.
    let base = match messages.last() {
        Some(last) if wrapper.magic == Magic::V1 && wrapper.offset != 0 => {
            wrapper.offset.saturating_sub(last.offset)
        }
        _ => 0,
    };
    for message in &mut messages {
        message.offset = message.offset.saturating_add(base);
    }
    Ok(messages)
}

/// `outer` provides the codec and the type of the timestamps.
fn build(outer: &Message<'_>, messages: &[Message<'_>], from: i64) -> Result<Option<BytesMut>, BatchError> {
    let mut wanted = messages.iter().filter(|message| message.offset >= from).peekable();
    let Some(base_offset) = wanted.peek().map(|first| first.offset) else { return Ok(None) };
    let (mut builder, mut next) = (BatchBuilder::new(outer.compression), 0);
    for message in wanted {
        let delta = i32::try_from(message.offset.saturating_sub(base_offset)).ok();
        let delta = delta.filter(|delta| (next..i32::MAX).contains(delta));
        let delta =
            delta.ok_or(BatchError::Malformed { index: next, what: "the offsets do not increase" })?;
        builder.skip_to(delta);
        builder.push(message.record());
        next = delta + 1;
    }
    let mut batch = builder.build();
    if outer.timestamp_type == TimestampType::LogAppendTime {
        BatchHeader::parse(&batch)?.patch_timestamp(&mut batch, outer.timestamp_type, outer.timestamp_ms);
    }
    patch_offset_and_epoch(&mut batch, base_offset, -1);
    Ok(Some(batch))
}
