//! The format of a frame, the unit of the log's I/O.
//!
//! ```text
//!   0        128                                                        n * 4096
//!   | header | fragment | payload | fragment | payload | … | zeros ...... |
//! ```
//!
//! All numbers are little-endian. A fragment is a record, or a part of one that does not fit into the frame. The header has a checksum of
//! itself and one of the body. The padding must be zeros.

use aquifer_checksum::{Checksum, crc32c};
use aquifer_disk::{AlignedBuf, BLOCK};
use bytes::Bytes;

use crate::{Identity, Record};

/// The version of this format.
pub(crate) const VERSION: u16 = 1;
/// The largest frame in bytes.
pub(crate) const MAX_FRAME: usize = 1 << 20;
/// Bytes of a frame's header.
pub(crate) const HEADER: usize = 128;
/// Bytes of a fragment's header.
pub(crate) const FRAGMENT: usize = 40;

/// Bytes that are copied before they are summed.
const PIECE: usize = 64 << 10;

const MAGIC: u32 = u32::from_le_bytes(*b"AqWF");
/// Flag: the first fragment continues the last record of the frame before.
const CONTINUES: u32 = 1;

/// The header of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) identity: Identity,
    /// Whether the frame before ends within a record, which the first fragment continues.
    pub(crate) continues: bool,
    /// The writer's epoch, a raft log index. It equals the segment's id, as each segment has a single writer.
    pub(crate) epoch: u64,
    pub(crate) segment: u64,
    /// Number of the frame in the segment, from 0 on.
    pub(crate) sequence: u64,
    /// LSN of the record that the first fragment belongs to, or of the next record if there is no fragment.
    pub(crate) lsn: u64,
    /// The first frame that was not durable when this one was sent.
    pub(crate) oldest_in_flight: u64,
    /// The committed end of the log when this frame was sent.
    pub(crate) commit_lsn: u64,
    /// The trimmed end of the log when this frame was sent.
    pub(crate) trim_lsn: u64,
    pub(crate) body_length: u32,
    pub(crate) fragments: u32,
    /// The checksum of the previous frame's header, which may be in the segment before.
    pub(crate) previous_checksum: u32,
    pub(crate) body_checksum: u32,
}

/// Why bytes are not the expected frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    NotAFrame,
    HeaderChecksum,
    Version(u16),
    Length,
    BodyChecksum,
    Padding,
    Fragments,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::NotAFrame => "no frame was found",
            Self::HeaderChecksum => "header checksum mismatch",
            Self::Version(_) => "the frame has an unsupported format version",
            Self::Length => "the frame has an invalid length",
            Self::BodyChecksum => "body checksum mismatch",
            Self::Padding => "the padding contains non-zero bytes",
            Self::Fragments => "the records do not match the length of the frame body",
        })
    }
}

impl Header {
    /// Bytes of the whole frame on disk.
    pub(crate) fn frame_length(&self) -> usize {
        frame_length(self.body_length as usize)
    }

    /// The LSN after the last record of the frame before, whole or not.
    pub(crate) fn end_before(&self) -> u64 {
        self.lsn + u64::from(self.continues)
    }

    /// The LSN after the last record of this frame, whole or not.
    pub(crate) fn touched_end(&self) -> u64 {
        self.lsn + u64::from(self.fragments.max(u32::from(self.continues)))
    }

    /// Writes the header, with the body's checksum that [`Fragment::write`] has computed, and the padding. Gives the header's checksum.
    pub(crate) fn seal(mut self, frame: &mut AlignedBuf) -> u32 {
        let body = frame.len() - HEADER;
        self.body_length = u32::try_from(body).expect("a frame is far below 4 GiB");
        frame.extend_zeros(frame_length(body) - HEADER - body);
        let mut out = Writer { bytes: &mut frame[..HEADER] };
        out.put(&MAGIC.to_le_bytes());
        out.put(&VERSION.to_le_bytes());
        out.put(&(HEADER as u16).to_le_bytes());
        out.put(&self.identity.cluster.to_le_bytes());
        out.put(&self.identity.disk.to_le_bytes());
        out.put(&self.identity.owner.to_le_bytes());
        out.put(&(if self.continues { CONTINUES } else { 0 }).to_le_bytes());
        for number in [
            self.epoch,
            self.segment,
            self.sequence,
            self.lsn,
            self.oldest_in_flight,
            self.commit_lsn,
            self.trim_lsn,
        ] {
            out.put(&number.to_le_bytes());
        }
        for number in [self.body_length, self.fragments, self.previous_checksum, self.body_checksum] {
            out.put(&number.to_le_bytes());
        }
        out.put(&[0; 12]);
        let checksum = crc32c(&frame[..HEADER - 4]);
        frame[HEADER - 4..HEADER].copy_from_slice(&checksum.to_le_bytes());
        checksum
    }

    /// Reads a header and its checksum from the beginning of a block.
    pub(crate) fn open(block: &[u8]) -> Result<(Self, u32), Fault> {
        let mut input = Reader { bytes: &block[..HEADER] };
        if input.u32() != MAGIC {
            return Err(Fault::NotAFrame);
        }
        let checksum = u32::from_le_bytes(block[HEADER - 4..HEADER].try_into().expect("4 bytes"));
        if crc32c(&block[..HEADER - 4]) != checksum {
            return Err(Fault::HeaderChecksum);
        }
        let version = input.u16();
        if version != VERSION {
            return Err(Fault::Version(version));
        }
        let _header_length = input.u16();
        let identity = Identity { cluster: input.u64(), disk: input.u128(), owner: input.u32() };
        let flags = input.u32();
        let header = Self {
            identity,
            continues: flags & CONTINUES != 0,
            epoch: input.u64(),
            segment: input.u64(),
            sequence: input.u64(),
            lsn: input.u64(),
            oldest_in_flight: input.u64(),
            commit_lsn: input.u64(),
            trim_lsn: input.u64(),
            body_length: input.u32(),
            fragments: input.u32(),
            previous_checksum: input.u32(),
            body_checksum: input.u32(),
        };
        if header.frame_length() > MAX_FRAME {
            return Err(Fault::Length);
        }
        Ok((header, checksum))
    }

    /// Whether a damaged block still has the magic and the numbers of this frame.
    pub(crate) fn claims(block: &[u8], segment: u64, sequence: u64) -> bool {
        block[..4] == MAGIC.to_le_bytes()
            && block[48..56] == segment.to_le_bytes()
            && block[56..64] == sequence.to_le_bytes()
    }

    /// Checks the body of a whole frame, and gives its fragments.
    pub(crate) fn check_body(&self, frame: Bytes) -> Result<Vec<Fragment>, Fault> {
        let end = HEADER + self.body_length as usize;
        if crc32c(&frame[HEADER..end]) != self.body_checksum {
            return Err(Fault::BodyChecksum);
        }
        if frame[end..].iter().any(|byte| *byte != 0) {
            return Err(Fault::Padding);
        }
        let fragments = Fragment::read_all(&frame.slice(HEADER..end));
        if fragments.len() != self.fragments as usize || fragments.iter().any(|fragment| !fragment.whole()) {
            return Err(Fault::Fragments);
        }
        Ok(fragments)
    }
}

/// Bytes on disk of a frame with a body of `body` bytes.
pub(crate) fn frame_length(body: usize) -> usize {
    (HEADER + body).next_multiple_of(BLOCK)
}

/// A record, or a part of one.
#[derive(Clone, Debug)]
pub(crate) struct Fragment {
    pub(crate) stream: u64,
    pub(crate) first_offset: u64,
    pub(crate) end_offset: u64,
    /// Size of the whole record's payload.
    pub(crate) payload_length: u32,
    /// Position of this part in the payload.
    pub(crate) position: u32,
    /// Size of this part.
    pub(crate) length: u32,
    pub(crate) bytes: Bytes,
}

impl Fragment {
    /// Appends `length` bytes of the record from `position` on, whose checksum may be known, and updates that of the frame's body.
    pub(crate) fn write(
        frame: &mut AlignedBuf,
        body_checksum: &mut Checksum,
        record: &Record,
        position: usize,
        length: usize,
        checksum: Option<Checksum>,
    ) {
        let mut header = [0; FRAGMENT];
        let mut out = Writer { bytes: &mut header };
        for number in [record.stream, record.first_offset, record.end_offset] {
            out.put(&number.to_le_bytes());
        }
        for number in [record.payload.len(), position, length, 0] {
            let number = u32::try_from(number).expect("a payload is at most Record::MAX_PAYLOAD");
            out.put(&number.to_le_bytes());
        }
        frame.extend_from_slice(&header);
        *body_checksum = body_checksum.append(&header);
        let part = &record.payload[position..][..length];
        if let Some(checksum) = checksum {
            frame.extend_from_slice(part);
            *body_checksum = body_checksum.concat(checksum);
            return;
        }
        // Piece by piece, so that the bytes are still in the processor's cache when they are summed.
        for piece in part.chunks(PIECE) {
            frame.extend_from_slice(piece);
            *body_checksum = body_checksum.append(piece);
        }
    }

    /// Reads as many fragments as possible. With a valid checksum these are all.
    pub(crate) fn read_all(body: &Bytes) -> Vec<Self> {
        let mut fragments = Vec::new();
        let mut at = 0;
        while body.len() - at >= FRAGMENT {
            let mut input = Reader { bytes: &body[at..at + FRAGMENT] };
            let (stream, first_offset, end_offset) = (input.u64(), input.u64(), input.u64());
            let (payload_length, position, length) = (input.u32(), input.u32(), input.u32());
            at += FRAGMENT;
            let Some(end) = at.checked_add(length as usize).filter(|end| *end <= body.len()) else { break };
            let bytes = body.slice(at..end);
            fragments.push(Self {
                stream,
                first_offset,
                end_offset,
                payload_length,
                position,
                length,
                bytes,
            });
            at = end;
        }
        fragments
    }

    /// Whether this is the last part of its record.
    pub(crate) fn last(&self) -> bool {
        self.position + self.length == self.payload_length
    }

    fn whole(&self) -> bool {
        self.position.checked_add(self.length).is_some_and(|end| end <= self.payload_length)
    }
}

struct Writer<'a> {
    bytes: &'a mut [u8],
}

impl Writer<'_> {
    fn put(&mut self, value: &[u8]) {
        let (here, rest) = std::mem::take(&mut self.bytes).split_at_mut(value.len());
        here.copy_from_slice(value);
        self.bytes = rest;
    }
}

/// Reads numbers from a slice that is long enough.
struct Reader<'a> {
    bytes: &'a [u8],
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (here, rest) = self.bytes.split_first_chunk().expect("the caller gave a whole header");
        self.bytes = rest;
        *here
    }

    fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.take())
    }

    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.take())
    }

    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }

    fn u128(&mut self) -> u128 {
        u128::from_le_bytes(self.take())
    }
}

#[cfg(test)]
mod tests {
    use aquifer_disk::BufferPool;
    use proptest::prelude::*;

    use super::*;

    fn header(fragments: u32) -> Header {
        Header {
            identity: Identity { cluster: 1, disk: 2, owner: 3 },
            continues: true,
            epoch: 4,
            segment: 5,
            sequence: 6,
            lsn: 7,
            oldest_in_flight: 8,
            commit_lsn: 9,
            trim_lsn: 10,
            body_length: 0,
            fragments,
            previous_checksum: 11,
            body_checksum: 0,
        }
    }

    fn sealed(payloads: &[Vec<u8>]) -> (AlignedBuf, u32) {
        let mut frame = BufferPool::new().take(MAX_FRAME);
        frame.extend_zeros(HEADER);
        let mut body_checksum = Checksum::default();
        for (stream, payload) in (0..).zip(payloads) {
            let payload = Bytes::from(payload.clone());
            let checksum = (stream % 2 == 0).then(|| Checksum::of(&payload));
            let record = Record { stream, first_offset: 20, end_offset: 30, payload: payload.into() };
            Fragment::write(&mut frame, &mut body_checksum, &record, 0, record.payload.len(), checksum);
        }
        let body_checksum = body_checksum.crc();
        let checksum = Header { body_checksum, ..header(payloads.len() as u32) }.seal(&mut frame);
        (frame, checksum)
    }

    /// The positions of the fields are the format, which later releases must read.
    #[test]
    fn the_encoding_of_an_empty_frame_is_stable() {
        let (frame, checksum) = sealed(&[]);
        assert_eq!(frame.len(), BLOCK);
        let mut expected = Vec::new();
        expected.extend(b"AqWF\x01\0\x80\0");
        expected.extend(1_u64.to_le_bytes());
        expected.extend(2_u128.to_le_bytes());
        expected.extend(3_u32.to_le_bytes());
        expected.extend(1_u32.to_le_bytes());
        (4..=10_u64).for_each(|number| expected.extend(number.to_le_bytes()));
        [0_u32, 0, 11, 0].iter().for_each(|number| expected.extend(number.to_le_bytes()));
        expected.extend([0; 12]);
        expected.extend(checksum.to_le_bytes());
        expected.resize(BLOCK, 0);
        assert_eq!(frame[..], expected[..]);
        assert!(Header::claims(&frame, 5, 6) && !Header::claims(&frame, 5, 7));
    }

    #[test]
    fn a_payload_that_changed_after_it_was_verified_is_found() {
        let verified = Bytes::from(vec![7; 5_000]);
        let mut changed = verified.to_vec();
        changed[4_321] ^= 1;
        let (payload, checksum) = (Bytes::from(changed).into(), Some(Checksum::of(&verified)));
        let record = Record { stream: 1, first_offset: 20, end_offset: 30, payload };
        let mut frame = BufferPool::new().take(MAX_FRAME);
        frame.extend_zeros(HEADER);
        let mut body = Checksum::default();
        Fragment::write(&mut frame, &mut body, &record, 0, 5_000, checksum);
        Header { body_checksum: body.crc(), ..header(1) }.seal(&mut frame);
        let (header, _) = Header::open(&frame).expect("the header is whole");
        assert_eq!(header.check_body(Bytes::copy_from_slice(&frame)).err(), Some(Fault::BodyChecksum));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn frames_round_trip(payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..3000), 0..6)) {
            let (frame, checksum) = sealed(&payloads);
            let (opened, found) = Header::open(&frame).expect("whole");
            prop_assert_eq!(found, checksum);
            prop_assert_eq!(opened.frame_length(), frame.len());
            let fragments = opened.check_body(Bytes::copy_from_slice(&frame)).expect("whole");
            let read: Vec<_> = fragments.iter().map(|fragment| fragment.bytes.to_vec()).collect();
            prop_assert_eq!(read, payloads);
        }

        #[test]
        fn no_flipped_bit_goes_unnoticed(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..2000), 0..4),
            at in any::<prop::sample::Index>(),
            bit in 0..8,
        ) {
            let (frame, _) = sealed(&payloads);
            let mut bytes = frame.to_vec();
            bytes[at.index(frame.len())] ^= 1_u8 << bit;
            let whole = Header::open(&bytes).and_then(|(header, _)| header.check_body(bytes.into()));
            prop_assert!(whole.is_err());
        }
    }
}
