//! Locates the fields of a record without copying them.

use std::ops::Range;

use crate::varint;

/// The parts of one record, as positions in the records section.
pub(crate) struct Layout {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    /// The position after the offset delta, where the key, value and headers follow.
    pub(crate) rest: usize,
    pub(crate) key: Option<Range<usize>>,
    pub(crate) value: Option<Range<usize>>,
    /// Header count and position of the first header.
    pub(crate) headers: (usize, usize),
    /// The position after the record.
    pub(crate) end: usize,
}

/// Reads the record that starts at `start`; its headers are left to [`walk_headers`]. Nothing is allocated, and every
/// length is checked against the bytes that are there. The error says which part is wrong.
#[inline]
pub(crate) fn record(bytes: &[u8], start: usize) -> Result<Layout, &'static str> {
    let mut at = start;
    let length = varint::read_i32(bytes, &mut at).ok_or("the record length is truncated")?;
    let length = usize::try_from(length).map_err(|_| "the record length is negative")?;
    let end = at.checked_add(length).filter(|end| *end <= bytes.len()).ok_or("the record is truncated")?;
    let bytes = &bytes[..end];
    // Skip the attributes byte, which Kafka does not use.
    at += 1;
    let timestamp_delta = varint::read_i64(bytes, &mut at).ok_or("the timestamp delta is truncated")?;
    let offset_delta = varint::read_i32(bytes, &mut at).ok_or("the offset delta is truncated")?;
    let rest = at;
    let key = nullable(bytes, &mut at).ok_or("the key has an invalid length")?;
    let value = nullable(bytes, &mut at).ok_or("the value has an invalid length")?;
    let count = varint::read_i32(bytes, &mut at).ok_or("the header count is truncated")?;
    let count = usize::try_from(count).map_err(|_| "the header count is negative")?;
    // A header takes two bytes or more.
    if count > (end - at) / 2 {
        return Err("the header count is too large for the size of the record");
    }
    if count == 0 && at != end {
        return Err("the record length exceeds the size of its fields");
    }
    Ok(Layout { timestamp_delta, offset_delta, rest, key, value, headers: (count, at), end })
}

/// Walks the headers of `layout` and gives each one's key and value to `each`.
pub(crate) fn walk_headers(
    bytes: &[u8],
    layout: &Layout,
    mut each: impl FnMut(Range<usize>, Option<Range<usize>>),
) -> Result<(), &'static str> {
    let bytes = &bytes[..layout.end];
    let (count, mut at) = layout.headers;
    for _ in 0..count {
        let key = nullable(bytes, &mut at).flatten().ok_or("a header key has an invalid length")?;
        let value = nullable(bytes, &mut at).ok_or("a header value has an invalid length")?;
        each(key, value);
    }
    if at == layout.end { Ok(()) } else { Err("the record length exceeds the size of its fields") }
}

/// Appends a record of `section` with another timestamp delta.
pub(crate) fn put_record(out: &mut Vec<u8>, section: &[u8], layout: &Layout, timestamp_delta: i64) {
    put(out, &section[layout.rest..layout.end], timestamp_delta, i64::from(layout.offset_delta));
}

/// Appends a record whose key, value and headers are `rest`.
pub(crate) fn put(out: &mut Vec<u8>, rest: &[u8], timestamp_delta: i64, offset_delta: i64) {
    let length = 1 + varint::size(timestamp_delta) + varint::size(offset_delta) + rest.len();
    varint::write(out, length as i64);
    out.push(0);
    varint::write(out, timestamp_delta);
    varint::write(out, offset_delta);
    out.extend_from_slice(rest);
}

/// Copies a validated records section, and renumbers its offsets from 0.
pub(crate) fn numbered(section: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(section.len());
    let mut at = 0;
    for offset_delta in 0i64.. {
        let Some(layout) = (at < section.len()).then(|| record(section, at)) else { break };
        let layout = layout.expect("the section was walked before");
        put(&mut out, &section[layout.rest..layout.end], layout.timestamp_delta, offset_delta);
        at = layout.end;
    }
    out
}

/// Reads a length-prefixed field, where length -1 is null. The outer `None` means that the field is malformed
/// or truncated.
#[inline]
#[expect(clippy::option_option, reason = "null and malformed are different answers")]
fn nullable(bytes: &[u8], at: &mut usize) -> Option<Option<Range<usize>>> {
    let length = varint::read_i32(bytes, at)?;
    if length == -1 {
        return Some(None);
    }
    let end = at.checked_add(usize::try_from(length).ok()?).filter(|end| *end <= bytes.len())?;
    let range = *at..end;
    *at = end;
    Some(Some(range))
}
