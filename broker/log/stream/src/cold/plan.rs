//! Decides which streams a read serves, and which blocks it needs for them.

use std::sync::Arc;

use aquifer_format::BLOCK_TARGET_BYTES;
use aquifer_image::{CommittedRange, Extent, Image};
use aquifer_tier::RangeLocation;
use aquifer_tier::cold::{BlockLocation, ColdReader, index};
use aquifer_tier::manifest::locate;
use aquifer_types::StreamId;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::{ReadError, ReadRequest, Stream};

/// The maximum number of ranges that a read takes from one stream. With more, a read of many streams would need more indexes, and
/// smaller parts of more objects.
const RANGES_PER_STREAM: u64 = 16;
/// The memory that a read needs for a range, in addition to its batches.
const RANGE_OVERHEAD_BYTES: u64 = 1 << 10;

/// Returns the first requests that fit into both limits, each reduced to the bytes that its objects can supply. Needs no I/O.
///
/// The last stream is omitted rather than shortened, so that it stays in the same objects as its neighbours.
pub(super) fn allot<'a>(
    image: &Image,
    requests: &'a [(Stream, ReadRequest)],
    max_bytes: usize,
    memory_bytes: usize,
) -> Vec<(&'a Stream, ReadRequest)> {
    let (mut allotted, mut bytes, mut memory) = (Vec::new(), 0, 0);
    for (stream, request) in requests {
        let limit = request.max_bytes.min(max_bytes).min(memory_bytes) as u64;
        let (ranges, stored) = stored_ahead(image, stream.id(), request, limit);
        let room = if ranges == 0 { limit } else { limit.min(stored) };
        bytes += room;
        // A small read needs its whole block.
        memory += room.max(stored.min(BLOCK_TARGET_BYTES as u64)) + ranges * RANGE_OVERHEAD_BYTES;
        if !allotted.is_empty() && (bytes > max_bytes as u64 || memory > memory_bytes as u64) {
            break;
        }
        allotted.push((stream, ReadRequest { max_bytes: room as usize, ..*request }));
    }
    allotted
}

/// The number and the size of the ranges that a read of `limit` bytes touches. Sealed ranges count with their average size.
fn stored_ahead(image: &Image, stream: StreamId, request: &ReadRequest, limit: u64) -> (u64, u64) {
    let (mut ranges, mut bytes) = (0, 0);
    for extent in image.extents(stream, request.offset).take_while(|extent| extent.first() < request.limit) {
        let (count, total) = match extent {
            Extent::Listed(range) => (1, range.bytes),
            Extent::Sealed(manifest) => (manifest.summary.ranges.max(1), manifest.summary.bytes),
        };
        let taken = count.min(RANGES_PER_STREAM - ranges);
        (ranges, bytes) = (ranges + taken, bytes + taken * total.div_ceil(count));
        if ranges == RANGES_PER_STREAM || bytes >= limit {
            break;
        }
    }
    (ranges, bytes)
}

/// Why a read has less than it could have.
#[derive(Debug)]
pub(super) enum Interruption {
    Late,
    Failed(ReadError),
}

/// The end of a wait for the store.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    pub(super) at: Instant,
    /// Whether the deadline also applies to the first block of a stream.
    pub(super) is_strict: bool,
}

impl Deadline {
    pub(super) async fn wait<T>(
        self,
        is_first: bool,
        read: impl Future<Output = Result<T, ReadError>>,
    ) -> Result<T, Interruption> {
        let result = match is_first && !self.is_strict {
            true => read.await,
            false => timeout_at(self.at, read).await.map_err(|_| Interruption::Late)?,
        };
        result.map_err(Interruption::Failed)
    }
}

/// Consecutive blocks of a stream.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) blocks: Vec<BlockLocation>,
    pub(super) interruption: Option<Interruption>,
}

/// Keeps the first plans whose large blocks fit into `memory_bytes`. A block is as large as its batches, which [`allot`] cannot know.
pub(super) fn limit_large_blocks(plans: &mut Vec<Plan>, memory_bytes: usize) {
    limit_blocks(plans, memory_bytes as u64, |block| block.entry.size > 2 * BLOCK_TARGET_BYTES as u64);
}

/// Keeps the first plans in which the blocks that count fit into `max_bytes`, and at least one block of the first plan.
pub(super) fn limit_blocks(plans: &mut Vec<Plan>, max_bytes: u64, counts: impl Fn(&BlockLocation) -> bool) {
    let mut bytes = 0;
    let mut exceeds = |block: &BlockLocation| {
        bytes += if counts(block) { block.entry.size } else { 0 };
        bytes > max_bytes
    };
    let mut positions = plans.iter().map(|plan| plan.blocks.iter().position(&mut exceeds)).enumerate();
    let Some((plan, block)) = positions.find_map(|(plan, block)| Some((plan, block?))) else { return };
    plans.truncate(plan.max(1));
    if plan == 0 {
        plans[0].blocks.truncate(block.max(1));
    }
}

/// Finds blocks in manifests and indexes.
pub(super) struct Planner<'a> {
    pub(super) cold: &'a Arc<ColdReader>,
    pub(super) image: &'a Image,
    pub(super) deadline: Deadline,
    /// The bytes that the block cache can keep for each stream until its next read. A read stops before a larger block that it
    /// cannot return completely, because that block would be fetched twice.
    pub(super) cached_bytes: u64,
}

impl Planner<'_> {
    /// The blocks for a request. There are none if no range contains its offset.
    pub(super) async fn plan(&self, stream: StreamId, request: &ReadRequest) -> Plan {
        // A read of thousands of streams must not delay the other consumers of its thread.
        tokio::task::coop::consume_budget().await;
        let mut ranges = Vec::new();
        let interruption = self.find_ranges(stream, request, &mut ranges).await.err();
        let lookups = ranges.iter().map(|(range, place)| {
            self.deadline.wait(range.first <= request.offset, self.find_blocks(range, place, request))
        });
        let (mut blocks, mut room) = (Vec::new(), request.max_bytes as u64);
        for found in join_all(lookups).await {
            let found = match found {
                Ok(found) => found,
                Err(interruption) => return Plan { blocks, interruption: Some(interruption) },
            };
            for (block, bytes) in found {
                let fits = bytes <= room || (room > 0 && bytes <= self.cached_bytes);
                if !blocks.is_empty() && (!fits || block.entry.first >= request.limit) {
                    return Plan { blocks, interruption: None };
                }
                room = room.saturating_sub(bytes);
                blocks.push(block);
            }
        }
        Plan { blocks, interruption }
    }

    async fn find_ranges(
        &self,
        stream: StreamId,
        request: &ReadRequest,
        ranges: &mut Vec<(CommittedRange, RangeLocation)>,
    ) -> Result<(), Interruption> {
        let (mut offset, mut bytes) = (request.offset, 0);
        for number in 0..RANGES_PER_STREAM {
            let found =
                self.deadline.wait(number == 0, locate(self.cold, self.image, stream, offset, 1)).await?;
            let Some((range, place)) = found.into_iter().next() else { break };
            bytes += scale(range.bytes, range.end - offset, range.end - range.first);
            offset = range.end;
            ranges.push((range, place));
            if bytes >= request.max_bytes as u64 || offset >= request.limit {
                break;
            }
        }
        Ok(())
    }

    /// The blocks of a range up to the first one that exceeds the request, each with the estimated size of its unread batches.
    async fn find_blocks(
        &self,
        range: &CommittedRange,
        place: &RangeLocation,
        request: &ReadRequest,
    ) -> Result<Vec<(BlockLocation, u64)>, ReadError> {
        let index = index(self.cold, place).await?;
        let (stream, offset) = (range.stream.get(), request.offset.max(range.first));
        let Some(first) = index.block_at(stream, offset) else {
            return Err(place.damaged(None, format!("the object's index does not contain offset {offset}")));
        };
        let numbers = index.blocks_of(stream);
        let last = index.entries[numbers.end - 1];
        let stored_bytes = last.position + last.size - index.entries[numbers.start].position;
        let (mut blocks, mut total) = (Vec::new(), 0);
        for number in first..numbers.end {
            let entry = index.entries[number];
            let bytes = scale(range.bytes, entry.size, stored_bytes);
            let bytes = scale(bytes, entry.end - offset.max(entry.first), entry.end - entry.first);
            blocks.push((BlockLocation::new(place, &index, number), bytes));
            total += bytes;
            if total > request.max_bytes as u64 {
                break;
            }
        }
        Ok(blocks)
    }
}

/// The fraction `part / whole` of `bytes`. It is at least 1, so that no block fits into an exhausted limit.
fn scale(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part) / u128::from(whole.max(1))).max(1) as u64
}
