//! Header blocks: the first bytes of the batches that no checkpoint covers, from which a partition's next leader rebuilds its state.
//!
//! A header block has the layout of a data block with one batch, whose payload is a sequence of entries in the order of the object:
//!
//! ```text
//!   entry    stream u64 │ first offset u64 │ the first bytes of the batch
//!   stored   length u8 │ for each 8 bytes of the entry: a mask of the bytes that differ from the previous entry, and these bytes
//! ```
//!
//! The block is indexed under its last stream, with the offsets of that stream's entries. The entries of a stream can begin within its
//! range, and always continue to the end of the range.

use std::ops::Range;

use bytes::Bytes;

use crate::block::OpenBlock;
use crate::cursor::Cursor;
use crate::{Batch, Block, BlockDamage, StreamKind};

/// The size of the header of a Kafka record batch.
const HEADER_BYTES: usize = 61;
/// A batch of at most this size is kept whole, so that the entry of a transaction marker includes its record.
const WHOLE_BYTES: usize = 96;
const KEY_BYTES: usize = 16;
const ENTRY_BYTES: usize = KEY_BYTES + WHOLE_BYTES;
const ENTRIES_PER_BLOCK: u32 = 1_024;

/// The part of a batch that a replay needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The batch's first offset.
    pub first: u64,
    /// The first bytes of its payload.
    pub bytes: Bytes,
}

impl Header {
    /// Copies the header of a batch, so that it does not keep the records in memory.
    pub fn of(batch: &Batch) -> Self {
        Self { first: batch.first, bytes: Bytes::copy_from_slice(header_bytes(batch)) }
    }
}

fn header_bytes(batch: &Batch) -> &[u8] {
    let length = batch.payload.len();
    &batch.payload[..if length <= WHOLE_BYTES { length } else { HEADER_BYTES }]
}

/// Collects the header blocks of an object.
#[derive(Debug, Default)]
pub(crate) struct HeaderWriter {
    closed: Vec<OpenBlock>,
    open: Option<Entries>,
}

#[derive(Debug)]
struct Entries {
    encoded: Vec<u8>,
    count: u32,
    previous: [u8; ENTRY_BYTES],
    /// The stream of the last entry, and the offsets of its entries.
    stream: u64,
    offsets: Range<u64>,
}

impl HeaderWriter {
    pub(crate) fn add(&mut self, stream: u64, batch: &Batch) {
        let open = self.open.get_or_insert_with(|| Entries {
            encoded: Vec::new(),
            count: 0,
            previous: [0; ENTRY_BYTES],
            stream,
            offsets: batch.first..batch.end,
        });
        let first = if open.stream == stream { open.offsets.start } else { batch.first };
        (open.stream, open.offsets, open.count) = (stream, first..batch.end, open.count + 1);
        let (key, header) = ([stream.to_le_bytes(), batch.first.to_le_bytes()], header_bytes(batch));
        open.encoded.push((KEY_BYTES + header.len()) as u8);
        let words = key.as_flattened().chunks(8).chain(header.chunks(8));
        for (word, previous) in words.zip(open.previous.chunks_mut(8)) {
            let mask = open.encoded.len();
            open.encoded.push(0);
            for (bit, (&byte, previous)) in word.iter().zip(previous).enumerate() {
                if std::mem::replace(previous, byte) != byte {
                    open.encoded[mask] |= 1 << bit;
                    open.encoded.push(byte);
                }
            }
        }
        if open.count == ENTRIES_PER_BLOCK {
            self.close();
        }
    }

    fn close(&mut self) {
        let Some(Entries { encoded, count, stream, offsets, .. }) = self.open.take() else { return };
        let (mut block, payload) = (OpenBlock::new(stream, StreamKind::Headers), Bytes::from(encoded).into());
        block.push(Batch {
            first: offsets.start,
            end: offsets.end,
            records: count,
            max_timestamp_ms: -1,
            payload,
        });
        self.closed.push(block);
    }

    pub(crate) fn finish(mut self) -> Vec<OpenBlock> {
        self.close();
        self.closed
    }
}

/// A decoded header block.
#[derive(Debug)]
pub struct HeaderBlock {
    /// The stream and the first offset of each batch, and the position of its header in `headers`.
    entries: Vec<((u64, u64), Range<usize>)>,
    headers: Bytes,
}

impl HeaderBlock {
    /// Decodes the entries of a block of [`StreamKind::Headers`].
    pub fn decode(block: &Block) -> Result<Self, BlockDamage> {
        let decoded = Self::parse(Cursor(&block.batches[0].payload));
        decoded.ok_or(BlockDamage::Inconsistent("the batch headers are truncated or out of order"))
    }

    fn parse(mut input: Cursor<'_>) -> Option<Self> {
        let (mut entries, mut headers, mut entry) = (Vec::new(), Vec::new(), [0; ENTRY_BYTES]);
        while let Some(length) = input.u8() {
            let entry = entry.get_mut(..usize::from(length))?;
            for word in entry.chunks_mut(8) {
                let mut mask = input.u8()?;
                while mask != 0 {
                    *word.get_mut(mask.trailing_zeros() as usize)? = input.u8()?;
                    mask &= mask - 1;
                }
            }
            let mut entry = Cursor(entry);
            let (key, position) = ((entry.u64()?, entry.u64()?), headers.len());
            headers.extend_from_slice(entry.0);
            entries.push((key, position..headers.len()));
        }
        let is_ordered = entries.is_sorted_by(|before, next| before.0 < next.0);
        is_ordered.then(|| Self { entries, headers: headers.into_boxed_slice().into() })
    }

    /// The block's headers of a stream, beginning with the batch that contains `offset`. Empty if they begin after that offset.
    pub fn starting_at(&self, stream: u64, offset: u64) -> Vec<Header> {
        let later = self.entries.partition_point(|(key, _)| *key <= (stream, offset));
        let entries = later.checked_sub(1).map_or(&[][..], |at| &self.entries[at..]);
        let own = entries.iter().take_while(|(key, _)| key.0 == stream);
        own.map(|(key, at)| Header { first: key.1, bytes: self.headers.slice(at.clone()) }).collect()
    }

    /// The memory that the block uses.
    pub fn memory_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice()) + self.headers.len()
    }
}
