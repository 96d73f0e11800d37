//! Snappy: one raw block, or the framing that Java writes.
//!
//! ```text
//!   magic (8 bytes) | two versions (4 each) | block length (4) | block | block length | block …
//! ```

use snap::raw::{Decoder as RawDecoder, decompress_len};

use super::{Decoder, DecompressError, Output};

pub(crate) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
pub(crate) const XERIAL_HEADER_BYTES: usize = 16;

/// The maximum expansion ratio of a block: 3 bytes encode a copy of 64 bytes.
const MAX_GROWTH: usize = 22;

pub(super) enum Snappy<'a> {
    /// A block that is the whole section.
    Raw(Option<&'a [u8]>),
    /// Blocks with their lengths.
    Framed(&'a [u8]),
}

impl<'a> Snappy<'a> {
    pub(super) fn new(section: &'a [u8]) -> Result<Self, DecompressError> {
        if !section.starts_with(&XERIAL_MAGIC) {
            return Ok(Self::Raw(Some(section)));
        }
        let blocks = section.get(XERIAL_HEADER_BYTES..);
        blocks.map(Self::Framed).ok_or_else(|| DecompressError::corrupt("the stream header is truncated"))
    }

    fn next_block(&mut self) -> Result<Option<&'a [u8]>, DecompressError> {
        match self {
            Self::Raw(block) => Ok(block.take()),
            Self::Framed([]) => Ok(None),
            Self::Framed(rest) => {
                let (length, behind) = rest
                    .split_first_chunk::<4>()
                    .ok_or_else(|| DecompressError::corrupt("a block length is truncated"))?;
                let length = u32::from_be_bytes(*length) as usize;
                let (block, behind) = behind
                    .split_at_checked(length)
                    .ok_or_else(|| DecompressError::corrupt("a block is truncated"))?;
                *rest = behind;
                Ok(Some(block))
            }
        }
    }
}

impl Decoder for Snappy<'_> {
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
        let Some(block) = self.next_block()? else { return Ok(false) };
        let corrupt = |error: snap::Error| DecompressError::Corrupt(error.to_string());
        let length = decompress_len(block).map_err(corrupt)?;
        if block.is_empty() || length / MAX_GROWTH > block.len() {
            return Err(DecompressError::corrupt("a block declares an impossible uncompressed size"));
        }
        if length > output.left {
            return Err(DecompressError::TooLarge);
        }
        RawDecoder::new().decompress(block, output.spare_space(length)).map_err(corrupt)?;
        output.filled(length)?;
        Ok(true)
    }
}
