//! Ranged reads of several blocks of an object, without the block cache.

use std::ops::Range;
use std::sync::Arc;

use aquifer_format::{Block, IndexEntry, ObjectIndex, StreamKind};
use aquifer_types::{ObjectId, StreamId};
use bytes::Bytes;
use futures::FutureExt as _;

use super::cached::Medium;
use super::{ColdReader, WIDEST_WINDOW};
use crate::{RangeLocation, ReadError};

/// One request reads across this many unwanted bytes, which cost less than another request.
pub(crate) const LARGEST_GAP: u64 = 64 << 10;

/// A block of an object.
#[derive(Debug, Clone)]
pub struct BlockLocation {
    place: RangeLocation,
    number: usize,
    /// The block's offsets, position and size.
    pub entry: IndexEntry,
}

impl BlockLocation {
    /// The block with this number in the index of the object at `place`.
    pub fn new(place: &RangeLocation, index: &ObjectIndex, number: usize) -> Self {
        let entry = index.entries[number];
        Self { place: RangeLocation { stream: StreamId(entry.stream), ..place.clone() }, number, entry }
    }

    pub(super) fn place(&self) -> &RangeLocation {
        &self.place
    }

    /// Identifies the block. Its number does not, because readers may know different parts of the object's index.
    pub(super) fn key(&self) -> (ObjectId, u64) {
        (self.place.object, self.entry.position)
    }

    fn end(&self) -> u64 {
        self.entry.position + self.entry.size
    }
}

/// Whether two blocks belong to one *run*: adjacent blocks of one stream, or of any checkpoints.
pub(super) fn is_same_run(block: &IndexEntry, next: &IndexEntry) -> bool {
    block.position + block.size == next.position
        && (block.stream == next.stream || (block.kind, next.kind) == (StreamKind::Meta, StreamKind::Meta))
}

/// Divides a ranged read into the parts that get their own buffers. A read that is nearly all wanted stays whole, which saves a copy.
pub(super) fn runs(read: &[BlockLocation]) -> Vec<&[BlockLocation]> {
    let wanted: u64 = read.iter().map(|block| block.entry.size).sum();
    let unwanted = read[read.len() - 1].end() - read[0].entry.position - wanted;
    if unwanted <= wanted / 16 {
        return vec![read];
    }
    read.chunk_by(|block, next| is_same_run(&block.entry, &next.entry)).collect()
}

/// Divides blocks into ranged reads.
pub(super) fn join(mut blocks: Vec<&BlockLocation>) -> Vec<Vec<BlockLocation>> {
    let source = |block: &BlockLocation| (block.place.object, block.place.is_state);
    blocks.sort_by_key(|block| block.key());
    blocks.dedup_by_key(|block| block.key());
    blocks.sort_by_key(|block| source(block));
    let mut reads = Vec::<Vec<BlockLocation>>::new();
    for block in blocks {
        // An excerpt may lack the bytes between two blocks.
        let gap = if block.place.is_state { 0 } else { LARGEST_GAP };
        let extends = |read: &&mut Vec<BlockLocation>| {
            let end = read[read.len() - 1].end();
            source(&read[0]) == source(block)
                && (end..=end + gap).contains(&block.entry.position)
                && block.end() <= read[0].entry.position + WIDEST_WINDOW
        };
        match reads.last_mut().filter(extends) {
            Some(read) => read.push(block.clone()),
            None => reads.push(vec![block.clone()]),
        }
    }
    reads
}

/// Adjacent blocks that were fetched together.
#[derive(Debug)]
pub struct BlockRun {
    first_block: usize,
    blocks: Vec<Result<Block, ReadError>>,
}

impl BlockRun {
    /// The block of this number, which must be one of the run. Damage of one block leaves the others readable.
    pub fn block(&self, number: usize) -> Result<&Block, ReadError> {
        self.blocks[number - self.first_block].as_ref().map_err(Clone::clone)
    }
}

/// Fetches adjacent blocks with one request.
pub async fn read_run(
    cold: &ColdReader,
    place: &RangeLocation,
    index: &ObjectIndex,
    blocks: Range<usize>,
) -> Result<Arc<BlockRun>, ReadError> {
    let first_block = blocks.start;
    let blocks: Vec<_> = blocks.map(|number| BlockLocation::new(place, index, number)).collect();
    let groups = [&blocks[..]];
    let cached = |medium| read_cached_groups(cold, medium, &groups).boxed();
    let blocks = cold.cache_first(place.object, cached, read_groups(cold, &groups).boxed()).await?;
    Ok(Arc::new(BlockRun { first_block, blocks }))
}

/// As [`read_groups`], from a disk cache. It fails if any block is damaged.
pub(super) async fn read_cached_groups(
    cold: &ColdReader,
    medium: Medium,
    groups: &[&[BlockLocation]],
) -> Result<Vec<Result<Block, ReadError>>, ReadError> {
    fetch(cold, medium, groups).await?.into_iter().map(|block| block.map(Ok)).collect()
}

/// Fetches groups of adjacent blocks with one request. Each group gets its own buffer, so that it does not keep the other groups in
/// memory. Retries once if a block is damaged, because the damage may have occurred in transit.
pub(super) async fn read_groups(
    cold: &ColdReader,
    groups: &[&[BlockLocation]],
) -> Result<Vec<Result<Block, ReadError>>, ReadError> {
    match fetch(cold, Medium::StoreOrSpool, groups).await {
        Ok(blocks) if blocks.iter().all(Result::is_ok) => return Ok(blocks),
        // The store has done its own retries.
        Err(error @ ReadError::Store { .. }) => return Err(error),
        _ => {}
    }
    let blocks = fetch(cold, Medium::StoreOrSpool, groups).await.map_err(|error| cold.count_damage(error))?;
    Ok(blocks.into_iter().map(|block| block.map_err(|error| cold.count_damage(error))).collect())
}

async fn fetch(
    cold: &ColdReader,
    medium: Medium,
    groups: &[&[BlockLocation]],
) -> Result<Vec<Result<Block, ReadError>>, ReadError> {
    let span = |group: &[BlockLocation]| group[0].entry.position..group[group.len() - 1].end();
    let whole = span(groups[0]).start..span(groups[groups.len() - 1]).end;
    let bytes = cold.get_from(medium, &groups[0][0].place, whole.clone()).await?;
    let mut blocks = Vec::new();
    for group in groups {
        // The store has returned exactly the requested bytes.
        let Range { start, end } = span(group);
        let buffer = match groups.len() {
            1 => bytes.clone(),
            _ => Bytes::copy_from_slice(&bytes[(start - whole.start) as usize..(end - whole.start) as usize]),
        };
        blocks.extend(group.iter().map(|BlockLocation { place, number, entry }| {
            let from = (entry.position - start) as usize;
            decode(&buffer.slice(from..from + entry.size as usize), entry)
                .map_err(|reason| place.damaged(Some((*number, entry.first, entry.end)), reason))
        }));
    }
    Ok(blocks)
}

/// Decodes a block and compares it with its index entry.
pub fn decode(bytes: &Bytes, entry: &IndexEntry) -> Result<Block, String> {
    let block = Block::decode(bytes).map_err(|damage| damage.to_string())?;
    let found = (block.kind, block.stream, block.first(), block.end());
    if found == (entry.kind, entry.stream, entry.first, entry.end) {
        return Ok(block);
    }
    let (_, stream, first, end) = found;
    Err(format!(
        "the block contains offsets {first}..{end} of stream {stream}, which does not match the index"
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cold) fn block_at(object: u64, position: u64, size: u64) -> BlockLocation {
        let (kind, stream) = (StreamKind::Data, position);
        let entry =
            IndexEntry { stream, kind, first: 0, end: 1, records: 1, position, size, max_timestamp_ms: 0 };
        BlockLocation {
            place: RangeLocation { object: ObjectId(object), ..Default::default() },
            number: 0,
            entry,
        }
    }

    fn joined(blocks: &[BlockLocation]) -> Vec<usize> {
        join(blocks.iter().collect()).iter().map(Vec::len).collect()
    }

    #[test]
    fn a_request_ends_at_another_object_a_large_gap_or_its_size_limit() {
        let after_first = |other| joined(&[other, block_at(1, 0, 10)]);
        assert_eq!(after_first(block_at(1, 0, 10)), [1]);
        assert_eq!(after_first(block_at(1, 10 + LARGEST_GAP, 10)), [2]);
        assert_eq!(after_first(block_at(1, 11 + LARGEST_GAP, 10)), [1, 1]);
        assert_eq!(after_first(block_at(2, 10, 10)), [1, 1]);
        assert_eq!(after_first(block_at(1, 10, WIDEST_WINDOW)), [1, 1]);
    }

    #[test]
    fn a_read_is_divided_only_if_it_has_many_unwanted_bytes() {
        let parts = |gap: u64| runs(&[block_at(1, 0, 800), block_at(1, 800 + gap, 800)]).len();
        assert_eq!([0, 100, 101].map(parts), [1, 1, 2]);
    }

    #[test]
    fn a_request_for_state_contains_only_state() {
        let mut blocks = [0, 10, 20, 30, 40].map(|position| block_at(1, position, 10));
        for number in [0, 1, 3] {
            blocks[number].place.is_state = true;
        }
        assert_eq!(joined(&blocks), [2, 2, 1]);
    }
}
