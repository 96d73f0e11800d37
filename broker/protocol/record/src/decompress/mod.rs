//! Decompressing a records section, whole or part by part.
//!
//! Every compressed batch that a producer sends is decompressed to look at its records, so this is the most expensive
//! step of an append. No batch is held whole for it: a [`Window`] of some KiB moves over the section, and
//! [`Decompressors`] keep buffers and codec contexts for the next one.
//!
//! A section is accepted only if the consumers of both Java and librdkafka can read it: one stream of the codec, with
//! nothing behind it.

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

/// What codecs put out at a time that have no blocks of their own. It fits the processor's cache.
const PART_BYTES: usize = 64 * 1024;

/// The largest buffer, and the largest codec context, that is kept for the next section: an LZ4 block of 4 MiB fits.
const MAX_KEPT_BYTES: usize = 5 * 1024 * 1024;

/// How many buffers and contexts are kept: more than threads decompress at a time.
const MAX_KEPT: usize = 64;

/// Buffers and codec contexts, which cost much to make and little to use again. For all threads.
#[derive(Default)]
pub struct Decompressors(Mutex<Vec<Contexts>>);

impl Decompressors {
    /// Decompresses `section` for `read`, which gets it part by part.
    ///
    /// More than `limit` bytes are an error. So is a codec's complaint, though only when `read` gets there: it has to
    /// read to the end.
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
/// Memory beside the output: 32 KiB for gzip, and for zstd the window that the frame asks for, at most 128 MiB (the highest
/// level of the Java client writes such frames), touched only as far as data arrives.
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

/// One codec at work on one section.
trait Decoder {
    /// Puts out some more. False if there was nothing left, and the section ended as the codec wants it.
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError>;
}

/// Where decoders put what they decompress.
struct Output {
    /// Filled up to `end`.
    bytes: Vec<u8>,
    end: usize,
    /// How much more may come.
    left: usize,
}

impl Output {
    /// Room for the next `bytes`.
    fn room(&mut self, bytes: usize) -> &mut [u8] {
        let end = self.end + bytes;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        &mut self.bytes[self.end..end]
    }

    /// So many bytes of the room were filled.
    fn filled(&mut self, bytes: usize) -> Result<(), DecompressError> {
        self.left = self.left.checked_sub(bytes).ok_or(DecompressError::TooLarge)?;
        self.end += bytes;
        Ok(())
    }
}

/// Why a section cannot be decompressed.
enum DecompressError {
    /// More comes out than is allowed.
    TooLarge,
    /// The codec's complaint.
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

/// What decompressing one section needs.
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
    /// Gives back what one unusual section made large.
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
        output.room(section.len()).copy_from_slice(section);
        output.filled(section.len())?;
        Ok(!section.is_empty())
    }
}
