//! The content of a copy: some extents of an object, or the whole object as one extent. Pure.
//!
//! ```text
//!   version u32 │ extents u32 │ position u64, length u64 │ … │ the bytes of the extents, in order
//! ```
//!
//! Numbers are little-endian. The content is the same on the wire and, cut into pages, in a file.

use std::fmt;
use std::ops::Range;

use aquifer_types::ObjectId;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
/// Bytes of the version and the number of extents.
pub(crate) const HEAD_BYTES: u64 = 8;
const EXTENT_BYTES: u64 = 16;

/// Names a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Key {
    /// A whole object.
    Whole(ObjectId),
    /// An excerpt of an object.
    Excerpt(ObjectId),
}

impl Key {
    /// Parses a key from its file name.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let object = ObjectId(name.split_once('.')?.0.parse().ok()?);
        [Self::Whole(object), Self::Excerpt(object)].into_iter().find(|key| key.to_string() == name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(object) => write!(f, "{:020}.object", object.get()),
            Self::Excerpt(object) => write!(f, "{:020}.excerpt", object.get()),
        }
    }
}

/// Some bytes of an object, each at its position.
#[derive(Clone, Debug, Default)]
pub struct Excerpt {
    extents: Vec<Range<u64>>,
    parts: Vec<Bytes>,
}

impl Excerpt {
    /// All bytes of an object.
    pub(crate) fn whole(parts: Vec<Bytes>) -> Self {
        let size = parts.iter().map(|part| part.len() as u64).sum();
        Self { extents: std::iter::once(0..size).collect(), parts }
    }

    /// Adds the object's bytes at `position`.
    ///
    /// # Panics
    /// If the bytes do not come after those added earlier.
    pub fn push(&mut self, position: u64, bytes: Bytes) {
        let end = position + bytes.len() as u64;
        match self.extents.last_mut() {
            Some(last) if last.end == position => last.end = end,
            last => {
                assert!(last.is_none_or(|last| last.end < position), "an excerpt is made in order");
                self.extents.push(position..end);
            }
        }
        self.parts.push(bytes);
    }

    /// Whether it has no bytes.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Number of the object's bytes in it.
    pub(crate) fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.end - extent.start).sum()
    }

    pub(crate) fn into_content(self) -> Content {
        let mut table = BytesMut::new();
        table.put_u32_le(VERSION);
        table.put_u32_le(u32::try_from(self.extents.len()).expect("an object has far fewer streams"));
        for extent in &self.extents {
            table.put_u64_le(extent.start);
            table.put_u64_le(extent.end - extent.start);
        }
        let length = table.len() as u64 + self.bytes();
        Content { length, parts: std::iter::once(table.freeze()).chain(self.parts).collect() }
    }
}

/// An encoded copy.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    pub(crate) length: u64,
    pub(crate) parts: Vec<Bytes>,
}

/// The length of the content of a whole object, and the bytes that precede the object in that content.
pub(crate) fn head_of_whole(size_bytes: u64) -> (u64, Vec<Bytes>) {
    let Content { length, parts } =
        Excerpt { extents: std::iter::once(0..size_bytes).collect(), parts: Vec::new() }.into_content();
    (length, parts)
}

/// The positions of a copy's extents within its content.
#[derive(Debug)]
pub(crate) struct Extents(Vec<(Range<u64>, u64)>);

impl Extents {
    /// The size of the head and the list of extents, from the first [`HEAD_BYTES`] of a content.
    pub(crate) fn table_bytes(mut head: &[u8]) -> Result<u64, String> {
        match (head.try_get_u32_le(), head.try_get_u32_le()) {
            (Ok(VERSION), Ok(count)) => Ok(HEAD_BYTES + u64::from(count) * EXTENT_BYTES),
            (Ok(version), Ok(_)) => Err(format!(
                "the excerpt has format version {version}, but this release supports version {VERSION}"
            )),
            _ => Err("the excerpt is truncated".to_owned()),
        }
    }

    /// Reads the first [`table_bytes`](Self::table_bytes) of a content.
    pub(crate) fn decode(table: &[u8]) -> Self {
        let mut at = table.len() as u64;
        let extent = |mut entry: &[u8]| {
            let (position, length, begins) = (entry.get_u64_le(), entry.get_u64_le(), at);
            at = at.saturating_add(length);
            (position..position.saturating_add(length), begins)
        };
        Self(table[HEAD_BYTES as usize..].chunks_exact(EXTENT_BYTES as usize).map(extent).collect())
    }

    /// The length of the content.
    pub(crate) fn content_bytes(&self) -> u64 {
        self.0.last().map_or(HEAD_BYTES, |(extent, begins)| begins.saturating_add(extent.end - extent.start))
    }

    /// The position of a range of the object within the content, if the copy has the whole range.
    pub(crate) fn find(&self, range: &Range<u64>) -> Option<Range<u64>> {
        let (extent, begins) = self.0.get(self.0.partition_point(|(extent, _)| extent.end <= range.start))?;
        let from = begins.checked_add(range.start.checked_sub(extent.start)?)?;
        (range.start < range.end && range.end <= extent.end)
            .then(|| from..from.saturating_add(range.end - range.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        let mut excerpt = Excerpt::default();
        for (position, bytes) in [(10, "ab"), (12, "cd"), (20, "xyz")] {
            excerpt.push(position, Bytes::from(bytes));
        }
        let content = excerpt.into_content();
        let bytes = content.parts.concat();
        assert_eq!(bytes.len() as u64, content.length);
        bytes
    }

    #[test]
    fn a_range_is_found_only_if_one_extent_has_all_of_it() {
        let content = sample();
        let extents = Extents::decode(&content[..Extents::table_bytes(&content).unwrap() as usize]);
        let read = |range| extents.find(&range).map(|at| &content[at.start as usize..at.end as usize]);
        assert_eq!(read(11..14), Some(b"bcd".as_slice()));
        assert_eq!(read(20..23), Some(b"xyz".as_slice()));
        for missing in [9..11, 13..15, 13..21, 15..16, 22..24, 30..31, 11..11] {
            assert_eq!(read(missing.clone()), None, "{missing:?}");
        }
    }

    #[test]
    fn the_encoding_of_version_one_is_stable_and_later_versions_are_rejected() {
        let hex: String = sample().iter().map(|byte| format!("{byte:02x}")).collect();
        let extents = "0a00000000000000040000000000000014000000000000000300000000000000";
        assert_eq!(hex, format!("0100000002000000{extents}6162636478797a"));
        assert!(Extents::table_bytes(&[2, 0, 0, 0, 1, 0, 0, 0]).unwrap_err().contains("version 2"));
    }

    #[test]
    fn a_streamed_replica_has_the_same_content_as_the_first_one() {
        let object = Bytes::from_static(b"records");
        let first = Excerpt::whole(vec![object.clone()]).into_content();
        let (length, mut streamed) = head_of_whole(7);
        streamed.push(object);
        assert_eq!((length, streamed.concat()), (first.length, first.parts.concat()));
    }

    #[test]
    fn keys_round_trip_and_foreign_file_names_are_rejected() {
        for key in [Key::Whole(ObjectId(7)), Key::Excerpt(ObjectId(7))] {
            assert_eq!(Key::parse(&key.to_string()), Some(key));
        }
        for other in ["7.object", "00000000000000000007.object.bak", "3.part", "notes"] {
            assert_eq!(Key::parse(other), None, "{other}");
        }
    }
}
