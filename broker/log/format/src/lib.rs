//! The format of the objects in the object store. This crate encodes and decodes bytes, and performs no I/O.
//!
//! ```text
//!   0 ┌────────────────────────────┐
//!     │ data block  stream 7       │  whole batches of one stream, about 512 KiB:
//!     │ data block  stream 7       │    header 72 B │ directory 32 B per batch │ batches
//!     │ data block  stream 9       │
//!     │ …                          │  data streams first, in stream order,
//!     │ meta block  stream 8       │  then the meta streams, so that one ranged read
//!     │ meta block  stream 10      │  at startup returns many checkpoints
//!     │ header block               │  the headers of the batches that no checkpoint covers
//!     ├────────────────────────────┤
//!     │ index block                │  the writer, one entry per block, sections
//!     ├────────────────────────────┤
//!     │ footer 64 B                │  where the index is; object and cluster id
//!     └────────────────────────────┘
//! ```
//!
//! All integers are little-endian and 64-bit, so that no size or offset of a later release
//! needs another layout. Every block, the index and the footer carry a CRC32C and name the
//! stream, object and cluster that they belong to, so that a misplaced object is detected.

mod batch;
mod block;
mod cursor;
mod headers;
mod index;
mod writer;

#[cfg(test)]
mod tests;

pub use batch::Batch;
pub use block::{Block, BlockDamage, PAYLOAD_SIZE_POSITION, encode_block};
pub use headers::{Header, HeaderBlock};
pub use index::{FOOTER_BYTES, Footer, IndexDamage, IndexEntry, ObjectIndex};
pub use writer::{Finished, ObjectWriter, Origin, Replayed, WrittenRange};

/// A block is closed once it holds this many bytes of batches: large enough that its header
/// and its request cost nothing, small enough that a random read does not fetch much more
/// than it needs.
pub const BLOCK_TARGET_BYTES: usize = 512 * 1024;

/// The version that this release writes, and the only one that it reads.
pub const FORMAT_VERSION: u16 = 1;

/// What a block contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamKind {
    /// Records: stream offset = Kafka offset.
    Data,
    /// Checkpoints, one per batch. Only the newest checkpoint is used.
    Meta,
    /// A manifest of a data stream: one batch that covers the offsets of the ranges that it lists.
    Manifest,
    /// The headers of batches of any data streams: see [`HeaderBlock`].
    Headers,
}

impl StreamKind {
    fn code(self) -> u8 {
        match self {
            StreamKind::Data => 0,
            StreamKind::Meta => 1,
            StreamKind::Manifest => 2,
            StreamKind::Headers => 3,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(StreamKind::Data),
            1 => Some(StreamKind::Meta),
            2 => Some(StreamKind::Manifest),
            3 => Some(StreamKind::Headers),
            _ => None,
        }
    }
}
