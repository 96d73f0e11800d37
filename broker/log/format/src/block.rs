//! A data block: whole batches of one stream, with a directory of their positions.

use aquifer_checksum::Checksum;
use bytes::{BufMut, Bytes, BytesMut};

use crate::Batch;
use crate::cursor::Cursor;
use crate::{FORMAT_VERSION, StreamKind};

pub(crate) const BLOCK_HEADER_BYTES: usize = 72;
pub(crate) const DIRECTORY_ENTRY_BYTES: usize = 32;
const MAGIC: u32 = u32::from_le_bytes(*b"AQBK");
/// The CRC covers the header before this position, the directory and the batches.
const CRC_POSITION: usize = 64;

/// The position in a block of the size of its batches, a little-endian `u64`. The index of an object does not have this size.
pub const PAYLOAD_SIZE_POSITION: u64 = CRC_POSITION as u64 - 8;

/// A decoded block. Its batches are slices of the bytes that it was decoded from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The stream that all batches belong to.
    pub stream: u64,
    /// Records or checkpoints.
    pub kind: StreamKind,
    /// The batches, in offset order, without a gap. Never empty.
    pub batches: Vec<Batch>,
}

/// Why a block failed validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlockDamage {
    /// The header is incomplete, or the block does not have the length that the header declares.
    #[error("the block has {found} bytes, expected {expected}")]
    Length {
        /// The expected length in bytes.
        expected: u64,
        /// The actual length in bytes.
        found: u64,
    },
    /// The magic number is wrong.
    #[error("invalid block magic number {0:#010x}")]
    Magic(u32),
    /// Written by another release.
    #[error("unsupported block format version {0}; this release supports version {FORMAT_VERSION}")]
    Version(u16),
    /// The checksum differs.
    #[error("block checksum mismatch: computed CRC32C {found:#010x}, expected {expected:#010x}")]
    Checksum {
        /// The stored checksum.
        expected: u32,
        /// The computed checksum.
        found: u32,
    },
    /// The checksum matches, but the content is inconsistent. The writer is at fault, not the store.
    #[error("inconsistent block: {0}")]
    Inconsistent(&'static str),
}

/// Batches collected for one block, not yet laid out.
#[derive(Debug)]
pub(crate) struct OpenBlock {
    pub(crate) stream: u64,
    pub(crate) kind: StreamKind,
    pub(crate) batches: Vec<Batch>,
    pub(crate) payload_bytes: u64,
}

/// An encoded block, with the values for its index entry.
pub(crate) struct Sealed {
    /// Header and directory; the payloads of the batches follow it in order.
    pub(crate) head: Bytes,
    pub(crate) batches: Vec<Batch>,
    pub(crate) records: u64,
    pub(crate) max_timestamp_ms: i64,
    pub(crate) first: u64,
    pub(crate) end: u64,
    pub(crate) size: u64,
}

impl OpenBlock {
    pub(crate) fn new(stream: u64, kind: StreamKind) -> Self {
        OpenBlock { stream, kind, batches: Vec::new(), payload_bytes: 0 }
    }

    pub(crate) fn push(&mut self, batch: Batch) {
        self.payload_bytes += batch.payload.len() as u64;
        self.batches.push(batch);
    }

    /// Encodes the header and the directory, and computes any missing batch checksums. The block must hold at
    /// least one batch.
    pub(crate) fn seal(mut self) -> Sealed {
        let (Some(front), Some(back)) = (self.batches.first(), self.batches.last()) else {
            panic!("a block is sealed only with batches in it");
        };
        let (first, end) = (front.first, back.end);
        let records = self.batches.iter().map(|b| u64::from(b.records)).sum();
        let max_timestamp_ms = self.batches.iter().map(|b| b.max_timestamp_ms).max().unwrap_or(i64::MIN);
        let head_bytes = BLOCK_HEADER_BYTES + self.batches.len() * DIRECTORY_ENTRY_BYTES;
        let mut head = BytesMut::with_capacity(head_bytes);
        head.put_u32_le(MAGIC);
        head.put_u16_le(FORMAT_VERSION);
        head.put_u8(self.kind.code());
        head.put_u8(0);
        head.put_u64_le(self.stream);
        head.put_u64_le(first);
        head.put_u64_le(end);
        head.put_u64_le(records);
        head.put_i64_le(max_timestamp_ms);
        head.put_u64_le(self.batches.len() as u64);
        head.put_u64_le(self.payload_bytes);
        debug_assert_eq!(head.len(), CRC_POSITION);
        head.put_u64_le(0);
        for batch in &self.batches {
            head.put_u64_le(batch.end);
            head.put_u64_le(u64::from(batch.records));
            head.put_i64_le(batch.max_timestamp_ms);
            head.put_u64_le(batch.payload.len() as u64);
        }
        let mut checksum = Checksum::of(&head[..CRC_POSITION]).append(&head[BLOCK_HEADER_BYTES..]);
        for batch in &mut self.batches {
            checksum = checksum.concat(batch.payload.sum());
        }
        head[CRC_POSITION..CRC_POSITION + 4].copy_from_slice(&checksum.crc().to_le_bytes());
        Sealed {
            size: head_bytes as u64 + self.payload_bytes,
            head: head.freeze(),
            batches: self.batches,
            records,
            max_timestamp_ms,
            first,
            end,
        }
    }
}

/// Encodes contiguous batches of a data stream as one block outside of an object. There must be at least one batch.
pub fn encode_block(stream: u64, batches: Vec<Batch>) -> Bytes {
    let mut open = OpenBlock::new(stream, StreamKind::Data);
    batches.into_iter().for_each(|batch| open.push(batch));
    let Sealed { head, batches, size, .. } = open.seal();
    let mut bytes = BytesMut::with_capacity(size as usize);
    bytes.put_slice(&head);
    batches.iter().for_each(|batch| bytes.put_slice(&batch.payload));
    bytes.freeze()
}

struct Header {
    kind: StreamKind,
    stream: u64,
    first: u64,
    end: u64,
    records: u64,
    max_timestamp_ms: i64,
    batch_count: u64,
    payload_bytes: u64,
    crc: u32,
}

impl Header {
    fn parse(bytes: &[u8]) -> Result<Self, BlockDamage> {
        let short = BlockDamage::Length { expected: BLOCK_HEADER_BYTES as u64, found: bytes.len() as u64 };
        let mut cursor = Cursor(bytes);
        let magic = cursor.u32().ok_or_else(|| short.clone())?;
        if magic != MAGIC {
            return Err(BlockDamage::Magic(magic));
        }
        let version = cursor.u16().ok_or_else(|| short.clone())?;
        if version != FORMAT_VERSION {
            return Err(BlockDamage::Version(version));
        }
        let parsed = (|| {
            let kind = cursor.u8()?;
            cursor.u8()?;
            let (stream, first, end) = (cursor.u64()?, cursor.u64()?, cursor.u64()?);
            let (records, max_timestamp_ms) = (cursor.u64()?, cursor.i64()?);
            let (batch_count, payload_bytes) = (cursor.u64()?, cursor.u64()?);
            let crc = cursor.u32()?;
            let reserved = cursor.u32()?;
            Some((
                kind,
                reserved,
                Header {
                    kind: StreamKind::Data,
                    stream,
                    first,
                    end,
                    records,
                    max_timestamp_ms,
                    batch_count,
                    payload_bytes,
                    crc,
                },
            ))
        })();
        let (kind, reserved, header) = parsed.ok_or(short)?;
        if reserved != 0 {
            return Err(BlockDamage::Inconsistent("reserved bytes are not zero"));
        }
        let kind = StreamKind::from_code(kind).ok_or(BlockDamage::Inconsistent("unknown stream kind"))?;
        Ok(Header { kind, ..header })
    }
}

impl Block {
    /// Decodes a block from exactly its bytes, checking its CRC and that its directory agrees
    /// with its header. Nothing is allocated before the sizes were checked against `bytes`.
    pub fn decode(bytes: &Bytes) -> Result<Block, BlockDamage> {
        let header = Header::parse(bytes)?;
        let found = bytes.len() as u64;
        let expected = header
            .batch_count
            .checked_mul(DIRECTORY_ENTRY_BYTES as u64)
            .and_then(|directory| directory.checked_add(header.payload_bytes))
            .and_then(|body| body.checked_add(BLOCK_HEADER_BYTES as u64))
            .unwrap_or(u64::MAX);
        if expected != found {
            return Err(BlockDamage::Length { expected, found });
        }
        let crc = Checksum::of(&bytes[..CRC_POSITION]).append(&bytes[BLOCK_HEADER_BYTES..]).crc();
        if crc != header.crc {
            return Err(BlockDamage::Checksum { expected: header.crc, found: crc });
        }
        let batches = directory(bytes, &header)?;
        Ok(Block { stream: header.stream, kind: header.kind, batches })
    }

    /// Offset of the first record.
    pub fn first(&self) -> u64 {
        self.batches[0].first
    }

    /// Offset after the last record.
    pub fn end(&self) -> u64 {
        self.batches[self.batches.len() - 1].end
    }
}

fn directory(bytes: &Bytes, header: &Header) -> Result<Vec<Batch>, BlockDamage> {
    let wrong = BlockDamage::Inconsistent;
    // The block's length was checked to hold `batch_count` entries, so it fits a usize.
    let count = header.batch_count as usize;
    if count == 0 {
        return Err(wrong("the block contains no batches"));
    }
    let mut cursor = Cursor(&bytes[BLOCK_HEADER_BYTES..]);
    let mut position = BLOCK_HEADER_BYTES + count * DIRECTORY_ENTRY_BYTES;
    let mut batches = Vec::with_capacity(count);
    let mut first = header.first;
    let (mut records, mut newest) = (0_u64, i64::MIN);
    for _ in 0..count {
        let entry = (|| Some((cursor.u64()?, cursor.u64()?, cursor.i64()?, cursor.u64()?)))();
        let (end, batch_records, max_timestamp_ms, length) =
            entry.ok_or(wrong("the batch directory is truncated"))?;
        if end <= first {
            return Err(wrong("a batch's end offset is not greater than its first offset"));
        }
        let length = usize::try_from(length).map_err(|_| wrong("a batch is too long"))?;
        let until = position
            .checked_add(length)
            .filter(|until| *until <= bytes.len())
            .ok_or(wrong("the batches exceed the length of the block"))?;
        let batch_records = u32::try_from(batch_records).map_err(|_| wrong("too many records in a batch"))?;
        batches.push(Batch {
            first,
            end,
            records: batch_records,
            max_timestamp_ms,
            payload: bytes.slice(position..until).into(),
        });
        records += u64::from(batch_records);
        newest = newest.max(max_timestamp_ms);
        (first, position) = (end, until);
    }
    if first != header.end || position != bytes.len() {
        return Err(wrong("the block header and the batch directory have different end offsets"));
    }
    if records != header.records || newest != header.max_timestamp_ms {
        return Err(wrong("the block header and the batch directory have different record counts"));
    }
    Ok(batches)
}
