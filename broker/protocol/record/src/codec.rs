//! Compressing with each of the four codecs.

use std::io::{Error, Result, Write};

use crate::decompress::{XERIAL_HEADER_BYTES, XERIAL_MAGIC};

/// The Java client's block size, so that it never reads larger blocks than it writes.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
const ZSTD_LEVEL: i32 = 3;

pub(crate) fn gzip(level: Option<i32>, plain: &[u8]) -> Result<Vec<u8>> {
    let level = level
        .and_then(|level| u32::try_from(level).ok())
        .map_or_else(flate2::Compression::default, |level| flate2::Compression::new(level.clamp(1, 9)));
    let mut encoder = flate2::write::GzEncoder::new(Vec::with_capacity(plain.len() / 2), level);
    encoder.write_all(plain)?;
    encoder.finish()
}

pub(crate) fn lz4(plain: &[u8]) -> Result<Vec<u8>> {
    // The Java client rejects linked blocks, and allocates a buffer of the block size. It uses 64 KiB itself.
    let mut info = lz4_flex::frame::FrameInfo::new();
    info.block_mode = lz4_flex::frame::BlockMode::Independent;
    info.block_size = lz4_flex::frame::BlockSize::Max64KB;
    let mut encoder =
        lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::with_capacity(plain.len() / 2));
    encoder.write_all(plain)?;
    encoder.finish().map_err(Error::from)
}

pub(crate) fn zstd(level: Option<i32>, plain: &[u8]) -> Result<Vec<u8>> {
    zstd::bulk::compress(plain, level.unwrap_or(ZSTD_LEVEL))
}

pub(crate) fn snappy(plain: &[u8]) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(XERIAL_HEADER_BYTES + plain.len() / 2);
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&1u32.to_be_bytes());
    out.extend_from_slice(&1u32.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    for block in plain.chunks(XERIAL_BLOCK_BYTES) {
        let packed = encoder.compress_vec(block)?;
        // A block has at most 32 KiB, so its compressed length fits into a `u32`.
        out.extend_from_slice(&(packed.len() as u32).to_be_bytes());
        out.extend_from_slice(&packed);
    }
    Ok(out)
}
