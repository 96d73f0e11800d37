//! Decompressing a records section, whole or part by part.
//!
//! Every compressed batch from a producer is decompressed for validation, which is the most expensive step of
//! an append. The batch is never decompressed as a whole for this: a small [`Window`] moves over the section,
//! and [`Decompressors`] reuses buffers and codec contexts.
//!
//! A section is accepted only if both Java and librdkafka consumers can read it: one stream of the codec,
//! with no trailing data.

mod gzip;
mod lz4;
mod snappy;
mod window;
mod zstd;

use parking_lot::{Mutex, MutexGuard};

use self::gzip::Gzip;
use self::lz4::Lz4;
use self::snappy::Snappy;
pub(crate) use self::snappy::{XERIAL_HEADER_BYTES, XERIAL_MAGIC};
pub(crate) use self::window::Window;
use self::zstd::Zstd;
use crate::{Compression, CompressionError};

/// The output size per step for codecs without blocks. It fits into the CPU cache.
const PART_BYTES: usize = 64 * 1024;

/// The largest buffer, and the largest codec context, that is kept for the next section: an LZ4 block of 4 MiB fits.
const MAX_KEPT_BYTES: usize = 5 * 1024 * 1024;

/// The number of pooled buffers and contexts. It exceeds the number of threads that decompress concurrently.
const MAX_KEPT: usize = 64;

/// A pool of buffers and codec contexts, which are expensive to create. All threads share it.
#[derive(Default)]
pub struct Decompressors(Mutex<Vec<Contexts>>);

impl Decompressors {
    /// Decompresses `section` for `read`, which gets it part by part.
    ///
    /// Output beyond `limit` bytes is an error. A codec error surfaces only when `read` reaches it, so `read`
    /// must consume the whole section.
    pub(crate) fn read<T>(
        &self,
        codec: Compression,
        section: &[u8],
        limit: usize,
        read: impl FnOnce(&mut Window<'_>) -> T,
    ) -> Result<T, CompressionError> {
        let mut contexts = self.kept().pop().unwrap_or_default();
        let Contexts { buffer, codecs } = &mut contexts;
        let mut output = Output { bytes: std::mem::take(buffer), end: 0, left: limit };
        let result = codecs.with_decoder(codec, section, |decoder| {
            Ok(read(&mut Window::new(decoder, &mut output, codec, limit)))
        });
        *buffer = output.bytes;
        contexts.shrink();
        let mut kept = self.kept();
        if kept.len() < MAX_KEPT {
            kept.push(contexts);
        }
        result.map_err(|failure| failure.of(codec, limit))
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Contexts>> {
        self.0.lock()
    }
}

impl std::fmt::Debug for Decompressors {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Decompressors").finish_non_exhaustive()
    }
}

/// Decompresses `packed`. Output beyond `limit` bytes is an error.
///
/// In addition to the output, gzip needs 32 KiB and zstd needs the frame's window. That window is at most 128
/// MiB, as the Java client's highest level requires, and its pages are touched only as data arrives.
pub fn decompress(
    compression: Compression,
    packed: &[u8],
    limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    let mut output = Output { bytes: Vec::new(), end: 0, left: limit };
    let decoded = Codecs::default().with_decoder(compression, packed, |decoder| {
        while decoder.decode(&mut output)? {}
        Ok(())
    });
    decoded.map_err(|failure| failure.of(compression, limit))?;
    output.bytes.truncate(output.end);
    Ok(output.bytes)
}

/// An incremental decoder for one section.
trait Decoder {
    /// Decompresses more data. Returns false if the section has ended correctly.
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError>;
}

/// The output buffer of a decoder.
struct Output {
    /// Filled up to `end`.
    bytes: Vec<u8>,
    end: usize,
    /// The number of bytes that the limit still allows.
    left: usize,
}

impl Output {
    /// Returns space for the next `bytes` bytes.
    fn spare_space(&mut self, bytes: usize) -> &mut [u8] {
        let end = self.end + bytes;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        &mut self.bytes[self.end..end]
    }

    /// Marks this many bytes of that space as filled.
    fn filled(&mut self, bytes: usize) -> Result<(), DecompressError> {
        self.left = self.left.checked_sub(bytes).ok_or(DecompressError::TooLarge)?;
        self.end += bytes;
        Ok(())
    }
}

/// Why a section cannot be decompressed.
enum DecompressError {
    /// The output exceeds the limit.
    TooLarge,
    /// The codec's error.
    Corrupt(String),
}

impl DecompressError {
    fn corrupt(reason: &str) -> Self {
        Self::Corrupt(reason.to_owned())
    }

    fn of(self, codec: Compression, limit: usize) -> CompressionError {
        match self {
            Self::TooLarge => CompressionError::TooLarge { limit },
            Self::Corrupt(reason) => CompressionError::Codec { codec: codec.name(), reason },
        }
    }
}

/// The reusable resources for decompressing one section.
#[derive(Default)]
struct Contexts {
    buffer: Vec<u8>,
    codecs: Codecs,
}

#[derive(Default)]
struct Codecs {
    gzip: Option<flate2::Decompress>,
    zstd: Option<zstd::Context>,
}

impl Contexts {
    /// Frees the resources that an unusual section has enlarged.
    fn shrink(&mut self) {
        if self.buffer.capacity() > MAX_KEPT_BYTES {
            self.buffer = Vec::new();
        }
        self.codecs.zstd.take_if(|context| context.sizeof() > MAX_KEPT_BYTES);
    }
}

impl Codecs {
    fn with_decoder<T>(
        &mut self,
        codec: Compression,
        section: &[u8],
        work: impl FnOnce(&mut dyn Decoder) -> Result<T, DecompressError>,
    ) -> Result<T, DecompressError> {
        match codec {
            Compression::None => work(&mut Stored(section)),
            Compression::Gzip => work(&mut Gzip::new(section, &mut self.gzip)?),
            Compression::Snappy => work(&mut Snappy::new(section)?),
            Compression::Lz4 => work(&mut Lz4::new(section)?),
            Compression::Zstd => work(&mut Zstd::new(section, &mut self.zstd)?),
        }
    }
}

/// Bytes that are not compressed.
struct Stored<'a>(&'a [u8]);

impl Decoder for Stored<'_> {
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
        let section = std::mem::take(&mut self.0);
        if section.len() > output.left {
            return Err(DecompressError::TooLarge);
        }
        output.spare_space(section.len()).copy_from_slice(section);
        output.filled(section.len())?;
        Ok(!section.is_empty())
    }
}
