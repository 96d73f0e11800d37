//! The pages of a file. Each has a checksum, so that any range can be checked when it is read. Pure.
//!
//! ```text
//!   │ crc32c u32 │ content, 64 KiB less 4 │ crc32c u32 │ content … │ crc32c u32 │ the rest, zeros up to a block │
//! ```
//!
//! A checksum also covers the cluster, the file's name and the page's number. So bytes in the wrong place count as damaged.

use std::ops::Range;

use aquifer_checksum::Checksum;
use aquifer_disk::{AlignedBuf, BLOCK, BufferPool};
use aquifer_types::ClusterId;
use bytes::{Bytes, BytesMut};

use crate::content::Key;

const PAGE: usize = 64 << 10;
const CRC: usize = 4;
/// Bytes of content in a page.
const PAYLOAD: u64 = (PAGE - CRC) as u64;
/// Size of one write. Each is synced, so that small ones would be slow; large ones would delay the WAL's.
const WRITE_BYTES: usize = 32 * PAGE;

/// The size of the file for a content of this length.
pub(crate) fn file_bytes(length: u64) -> u64 {
    let checksums = length.div_ceil(PAYLOAD) * CRC as u64;
    (length + checksums).next_multiple_of(BLOCK as u64)
}

/// The pages of one file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pages(Checksum);

impl Pages {
    pub(crate) fn of(cluster: ClusterId, key: Key) -> Self {
        Self(Checksum::of(cluster.get().as_bytes()).append(key.to_string().as_bytes()))
    }

    fn crc(self, number: u64, payload: &[u8]) -> [u8; CRC] {
        self.0.append(&number.to_le_bytes()).append(payload).crc().to_le_bytes()
    }

    /// The byte range of a file of this size that contains a range of its content. `None` if the file is too
    /// short, or ends within a block.
    pub(crate) fn span(range: &Range<u64>, file_bytes: u64) -> Option<Range<u64>> {
        let fits = range.end <= file_bytes && self::file_bytes(range.end) <= file_bytes;
        let fits = fits && file_bytes.is_multiple_of(BLOCK as u64);
        let pages = fits.then(|| range.start / PAYLOAD..range.end.div_ceil(PAYLOAD))?;
        Some(pages.start * PAGE as u64..file_bytes.min(pages.end * PAGE as u64))
    }

    /// Takes a range of the content out of its [`span`](Self::span). Fails with the position of a damaged page.
    pub(crate) fn content(self, range: &Range<u64>, span: &[u8]) -> Result<Bytes, u64> {
        let mut content = BytesMut::with_capacity((range.end - range.start) as usize);
        for (number, page) in (range.start / PAYLOAD..).zip(span.chunks(PAGE)) {
            let (crc, payload) = page.split_at(CRC);
            if crc != self.crc(number, payload) {
                return Err(number * PAGE as u64);
            }
            let begins = number * PAYLOAD;
            let (from, to) = (range.start.saturating_sub(begins), PAYLOAD.min(range.end - begins));
            content.extend_from_slice(&payload[from as usize..to as usize]);
        }
        Ok(content.freeze())
    }
}

/// Splits a copy's content into file writes.
#[derive(Debug)]
pub(crate) struct PageWriter {
    pages: Pages,
    pool: BufferPool,
    file_bytes: u64,
    /// The file position of the next write.
    position: u64,
    buffer: Option<AlignedBuf>,
}

impl PageWriter {
    /// For a content of exactly this length.
    pub(crate) fn new(pages: Pages, pool: BufferPool, length: u64) -> Self {
        Self { pages, pool, file_bytes: file_bytes(length), position: 0, buffer: None }
    }

    /// Consumes bytes from the front of `content` until they fill a write. Returns that write and its
    /// position.
    pub(crate) fn push(&mut self, content: &mut &[u8]) -> Option<(u64, AlignedBuf)> {
        while !content.is_empty() {
            let left = usize::try_from(self.file_bytes - self.position).unwrap_or(WRITE_BYTES);
            let buffer = self.buffer.get_or_insert_with(|| self.pool.take(left.min(WRITE_BYTES)));
            if buffer.len().is_multiple_of(PAGE) {
                buffer.extend_zeros(CRC);
            }
            let (taken, rest) = content.split_at(content.len().min(PAGE - buffer.len() % PAGE));
            buffer.extend_from_slice(taken);
            *content = rest;
            if buffer.len() == WRITE_BYTES {
                return self.flush();
            }
        }
        None
    }

    /// Returns the remaining bytes as the final write.
    pub(crate) fn flush(&mut self) -> Option<(u64, AlignedBuf)> {
        let mut buffer = self.buffer.take()?;
        buffer.extend_zeros(buffer.len().next_multiple_of(BLOCK) - buffer.len());
        let position = self.position;
        for (number, page) in (position / PAGE as u64..).zip(buffer.chunks_mut(PAGE)) {
            let (crc, payload) = page.split_at_mut(CRC);
            crc.copy_from_slice(&self.pages.crc(number, payload));
        }
        self.position += buffer.len() as u64;
        Some((position, buffer))
    }
}

#[cfg(test)]
mod tests {
    use aquifer_types::ObjectId;
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn pages(object: u64) -> Pages {
        Pages::of(ClusterId(Uuid::from_u128(1)), Key::Whole(ObjectId(object)))
    }

    fn file(content: &[u8], part: usize) -> Vec<u8> {
        let mut writer = PageWriter::new(pages(1), BufferPool::new(), content.len() as u64);
        let mut writes = Vec::new();
        for mut part in content.chunks(part) {
            writes.extend(std::iter::from_fn(|| writer.push(&mut part)));
        }
        let mut file = Vec::new();
        for (position, bytes) in writes.into_iter().chain(writer.flush()) {
            assert_eq!(position, file.len() as u64);
            file.extend_from_slice(&bytes);
        }
        file
    }

    fn read(pages: Pages, file: &[u8], range: Range<u64>) -> Result<Bytes, u64> {
        let span = Pages::span(&range, file.len() as u64).expect("the file has it");
        pages.content(&range, &file[span.start as usize..span.end as usize])
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn any_range_reads_as_it_was_written(
            whole_pages in prop_oneof![0..3_u64, 31..34_u64],
            more in prop_oneof![0..3_u64, 4_090..4_096_u64, 0..PAYLOAD],
            part in 1_000..3_000_000_usize,
            shares in (0..100_u64, 0..100_u64),
        ) {
            let length = (whole_pages * PAYLOAD + more).max(1);
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let file = file(&content, part);
            prop_assert_eq!(file.len() as u64, file_bytes(length));
            let start = length * shares.0 / 100;
            for range in [0..length, start..start + 1 + (length - start - 1) * shares.1 / 99] {
                let expected = &content[range.start as usize..range.end as usize];
                prop_assert!(read(pages(1), &file, range).unwrap() == expected);
            }
            prop_assert_eq!(Pages::span(&(0..length + BLOCK as u64), file.len() as u64), None);
            prop_assert_eq!(Pages::span(&(0..1), file.len() as u64 + 1), None);
        }
    }

    #[test]
    fn damage_affects_only_its_page_and_pages_of_another_object_fail_the_checksum() {
        let mut file = file(&vec![7; 3 * PAGE], PAGE);
        assert_eq!(read(pages(2), &file, 0..1), Err(0));
        file[PAGE + 100] ^= 1;
        assert_eq!(read(pages(1), &file, 0..2 * PAYLOAD), Err(PAGE as u64));
        assert!(read(pages(1), &file, 0..PAYLOAD).is_ok());
        assert!(read(pages(1), &file, 2 * PAYLOAD..3 * PAYLOAD).is_ok());
    }

    #[test]
    fn the_page_checksum_is_stable() {
        assert_eq!(file(b"content", 7)[..CRC], [35, 247, 194, 195]);
    }
}
