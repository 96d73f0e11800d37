//! Reads of whole ranges, for merges. They bypass the caches, which are for consumers.

use std::ops::Range;
use std::sync::Arc;

use aquifer_format::{Batch, ObjectIndex};
use aquifer_types::StreamId;

use super::indexes::{holds, index};
use super::runs::read_run;
use super::{ColdReader, WIDEST_WINDOW};
use crate::{RangeLocation, ReadError};

/// All batches of some ranges of one object, in the object's order.
pub async fn read_whole(
    cold: &Arc<ColdReader>,
    places: &[RangeLocation],
) -> Result<Vec<(StreamId, Batch)>, ReadError> {
    let Some(first) = places.first() else { return Ok(Vec::new()) };
    let index = index(cold, first).await?;
    let mut blocks = Vec::new();
    for place in places {
        blocks.extend(holds(place, Arc::clone(&index))?.blocks_of(place.stream.get()));
    }
    blocks.sort_unstable();
    let mut batches = Vec::new();
    for blocks in reads(&index, &blocks) {
        let run = read_run(cold, first, &index, blocks.clone()).await?;
        for number in blocks {
            let block = run.block(number)?;
            let stream = StreamId(block.stream);
            batches.extend(block.batches.iter().map(|batch| (stream, batch.clone())));
        }
        // Checksums take time: let producers' requests run in between.
        tokio::task::yield_now().await;
    }
    Ok(batches)
}

/// Groups blocks, which are in order, into ranged reads: adjacent ones are read together.
pub fn reads(index: &ObjectIndex, blocks: &[usize]) -> Vec<Range<usize>> {
    let (mut reads, mut bytes) = (Vec::<Range<usize>>::new(), 0);
    for &block in blocks {
        let size = index.entries[block].size;
        match reads.last_mut() {
            Some(read) if read.end == block && bytes + size <= WIDEST_WINDOW => {
                read.end += 1;
                bytes += size;
            }
            _ => {
                reads.push(block..block + 1);
                bytes = size;
            }
        }
    }
    reads
}
