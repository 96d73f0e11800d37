//! The wire format of frames.
//!
//! ```text
//!   payload length u32 | kind u8 | channel u8 | 0 u16 | id u64 | CRC32C u32 | payload
//! ```
//!
//! Integers are big-endian. The CRC covers the rest of the frame, or only the header if the payload has its
//! own checksum. Over TLS, the CRC is 0.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub(crate) const HEADER_BYTES: usize = 20;
const CRC_AT: usize = 16;
/// Large enough to receive many small frames with one read.
const READ_BYTES: usize = 16 << 10;
/// The most memory that a frame's announced length can reserve before its bytes arrive. WAL frames fit.
const TRUSTED_BYTES: usize = 1 << 20;
/// The size of the first write when a large piece is passed to TLS.
///
/// WAL frames are page-aligned, and the TLS records into which they are copied nearly are. On AMD Zen 3 and
/// 4, `rep movsb` is an order of magnitude slower between nearly equal page offsets, and many versions of
/// glibc's `memcpy` use it (bug 30994). A shift by half a page avoids this.
const HALF_PAGE: usize = 2 << 10;
/// The payload of [`Kind::Opened`] from a peer that supports [`Kind::Checked`]. Older builds send no payload.
pub(crate) const KNOWS_CHECKED: &[u8] = &[1];
/// The maximum size of a TLS record. Pieces up to this size are not split.
const TLS_RECORD: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// First frame each way.
    Hello = 1,
    /// Sent instead of a response if the request was not processed. The payload is the reason as text.
    Declined = 2,
    Request = 3,
    Reply = 4,
    /// A keepalive from an idle side. It has no response.
    Ping = 5,
    /// Opens a stream; answered by `Opened` or `Declined`.
    Open = 6,
    Opened = 7,
    Data = 8,
    /// The sender's direction of a stream is complete.
    End = 9,
    /// The connection is closed on purpose.
    Goodbye = 10,
    /// Like `Data`, for a payload with its own checksum, which the receiver verifies.
    Checked = 11,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        use Kind::*;
        [Hello, Declined, Request, Reply, Ping, Open, Opened, Data, End, Goodbye, Checked]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }

    /// The checksum of a frame whose payload consists of several pieces.
    fn checksum<'a>(self, header: &[u8], payload: impl IntoIterator<Item = &'a [u8]>) -> u32 {
        let header = crc32c::crc32c(header);
        match self {
            Self::Checked => header,
            _ => payload.into_iter().fold(header, crc32c::crc32c_append),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    pub(crate) channel: u8,
    pub(crate) id: u64,
    pub(crate) length: usize,
}

/// An outgoing frame. The pieces of its payload are never concatenated.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) channel: u8,
    pub(crate) id: u64,
    pub(crate) payload: Payload,
}

/// One piece is by far the most common.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    One(Bytes),
    Many(Vec<Bytes>),
}

impl Payload {
    fn pieces(&self) -> &[Bytes] {
        match self {
            Self::One(piece) => std::slice::from_ref(piece),
            Self::Many(pieces) => pieces,
        }
    }

    fn into_pieces(self) -> impl Iterator<Item = Bytes> {
        let (one, many) = match self {
            Self::One(piece) => (Some(piece), Vec::new()),
            Self::Many(pieces) => (None, pieces),
        };
        one.into_iter().chain(many)
    }

    pub(crate) fn len(&self) -> usize {
        self.pieces().iter().map(Bytes::len).sum()
    }
}

impl Frame {
    pub(crate) fn bare(kind: Kind) -> Self {
        Self::new(kind, 0, 0, Bytes::new())
    }

    pub(crate) fn new(kind: Kind, channel: u8, id: u64, payload: Bytes) -> Self {
        Self { kind, channel, id, payload: Payload::One(payload) }
    }

    fn header(&self, sealed: bool) -> Bytes {
        let length = u32::try_from(self.payload.len()).expect("payloads are limited by their channel");
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(&length.to_be_bytes());
        header[4] = self.kind as u8;
        header[5] = self.channel;
        header[8..CRC_AT].copy_from_slice(&self.id.to_be_bytes());
        if !sealed {
            let crc = self.kind.checksum(&header[..CRC_AT], self.payload.pieces().iter().map(AsRef::as_ref));
            header[CRC_AT..].copy_from_slice(&crc.to_be_bytes());
        }
        Bytes::copy_from_slice(&header)
    }
}

/// Writes frames; pieces go out by vectored writes, uncopied.
pub(crate) struct FrameWriter<W> {
    io: W,
    sealed: bool,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(crate) fn new(io: W, sealed: bool) -> Self {
        Self { io, sealed }
    }

    /// Writes all of `frames`. Not cancel-safe: a frame may have been written in part.
    pub(crate) async fn write(&mut self, frames: impl IntoIterator<Item = Frame>) -> io::Result<()> {
        let mut pieces = Pieces(VecDeque::new());
        for frame in frames {
            pieces.push(frame.header(self.sealed));
            for mut piece in frame.payload.into_pieces() {
                if self.sealed && piece.len() > TLS_RECORD {
                    pieces.push(piece.split_to(HALF_PAGE));
                    self.io.write_all_buf(&mut pieces).await?;
                }
                pieces.push(piece);
            }
        }
        self.io.write_all_buf(&mut pieces).await?;
        self.io.flush().await
    }

    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.io.shutdown().await
    }
}

/// Pieces to be written in order; none is empty.
struct Pieces(VecDeque<Bytes>);

impl Pieces {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.0.push_back(piece);
        }
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.0.front().map_or(&[], |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let filled = slices.iter_mut().zip(&self.0);
        filled.map(|(slice, piece)| *slice = IoSlice::new(piece)).count()
    }

    fn has_remaining(&self) -> bool {
        !self.0.is_empty()
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let front = self.0.front_mut().expect("no more is consumed than remains");
            if count < front.len() {
                return front.advance(count);
            }
            count -= front.len();
            self.0.pop_front();
        }
    }
}

/// Reads frames. A payload is a slice of what the socket was read into.
pub(crate) struct FrameReader<R> {
    io: R,
    sealed: bool,
    buffer: BytesMut,
    /// The idle timeout.
    silence: Option<Duration>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(io: R, sealed: bool) -> Self {
        Self { io, sealed, buffer: BytesMut::new(), silence: None }
    }

    /// Makes reads fail with `TimedOut` if no bytes arrive for `limit`.
    pub(crate) fn limit_silence(&mut self, limit: Duration) {
        self.silence = Some(limit);
    }

    /// The next frame, or `None` if the other side closed between two frames. Cancel-safe.
    ///
    /// `limit` returns the largest payload that a header may announce.
    ///
    /// # Errors
    /// A socket error, or `InvalidData` for a malformed frame.
    pub(crate) async fn read(
        &mut self,
        limit: impl Fn(&Header) -> usize,
    ) -> io::Result<Option<(Header, Bytes)>> {
        loop {
            let missing = match self.header()? {
                None => READ_BYTES,
                Some(header) => {
                    let limit = limit(&header);
                    if header.length > limit {
                        return Err(invalid(format!(
                            "a frame of {} bytes exceeds the limit of {limit} bytes",
                            header.length
                        )));
                    }
                    let whole = HEADER_BYTES + header.length;
                    if self.buffer.len() >= whole {
                        return self.take(header, whole).map(Some);
                    }
                    whole - self.buffer.len()
                }
            };
            // For a large frame, the buffer grows in proportion to the bytes received.
            let room = missing.min(self.buffer.len().max(TRUSTED_BYTES));
            // Reserving more than a nearly complete frame needs would copy all of it.
            if self.buffer.capacity() - self.buffer.len() < room {
                self.buffer.reserve(room.max(READ_BYTES));
            }
            let read = self.io.read_buf(&mut self.buffer);
            let read = match self.silence {
                None => read.await?,
                Some(limit) => tokio::time::timeout(limit, read).await.map_err(|_| {
                    io::Error::new(io::ErrorKind::TimedOut, format!("no data received for {limit:?}"))
                })??,
            };
            if read == 0 {
                return match self.buffer.is_empty() {
                    true => Ok(None),
                    false => Err(io::ErrorKind::UnexpectedEof.into()),
                };
            }
        }
    }

    fn header(&self) -> io::Result<Option<Header>> {
        let Some(mut bytes) = self.buffer.get(..HEADER_BYTES) else { return Ok(None) };
        let length = bytes.get_u32() as usize;
        let kind = bytes.get_u8();
        let kind = Kind::from_byte(kind).ok_or_else(|| invalid(format!("unknown frame type {kind}")))?;
        let channel = bytes.get_u8();
        bytes.advance(2);
        Ok(Some(Header { kind, channel, id: bytes.get_u64(), length }))
    }

    fn take(&mut self, header: Header, whole: usize) -> io::Result<(Header, Bytes)> {
        let frame = self.buffer.split_to(whole).freeze();
        if !self.sealed {
            let (expected, found) = (
                (&frame[CRC_AT..HEADER_BYTES]).get_u32(),
                header.kind.checksum(&frame[..CRC_AT], [&frame[HEADER_BYTES..]]),
            );
            if expected != found {
                return Err(invalid(format!(
                    "frame checksum mismatch: computed CRC32C {found:08x}, expected {expected:08x}"
                )));
            }
        }
        Ok((header, frame.slice(HEADER_BYTES..)))
    }
}

pub(crate) fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn written(frames: Vec<Frame>, sealed: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        FrameWriter::new(&mut bytes, sealed).write(frames).await.expect("a vector takes all");
        bytes
    }

    fn data(pieces: &[&'static [u8]]) -> Frame {
        let payload = Payload::Many(pieces.iter().map(|piece| Bytes::from_static(piece)).collect());
        Frame { kind: Kind::Data, channel: 7, id: 9, payload }
    }

    #[tokio::test]
    async fn frames_round_trip_in_order() {
        for sealed in [false, true] {
            let bytes = written(vec![data(&[b"ab", b"", b"cde"]), Frame::bare(Kind::Ping)], sealed).await;
            let mut reader = FrameReader::new(&*bytes, sealed);
            let (header, payload) = reader.read(|_| 5).await.expect("well-formed").expect("a frame");
            assert_eq!((header.kind, header.channel, header.id), (Kind::Data, 7, 9));
            assert_eq!(payload, "abcde");
            let (header, payload) = reader.read(|_| 5).await.expect("well-formed").expect("a frame");
            assert_eq!((header.kind, payload.len()), (Kind::Ping, 0));
            assert!(reader.read(|_| 5).await.expect("closed in between").is_none());
        }
    }

    /// Uses sizes around the threshold above which a piece is split for TLS.
    #[tokio::test]
    async fn a_large_piece_round_trips() {
        for length in [TLS_RECORD - 1, TLS_RECORD, TLS_RECORD + 1, 3 * TLS_RECORD + 7] {
            let piece = Bytes::from_iter((0..length).map(|at| (at % 251) as u8));
            let payload = Payload::Many(vec![Bytes::from_static(b"before"), piece.clone(), piece.clone()]);
            for sealed in [false, true] {
                let frame = Frame { payload: payload.clone(), ..data(&[]) };
                let bytes = written(vec![frame, Frame::bare(Kind::Ping)], sealed).await;
                let mut reader = FrameReader::new(&*bytes, sealed);
                let (_, read) = reader.read(|_| usize::MAX).await.expect("well-formed").expect("a frame");
                assert!(read == [&b"before"[..], &piece, &piece].concat(), "{length} bytes");
                let (header, _) = reader.read(|_| 0).await.expect("well-formed").expect("a frame");
                assert_eq!(header.kind, Kind::Ping);
            }
        }
    }

    #[tokio::test]
    async fn every_flipped_bit_is_found() {
        let bytes = written(vec![data(&[b"payload"])], false).await;
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = FrameReader::new(&*damaged, false).read(|_| 64).await;
            assert!(read.is_err(), "bit {bit}");
        }
    }

    #[tokio::test]
    async fn a_payload_with_its_own_checksum_is_not_checksummed_again() {
        let frame = Frame { kind: Kind::Checked, ..data(&[b"payload"]) };
        let bytes = written(vec![frame], false).await;
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = FrameReader::new(&*damaged, false).read(|_| 64).await;
            assert_eq!(read.is_err(), bit < HEADER_BYTES * 8, "bit {bit}");
        }
    }

    #[tokio::test]
    async fn a_frame_over_the_limit_is_refused_by_its_header() {
        let bytes = written(vec![data(&[b"payload"])], false).await;
        let error = FrameReader::new(&bytes[..HEADER_BYTES], false).read(|_| 6).await.expect_err("too large");
        assert_eq!(error.to_string(), "a frame of 7 bytes exceeds the limit of 6 bytes");
    }

    #[tokio::test]
    async fn a_truncated_frame_is_an_unexpected_eof() {
        let bytes = written(vec![data(&[b"payload"])], false).await;
        let error = FrameReader::new(&bytes[..bytes.len() - 1], false).read(|_| 64).await.expect_err("cut");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
