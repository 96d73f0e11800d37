//! Encoded responses. A response consists of parts, some of which are shared with caches.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use crate::budget::Claim;
use crate::throttle::ThrottleTime;

/// Sent bytes of one response: its size, its header and its body.
#[derive(Debug)]
pub struct Reply {
    pub(crate) parts: Vec<Bytes>,
    pub(crate) bytes: usize,
    /// Memory that its parts hold.
    pub(crate) claims: [Claim; 2],
    /// How long the connection is muted (KIP-219). This also throttles clients that ignore the reply's throttle time.
    pub(crate) pause: Duration,
}

impl Reply {
    /// Sends nothing. It keeps the place and the memory of a request that has no response until the request is complete.
    pub(crate) fn none() -> Self {
        Self { parts: Vec::new(), bytes: 0, claims: Default::default(), pause: Duration::ZERO }
    }
}

/// Builds a reply without copying its shared parts.
#[derive(Debug)]
pub(crate) struct ReplyBuilder {
    parts: Vec<Bytes>,
    /// Bytes in `parts`.
    shared: usize,
    tail: BytesMut,
    /// Bytes before the body.
    head: usize,
    /// See [`Reply::pause`].
    pause: Duration,
}

/// The maximum size of a response. Clients would reject a larger one (librdkafka's `receive.message.max.bytes` is 100 MB).
const MAX_BYTES: usize = 128 << 20;

/// Smaller parts are copied into one buffer, because `writev` accepts a limited number of parts and each costs kernel time.
const SHARED_FROM: usize = 512;
/// Copied parts go into buffers of this size. A single growing buffer would be copied repeatedly, into pages that the kernel must clear.
const COPY_BUFFER_BYTES: usize = 64 << 10;

/// Which response header a reply carries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyHeader {
    pub(crate) correlation_id: i32,
    /// Version 1 of the header, with a (here always empty) tagged section.
    pub(crate) tagged: bool,
}

impl ReplyBuilder {
    /// Begins a reply with its header. `capacity` estimates its size without the shared parts.
    pub(crate) fn new(header: ReplyHeader, capacity: usize) -> Self {
        let mut tail = BytesMut::with_capacity(capacity + 16);
        // The size is patched in `finish`.
        tail.put_i32(0);
        tail.put_i32(header.correlation_id);
        if header.tagged {
            tail.put_u8(0);
        }
        let head = tail.len();
        Self { parts: Vec::new(), shared: 0, tail, head, pause: Duration::ZERO }
    }

    /// Sets the throttle time, for which the connection is also muted.
    pub(crate) fn pause(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Writes the throttle time.
    pub(crate) fn put_throttle_time(&mut self) {
        self.tail.put_i32(throttle_ms(self.pause));
    }

    /// Sets the throttle time in a body that is already encoded.
    fn patch_throttle_time(&mut self, place: ThrottleTime, tagged: bool) {
        let at = match place {
            ThrottleTime::At(at) => self.head + at,
            ThrottleTime::Last => self.tail.len() - 4 - usize::from(tagged),
            ThrottleTime::Absent => return,
        };
        self.tail[at..at + 4].copy_from_slice(&throttle_ms(self.pause).to_be_bytes());
    }

    /// The buffer to which fields are appended.
    pub(crate) fn tail(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends bytes by reference; a few bytes are copied, which costs less than a part of their own.
    pub(crate) fn share(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_FROM {
            if self.tail.len() + bytes.len() > COPY_BUFFER_BYTES {
                self.end_tail();
                self.tail.reserve(COPY_BUFFER_BYTES);
            }
            self.tail.extend_from_slice(&bytes);
            return;
        }
        self.end_tail();
        self.shared += bytes.len();
        self.parts.push(bytes);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            let written = self.tail.split().freeze();
            self.shared += written.len();
            self.parts.push(written);
        }
    }

    /// The reply with its size filled in; `None` if it does not fit Kafka's four-byte size.
    pub(crate) fn finish(mut self) -> Option<Reply> {
        let bytes = self.shared + self.tail.len();
        let size = i32::try_from(bytes - 4).ok()?.to_be_bytes();
        if self.parts.is_empty() {
            self.tail[..4].copy_from_slice(&size);
        } else {
            // The first part shares its allocation with the tail by now: replace its place holder.
            self.parts[0].advance(4);
            self.parts.insert(0, Bytes::copy_from_slice(&size));
        }
        if !self.tail.is_empty() {
            self.parts.push(self.tail.freeze());
        }
        Some(Reply { parts: self.parts, bytes, claims: Default::default(), pause: self.pause })
    }
}

/// A size-prefixed frame without a response header.
pub(crate) fn bare(bytes: Bytes) -> Reply {
    let mut size = BytesMut::with_capacity(4);
    size.put_u32(u32::try_from(bytes.len()).expect("it is as short as what it answers"));
    let total = bytes.len() + 4;
    Reply {
        parts: vec![size.freeze(), bytes],
        bytes: total,
        claims: Default::default(),
        pause: Duration::ZERO,
    }
}

/// Converts a pause to `throttle_time_ms`.
pub(crate) fn throttle_ms(pause: Duration) -> i32 {
    i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
}

/// The object-safe form of [`Encodable`], so that the code around the encoder is compiled once for all responses.
pub(crate) trait Response {
    fn size(&self, version: i16) -> Result<usize, String>;
    fn write(&self, out: &mut BytesMut, version: i16) -> Result<(), String>;
}

impl<M: Encodable> Response for M {
    fn size(&self, version: i16) -> Result<usize, String> {
        self.compute_size(version).map_err(reason)
    }

    fn write(&self, out: &mut BytesMut, version: i16) -> Result<(), String> {
        self.encode(out, version).map_err(reason)
    }
}

/// Unlike a closure, this function has the same type for all responses.
fn reason(error: impl ToString) -> String {
    error.to_string()
}

/// Encodes a `kafka-protocol` response with its throttle time.
///
/// # Errors
/// The message sets a field that its version does not have, or is too large: a bug of the handler.
pub(crate) fn encode(
    header: ReplyHeader,
    version: i16,
    message: &dyn Response,
    (pause, place): (Duration, ThrottleTime),
) -> Result<Reply, String> {
    let size = size_of(version, message)?;
    let mut builder = ReplyBuilder::new(header, size).pause(pause);
    message.write(builder.tail(), version)?;
    if !pause.is_zero() {
        builder.patch_throttle_time(place, header.tagged);
    }
    builder.finish().ok_or_else(|| format!("a response of {size} bytes exceeds the maximum frame size"))
}

/// Like [`encode`], for a body that is encoded already. The body is copied.
pub(crate) fn from_body(
    header: ReplyHeader,
    body: &[u8],
    (pause, place): (Duration, ThrottleTime),
) -> Result<Reply, String> {
    let mut builder = ReplyBuilder::new(header, body.len()).pause(pause);
    builder.tail().put_slice(body);
    builder.patch_throttle_time(place, header.tagged);
    builder
        .finish()
        .ok_or_else(|| format!("a response of {} bytes exceeds the maximum frame size", body.len()))
}

/// Encodes a message without a header, for several replies.
///
/// # Errors
/// As for [`encode`].
pub(crate) fn body(version: i16, message: &dyn Response) -> Result<Bytes, String> {
    let mut body = BytesMut::with_capacity(size_of(version, message)?);
    message.write(&mut body, version)?;
    Ok(body.freeze())
}

fn size_of(version: i16, message: &dyn Response) -> Result<usize, String> {
    let size = message.size(version)?;
    if size > MAX_BYTES {
        return Err(format!(
            "its size of {size} bytes exceeds the limit of {MAX_BYTES}: request less data at a time"
        ));
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_counts_shared_and_written_parts() {
        let mut builder = ReplyBuilder::new(ReplyHeader { correlation_id: 7, tagged: true }, 0);
        builder.tail().put_u8(1);
        let records = vec![9; SHARED_FROM];
        builder.share(Bytes::from(records.clone()));
        builder.share(Bytes::from_static(b"few"));
        builder.share(Bytes::new());
        builder.tail().put_u8(2);
        let reply = builder.finish().expect("small");
        assert_eq!(reply.parts.len(), 4, "size, head, records, rest");
        let bytes = reply.parts.concat();
        let size = u32::try_from(bytes.len() - 4).expect("small").to_be_bytes();
        assert_eq!(bytes, [&size[..], &[0, 0, 0, 7, 0, 1], &records, b"few", &[2]].concat());
        assert_eq!(reply.bytes, bytes.len());
    }
}
