//! Blocking I/O on the files of objects, which bypasses the page cache.
//!
//! Written objects are read from the broker's own caches, or only much later. Filling the page cache with
//! them costs more CPU time than the rest of an upload, because memory must be found, cleared or reclaimed
//! for every byte. Its unpredictable write-back also stalls the WAL.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use bytes::Bytes;

use crate::{AlignedBuf, BLOCK, BufferPool, Gate, Urgency};

/// The bytes that are collected before they are written.
const CHUNK: usize = 1 << 20;

/// Opens `path` for direct I/O, or for buffered I/O if that is unsupported (`tmpfs` on old kernels).
pub fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    match options.clone().custom_flags(libc::O_DIRECT).open(path) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => match options.open(path) {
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
///
/// The read is [patient](Urgency::Patient).
pub fn read(path: &Path, range: Range<u64>, buffers: &BufferPool, gate: &Gate) -> io::Result<(Bytes, u64)> {
    let file = open(OpenOptions::new().read(true), path)?;
    let size = file.metadata()?.len();
    let range = range.start.min(size)..range.end.min(size);
    let unit = BLOCK as u64;
    let first = range.start / unit * unit;
    let length = to_usize(range.end.next_multiple_of(unit) - first)?;
    let mut buffer = buffers.take(length);
    gate.divide(length, Urgency::Patient, |piece| {
        // A read that ends within a block marks the end of the file. Another read would be unaligned.
        while piece.contains(&buffer.len()) && buffer.len().is_multiple_of(BLOCK) {
            match buffer.extend_from_file(&file, first + buffer.len() as u64, piece.end - buffer.len()) {
                Ok(0) => break,
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    })?;
    let skipped = to_usize(range.start - first)?;
    let end = buffer.len().min(to_usize(range.end - first)?);
    Ok((Bytes::from_owner(buffer).slice(skipped.min(end)..end), size))
}

/// Appends bytes of any length to a file from [`open`], without syncing them.
#[derive(Debug)]
pub struct Appender {
    file: File,
    gate: Gate,
    urgency: Urgency,
    /// Bytes that are not in the file yet, less than a chunk.
    buffer: AlignedBuf,
    position: u64,
}

impl Appender {
    /// `length` is the file's length, which must be a multiple of [`BLOCK`].
    pub fn new(file: File, length: u64, buffers: &BufferPool, gate: Gate, urgency: Urgency) -> Self {
        Self { file, gate, urgency, buffer: buffers.take(CHUNK), position: length }
    }

    /// The file, which lacks the bytes of the last chunk.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Appends `part`.
    pub fn write(&mut self, mut part: &[u8]) -> io::Result<()> {
        while !part.is_empty() {
            let (now, later) = part.split_at(part.len().min(CHUNK - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            part = later;
            if self.buffer.len() == CHUNK {
                self.write_buffer()?;
            }
        }
        Ok(())
    }

    /// Writes the remaining bytes.
    pub fn finish(mut self) -> io::Result<File> {
        let padding = self.buffer.len().next_multiple_of(BLOCK) - self.buffer.len();
        self.buffer.extend_zeros(padding);
        self.write_buffer()?;
        if padding > 0 {
            self.file.set_len(self.position - padding as u64)?;
        }
        Ok(self.file)
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        let Self { file, gate, urgency, buffer, position } = self;
        gate.divide(buffer.len(), *urgency, |piece| {
            file.write_all_at(&buffer[piece.clone()], *position + piece.start as u64)
        })?;
        *position += buffer.len() as u64;
        buffer.set_len(0);
        Ok(())
    }
}

fn to_usize(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Around the alignment, at the file's end and past it.
    #[test]
    fn ranges_are_read_at_any_alignment_and_beyond_the_end() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let bytes: Vec<u8> = (0..20_000_u32).map(|i| (i % 251) as u8).collect();
        fs::write(&path, &bytes).unwrap();
        // A buffer that was used before has other bytes in it.
        let buffers = BufferPool::new();
        let bounds = [0, 1, 4095, 4096, 4097, 8192, 19_999, 20_000, 20_001, 30_000];
        for start in bounds {
            for end in bounds.into_iter().filter(|end| *end > start) {
                let (read, size) = read(&path, start..end, &buffers, &Gate::default()).unwrap();
                let expected = &bytes[(start as usize).min(20_000)..(end as usize).min(20_000)];
                assert!(read == expected, "{start}..{end}");
                assert_eq!(size, 20_000);
            }
        }
    }
}
