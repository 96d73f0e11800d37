//! Decompression of the subset of the LZ4 frame format that Kafka's consumers read.
//!
//! ```text
//!   magic (4 bytes) | flags | block size | content size (8) | header checksum | block length (4) | block | checksum (4) | …
//!   | 0 (4) | content checksum (4)
//! ```
//!
//! The Java client decompresses each block independently, so a block must not refer to an earlier one. This
//! also allows decompressing directly into the reader's buffer.

use std::hash::Hasher;

use twox_hash::XxHash32;

use super::{Decoder, DecompressError, Output};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION: u8 = 0b0100_0000;
const VERSION_BITS: u8 = 0b1100_0000;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const RESERVED_FLAGS: u8 = 0b11;
const RESERVED_BLOCK_BITS: u8 = 0b1000_1111;
const STORED_BLOCK: u32 = 1 << 31;
/// The maximum expansion ratio of a block.
const MAX_GROWTH: usize = 255;

pub(super) struct Lz4<'a> {
    rest: &'a [u8],
    max_block_bytes: usize,
    block_checksums: bool,
    /// The running checksum of the output, if the frame has a content checksum.
    content_checksum: Option<XxHash32>,
    /// The remaining output size, if the frame declares a content size.
    content_left: Option<u64>,
    ended: bool,
}

impl<'a> Lz4<'a> {
    pub(super) fn new(section: &'a [u8]) -> Result<Self, DecompressError> {
        let mut rest = section;
        if take(&mut rest)? != MAGIC {
            return Err(DecompressError::corrupt("invalid LZ4 frame header"));
        }
        let descriptor = rest;
        let [flags, block] = take(&mut rest)?;
        if flags & VERSION_BITS != VERSION || flags & RESERVED_FLAGS != 0 || block & RESERVED_BLOCK_BITS != 0
        {
            return Err(DecompressError::corrupt("the header has flags that consumers do not support"));
        }
        // 4 is 64 KiB, 7 is 4 MiB.
        let size = u32::from(block >> 4);
        if size < 4 {
            return Err(DecompressError::corrupt(
                "the header has a block size that consumers do not support",
            ));
        }
        let content_left =
            if flags & CONTENT_SIZE == 0 { None } else { Some(u64::from_le_bytes(take(&mut rest)?)) };
        let descriptor = &descriptor[..descriptor.len() - rest.len()];
        let [checksum] = take(&mut rest)?;
        if checksum != (XxHash32::oneshot(0, descriptor) >> 8) as u8 {
            return Err(DecompressError::corrupt("header checksum mismatch"));
        }
        Ok(Self {
            rest,
            max_block_bytes: 1 << (8 + 2 * size),
            block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_checksum: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
            content_left,
            ended: false,
        })
    }

    fn finish(&mut self) -> Result<(), DecompressError> {
        if let Some(checksum) = &self.content_checksum
            && u32::from_le_bytes(take(&mut self.rest)?) != checksum.finish_32()
        {
            return Err(DecompressError::corrupt("data checksum mismatch"));
        }
        if self.content_left.is_some_and(|left| left != 0) {
            return Err(DecompressError::corrupt("the frame is shorter than its declared content size"));
        }
        if !self.rest.is_empty() {
            return Err(DecompressError::corrupt("unexpected data after the end of the frame"));
        }
        self.ended = true;
        Ok(())
    }
}

impl Decoder for Lz4<'_> {
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
        if self.ended {
            return Ok(false);
        }
        let head = u32::from_le_bytes(take(&mut self.rest)?);
        if head == 0 {
            self.finish()?;
            return Ok(false);
        }
        let length = (head & !STORED_BLOCK) as usize;
        if length == 0 || length > self.max_block_bytes {
            return Err(DecompressError::corrupt("a block has an invalid length for this frame"));
        }
        let (block, behind) = self.rest.split_at_checked(length).ok_or_else(cut_off)?;
        self.rest = behind;
        if self.block_checksums && u32::from_le_bytes(take(&mut self.rest)?) != XxHash32::oneshot(0, block) {
            return Err(DecompressError::corrupt("block checksum mismatch"));
        }
        let (room, written) = if head & STORED_BLOCK == 0 {
            let room = output.spare_space(length.saturating_mul(MAX_GROWTH).min(self.max_block_bytes));
            let written = lz4_flex::block::decompress_into(block, room);
            let written = written.map_err(|error| DecompressError::Corrupt(error.to_string()))?;
            (&*room, written)
        } else {
            let room = output.spare_space(length);
            room.copy_from_slice(block);
            (&*room, length)
        };
        if let Some(checksum) = &mut self.content_checksum {
            checksum.write(&room[..written]);
        }
        if let Some(left) = &mut self.content_left {
            let longer = || DecompressError::corrupt("the frame is longer than its declared content size");
            *left = left.checked_sub(written as u64).ok_or_else(longer)?;
        }
        output.filled(written)?;
        Ok(true)
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], DecompressError> {
    let (taken, behind) = rest.split_first_chunk::<N>().ok_or_else(cut_off)?;
    *rest = behind;
    Ok(*taken)
}

fn cut_off() -> DecompressError {
    DecompressError::corrupt("the frame is truncated")
}
