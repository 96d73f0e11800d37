//! Reads owners' frames back from the mirror's log.
//!
//! Only the blocks that contain a frame are read, and not the whole frame of the log around it, which may consist mostly of other owners'
//! data. The owner's checksums verify the bytes, and the header checksum that the mirror remembers identifies the frame. A read therefore
//! cannot return other bytes, even if the file was reused while the read was in flight.

use std::collections::VecDeque;
use std::ops::Range;
use std::slice;
use std::time::Duration;

use aquifer_disk::{AlignedBuf, BLOCK, DiskError, Pending};
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::copy::StoredFrame;
use super::entry::Frame;
use crate::frame::MAX_FRAME;
use crate::index::Extent;
use crate::{Lsn, Wal, WalDead};

/// Extents that are at most this far apart share a disk read.
const MAX_GAP: u64 = 32 << 10;
/// Maximum size of a disk read. Every extent fits, as it is a part of one frame of the log.
const MAX_SPAN: u64 = MAX_FRAME as u64;
/// Maximum number of calls that read at a time. With the next two limits, it leaves most of the disk's queue to the writes of live owners.
const READERS: usize = 2;
/// Maximum number of disk reads that one call has in flight.
const READS_IN_FLIGHT: usize = 8;
/// A call starts no further disk read while this many bytes are in flight.
const BYTES_IN_FLIGHT: usize = 2 << 20;
/// After this time a call returns the frames that it has, so that a slow disk does not make a takeover's request time out.
const TIME_LIMIT: Duration = Duration::from_millis(500);

/// Why frames were not read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The log does not have the frame at this place. This is damage only if the place is still needed.
    Unreadable { place: Lsn, cause: String },
    /// The log was closed, or its device has failed.
    Ended(WalDead),
}

/// Reads frames from a running log.
#[derive(Debug)]
pub(super) struct FrameReader<T> {
    wal: Wal<T>,
    readers: Semaphore,
}

impl<T: Send + 'static> FrameReader<T> {
    /// A reader for the records that are appended to `wal` from now on.
    pub(super) fn new(wal: Wal<T>) -> Self {
        wal.index().enable();
        Self { wal, readers: Semaphore::new(READERS) }
    }

    /// Reads and verifies frames whose places are committed. Returns a prefix of `wanted`, which is empty only if `wanted` is.
    pub(super) async fn read(&self, wanted: &[StoredFrame]) -> Result<Vec<Frame>, ReadError> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let deadline = Instant::now() + TIME_LIMIT;
        let _permit = self.readers.acquire().await.expect("the semaphore is never closed");
        let on_disk = wanted.iter().filter(|stored| stored.recovered.is_none());
        let mut payloads = self.payloads(&on_disk.map(|stored| stored.place).collect::<Vec<_>>())?;
        let mut frames = Vec::with_capacity(wanted.len());
        for stored in wanted {
            let bytes = match &stored.recovered {
                Some(bytes) => Ok(bytes.clone()),
                None => payloads.next(stored).await,
            };
            let frame = match bytes.and_then(|bytes| self.verify(stored, bytes)) {
                // The error may be transient, or concern only other entries that shared the disk read.
                Err(ReadError::Unreadable { .. }) => {
                    frames.push(self.read_alone(stored).await?);
                    break;
                }
                frame => frame?,
            };
            frames.push(frame);
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(frames)
    }

    async fn read_alone(&self, stored: &StoredFrame) -> Result<Frame, ReadError> {
        let bytes = self.payloads(slice::from_ref(&stored.place))?.next(stored).await?;
        self.verify(stored, bytes)
    }

    fn payloads(&self, places: &[Lsn]) -> Result<Payloads<'_, T>, ReadError> {
        let extents = self.wal.index().locate(places).map_err(|place| ReadError::Unreadable {
            place,
            cause: "the entry is not in the mirror log".to_owned(),
        })?;
        let in_flight = VecDeque::new();
        Ok(Payloads { wal: &self.wal, extents, consumed: 0, requested: 0, in_flight, current: None })
    }

    fn verify(&self, stored: &StoredFrame, bytes: Bytes) -> Result<Frame, ReadError> {
        let cause = match Frame::check(bytes) {
            Ok(frame) if stored.is(&frame) => return Ok(frame),
            Ok(_) => "another frame is stored in its place".to_owned(),
            Err(cause) => cause,
        };
        let extents = self.wal.index().locate(slice::from_ref(&stored.place)).unwrap_or_default();
        let location = extents.first().and_then(|first| Some((first.file.upgrade()?.path(), first.position)));
        let cause = match location {
            Some((path, position)) => format!("{} at byte {position}: {cause}", path.display()),
            None => cause,
        };
        Err(ReadError::Unreadable { place: stored.place, cause })
    }
}

/// One disk read, which covers consecutive extents of a list.
#[derive(Debug)]
struct Span {
    /// The index after its last extent.
    extents_end: usize,
    /// Whole blocks of the file.
    bytes: Range<u64>,
}

impl Span {
    /// The longest span that begins with `extents[first]`.
    fn starting_at(extents: &[Extent], first: usize) -> Self {
        let blocks = |extent: &Extent| {
            const UNIT: u64 = BLOCK as u64;
            extent.position / UNIT * UNIT..(extent.position + extent.length as u64).next_multiple_of(UNIT)
        };
        let mut span = Self { extents_end: first + 1, bytes: blocks(&extents[first]) };
        for pair in extents[first..].windows(2) {
            let next = blocks(&pair[1]);
            let follows = pair[0].file.ptr_eq(&pair[1].file) && pair[0].position < pair[1].position;
            if !follows || next.start > span.bytes.end + MAX_GAP || next.end > span.bytes.start + MAX_SPAN {
                break;
            }
            span.extents_end += 1;
            span.bytes.end = span.bytes.end.max(next.end);
        }
        span
    }

    fn length(&self) -> usize {
        usize::try_from(self.bytes.end - self.bytes.start).expect("a span is at most MAX_SPAN")
    }
}

/// Yields the unverified payloads of records in order, and reads ahead.
struct Payloads<'a, T> {
    wal: &'a Wal<T>,
    extents: Vec<Extent>,
    /// The number of extents that were copied out, and of those for which a read was started.
    consumed: usize,
    requested: usize,
    /// A span has no read if its file is closed.
    in_flight: VecDeque<(Span, Option<Pending<AlignedBuf>>)>,
    current: Option<(Span, AlignedBuf)>,
}

impl<T: Send + 'static> Payloads<'_, T> {
    /// The payload of the next record, which is `stored`. Must not be called again after an error.
    async fn next(&mut self, stored: &StoredFrame) -> Result<Bytes, ReadError> {
        let mut payload = Vec::with_capacity(stored.length);
        while self.extents.get(self.consumed).is_some_and(|extent| extent.lsn == stored.place) {
            let current = self.current.take().filter(|(span, _)| self.consumed < span.extents_end);
            let (span, blocks) = match current {
                Some(current) => current,
                None => self.next_span(stored.place).await?,
            };
            let extent = &self.extents[self.consumed];
            let offset = usize::try_from(extent.position - span.bytes.start).expect("within the span");
            payload.extend_from_slice(&blocks[offset..][..extent.length]);
            self.current = Some((span, blocks));
            self.consumed += 1;
        }
        Ok(payload.into())
    }

    async fn next_span(&mut self, place: Lsn) -> Result<(Span, AlignedBuf), ReadError> {
        while self.requested < self.extents.len()
            && self.in_flight.len() < READS_IN_FLIGHT
            && self.in_flight.iter().map(|(span, _)| span.length()).sum::<usize>() < BYTES_IN_FLIGHT
        {
            let span = Span::starting_at(&self.extents, self.requested);
            let file = self.extents[self.requested].file.upgrade();
            let read = file.map(|file| file.read(span.bytes.start, span.length()));
            self.requested = span.extents_end;
            self.in_flight.push_back((span, read));
        }
        let (span, read) = self.in_flight.pop_front().expect("every extent belongs to a span");
        let Some(read) = read else { return Err(self.closed(place)) };
        match read.await {
            Ok(blocks) => Ok((span, blocks)),
            Err(DiskError::Dead(failure)) => Err(ReadError::Ended(WalDead { reason: failure.to_string() })),
            Err(error) => Err(ReadError::Unreadable { place, cause: error.to_string() }),
        }
    }

    /// The error for a closed file. A running log closes only files that are trimmed.
    fn closed(&self, place: Lsn) -> ReadError {
        if place < self.wal.usage().trimmed {
            return ReadError::Unreadable { place, cause: "the entry was trimmed".to_owned() };
        }
        let closed = || WalDead { reason: "the mirror log was closed".to_owned() };
        ReadError::Ended(self.wal.failure().unwrap_or_else(closed))
    }
}
