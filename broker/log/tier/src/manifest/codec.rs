//! The encoding of a manifest. Pure.
//!
//! A manifest is the only batch of a block of the kind [`StreamKind::Manifest`], which provides its stream, its first offset and its
//! checksum. The batch consists of a version byte and a MessagePack array with one [`Row`] for each range.

use std::sync::Arc;

use aquifer_format::{Block, IndexEntry, ObjectIndex, StreamKind};
use aquifer_image::{CommittedRange, Image, Manifest, Summary};
use aquifer_types::ObjectId;
use bytes::Bytes;

use crate::{RangeLocation, ReadError};

const VERSION: u8 = 1;

/// The number of offsets, the object id and the largest timestamp as differences from the preceding range, the records, the bytes, the
/// position of the first block, and the blocks.
type Row = (u64, i64, i64, u64, u64, u64, Vec<BlockRow>);

/// The number of offsets, the largest timestamp as a difference from that of the range, the records, and the size.
type BlockRow = (u64, i64, u64, u64);

/// A range as a manifest lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedRange {
    /// The offsets and the object.
    pub range: CommittedRange,
    /// The range's entries in the index of its object. If there are none, readers fetch that index.
    pub blocks: Box<[IndexEntry]>,
}

impl SealedRange {
    pub(crate) fn location(&self, image: &Image) -> Result<RangeLocation, ReadError> {
        let index = (!self.blocks.is_empty()).then(|| Arc::new(ObjectIndex::partial(self.blocks.to_vec())));
        Ok(RangeLocation { index, ..RangeLocation::required(image, self.range)? })
    }
}

/// The ranges without their blocks.
pub fn ranges(sealed: &[SealedRange]) -> Vec<CommittedRange> {
    sealed.iter().map(|sealed| sealed.range).collect()
}

/// The summary of adjacent ranges, as the metadata keeps it.
pub fn summary(sealed: &[SealedRange]) -> Option<Summary> {
    Summary::join(sealed.iter().map(|sealed| Summary::of(&sealed.range)))
}

/// Encodes adjacent ranges.
pub fn encode(ranges: &[SealedRange]) -> Bytes {
    let (mut previous_object, mut previous_ms) = (0, 0);
    let row = |SealedRange { range, blocks }: &SealedRange| -> Row {
        let time_ms = range.max_timestamp_ms;
        let block = |block: &IndexEntry| {
            (block.end - block.first, block.max_timestamp_ms.wrapping_sub(time_ms), block.records, block.size)
        };
        (
            range.end - range.first,
            range
                .object
                .0
                .wrapping_sub(std::mem::replace(&mut previous_object, range.object.0))
                .cast_signed(),
            time_ms.wrapping_sub(std::mem::replace(&mut previous_ms, time_ms)),
            range.records,
            range.bytes,
            blocks.first().map_or(0, |first| first.position),
            blocks.iter().map(block).collect(),
        )
    };
    let mut bytes = vec![VERSION];
    rmp_serde::encode::write(&mut bytes, &ranges.iter().map(row).collect::<Vec<_>>())
        .expect("a Vec accepts every byte");
    bytes.into()
}

/// Decodes the ranges of a block that are still sealed, and verifies them against the summary in the metadata.
pub(super) fn decode(block: &Block, manifest: &Manifest) -> Result<Vec<SealedRange>, String> {
    let rows: Vec<Row> = match block.batches[0].payload.split_first() {
        Some((&VERSION, rows)) => {
            rmp_serde::from_slice(rows).map_err(|error| format!("invalid manifest: {error}"))?
        }
        _ => return Err(format!("unsupported manifest format; this release supports version {VERSION}")),
    };
    let (stream, window) = (manifest.stream, manifest.summary.first..manifest.summary.end);
    let (mut end, mut object, mut time_ms) = (block.first(), 0_u64, 0_i64);
    let mut ranges = Vec::new();
    for (offsets, object_step, time_step, records, bytes, mut position, blocks) in rows {
        let first = end;
        end = first.wrapping_add(offsets);
        (object, time_ms) = (object.wrapping_add_signed(object_step), time_ms.wrapping_add(time_step));
        if !window.contains(&first) {
            continue;
        }
        let mut next = first;
        let entry = |(offsets, time_step, records, size): BlockRow| {
            let entry = IndexEntry {
                stream: stream.get(),
                kind: StreamKind::Data,
                first: next,
                end: next.wrapping_add(offsets),
                records,
                position,
                size,
                max_timestamp_ms: time_ms.wrapping_add(time_step),
            };
            (next, position) = (entry.end, position.wrapping_add(size));
            entry
        };
        let range = CommittedRange {
            stream,
            first,
            end,
            object: ObjectId(object),
            records,
            bytes,
            max_timestamp_ms: time_ms,
        };
        ranges.push(SealedRange { range, blocks: blocks.into_iter().map(entry).collect() });
    }
    match summary(&ranges) == Some(manifest.summary) {
        true => Ok(ranges),
        false => Err("the manifest does not match its summary in the metadata".to_owned()),
    }
}

/// The ranges that a stored manifest lists, for tools and tests that read objects directly.
///
/// # Errors
/// The bytes of the manifest's block are damaged, or do not match the metadata.
pub fn decode_manifest(block: &Bytes, manifest: &Manifest) -> Result<Vec<CommittedRange>, String> {
    let block = Block::decode(block).map_err(|damage| damage.to_string())?;
    decode(&block, manifest).map(|sealed| ranges(&sealed))
}

#[cfg(test)]
mod tests {
    use aquifer_format::Batch;
    use aquifer_image::ManifestBlock;
    use aquifer_types::StreamId;

    use super::*;

    /// What version 1 writes for [`sample`]. Every later release must read it.
    const GOLDEN: &str = "0193970a46cd138807cd038440929404d1ec7703cd01f49406d1ec7703cd01f4\
        970ff6d1fc1807cd03840090970f1ecd07d007cd03840091940fd1e88f03cd01f4";

    fn sample() -> Vec<SealedRange> {
        let range = |first, end, object, max_timestamp_ms| CommittedRange {
            stream: StreamId(4),
            first,
            end,
            object: ObjectId(object),
            records: 7,
            bytes: 900,
            max_timestamp_ms,
        };
        let block = |first, end, position| IndexEntry {
            stream: 4,
            kind: StreamKind::Data,
            first,
            end,
            records: 3,
            position,
            size: 500,
            max_timestamp_ms: -1,
        };
        vec![
            SealedRange {
                range: range(10, 20, 70, 5_000),
                blocks: [block(10, 14, 64), block(14, 20, 564)].into(),
            },
            SealedRange { range: range(20, 35, 60, 4_000), blocks: Box::default() },
            SealedRange { range: range(35, 50, 90, 6_000), blocks: [block(35, 50, 0)].into() },
        ]
    }

    fn decoded(payload: Bytes, window: &[SealedRange]) -> Result<Vec<SealedRange>, String> {
        let batch = Batch { first: 10, end: 50, records: 1, max_timestamp_ms: -1, payload: payload.into() };
        let block = ManifestBlock { object: ObjectId(1), position: 0, size: 0, first: 10, end: 50 };
        let manifest = Manifest { stream: StreamId(4), block, summary: summary(window).expect("adjacent") };
        decode(&Block { stream: 4, kind: StreamKind::Manifest, batches: vec![batch] }, &manifest)
    }

    #[test]
    fn every_window_of_a_manifest_is_read_back() {
        let (ranges, encoded) = (sample(), encode(&sample()));
        assert_eq!(format!("{encoded:x}"), GOLDEN);
        for window in [0..3, 0..1, 1..2, 1..3, 2..3] {
            let window = &ranges[window];
            assert_eq!(decoded(encoded.clone(), window).as_deref(), Ok(window));
        }
    }

    #[test]
    fn a_manifest_that_differs_from_the_metadata_is_rejected() {
        let mut other = sample();
        other[1].range.object = ObjectId(61);
        assert!(decoded(encode(&other), &sample()).unwrap_err().contains("does not match"));
        assert!(decoded(Bytes::from_static(&[2, 0x90]), &sample()).unwrap_err().contains("unsupported"));
    }
}
