//! File I/O that bypasses the page cache.
//!
//! Written objects are read from the broker's own caches, or only much later. Filling the page cache with
//! them costs more CPU time than the rest of an upload, because memory must be found, cleared or reclaimed
//! for every byte. Its unpredictable write-back also stalls the WAL.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use aquifer_disk::{BLOCK, BufferPool};
use bytes::Bytes;

/// The flag's value depends on the architecture.
#[cfg(target_arch = "x86_64")]
const O_DIRECT: i32 = 0o40000;
#[cfg(target_arch = "aarch64")]
const O_DIRECT: i32 = 0o200000;

/// The error of `open` on a file system without direct I/O.
const EINVAL: i32 = 22;

/// Opens `path` for direct I/O, or for buffered I/O if that is unsupported (`tmpfs` on old kernels).
pub(super) fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    match options.clone().custom_flags(O_DIRECT).open(path) {
        Err(error) if error.raw_os_error() == Some(EINVAL) => match options.open(path) {
            // The first attempt created the empty file before it rejected the flag.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(path)?;
                options.open(path)
            }
            opened => opened,
        },
        opened => opened,
    }
}

/// Reads `range` into a pooled buffer, or fewer bytes at the end of the file. Also returns the file's size.
pub(super) fn read(path: &Path, range: Range<u64>, buffers: &BufferPool) -> io::Result<(Bytes, u64)> {
    let file = open(OpenOptions::new().read(true), path)?;
    let size = file.metadata()?.len();
    let range = range.start.min(size)..range.end.min(size);
    let unit = BLOCK as u64;
    let first = range.start / unit * unit;
    let length = to_usize(range.end.next_multiple_of(unit) - first)?;
    let mut buffer = buffers.take(length);
    while buffer.len() < length {
        match buffer.extend_from_file(&file, first + buffer.len() as u64, length - buffer.len()) {
            // A short read marks the end of the file. Another read would be unaligned.
            Ok(more) if more > 0 && more % BLOCK == 0 => {}
            Ok(_) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let skipped = to_usize(range.start - first)?;
    let end = buffer.len().min(to_usize(range.end - first)?);
    Ok((Bytes::from_owner(buffer).slice(skipped.min(end)..end), size))
}

fn to_usize(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Around the alignment, at the file's end and past it.
    #[test]
    fn a_range_is_read_wherever_it_lies() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let bytes: Vec<u8> = (0..20_000_u32).map(|i| (i % 251) as u8).collect();
        fs::write(&path, &bytes).unwrap();
        // A buffer that was used before has other bytes in it.
        let buffers = BufferPool::new();
        let bounds = [0, 1, 4095, 4096, 4097, 8192, 19_999, 20_000, 20_001, 30_000];
        for start in bounds {
            for end in bounds.into_iter().filter(|end| *end > start) {
                let (read, size) = read(&path, start..end, &buffers).unwrap();
                let expected = &bytes[(start as usize).min(20_000)..(end as usize).min(20_000)];
                assert!(read == expected, "{start}..{end}");
                assert_eq!(size, 20_000);
            }
        }
    }
}
