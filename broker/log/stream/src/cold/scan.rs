//! Reads of ranges of one stream from front to back, for log compaction. They bypass the caches, which are for consumers.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use aquifer_image::CommittedRange;

use super::RangeLocation;
use super::blocks::read_run;
use super::indexes::index;
use super::whole::reads;
use crate::format::ObjectIndex;
use crate::shared::Shared;
use crate::{Batch, ReadError};

/// A read of adjacent committed ranges, some MiB at a time.
pub struct Scan {
    pub(crate) shared: Arc<Shared>,
    /// At least one.
    pub(crate) ranges: Vec<CommittedRange>,
    /// What is not begun yet.
    places: VecDeque<RangeLocation>,
    current: Option<Current>,
}

/// The range that is being read.
struct Current {
    place: RangeLocation,
    index: Arc<ObjectIndex>,
    /// Blocks that are read together.
    reads: VecDeque<Range<usize>>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").field("ranges", &self.ranges).finish_non_exhaustive()
    }
}

impl Scan {
    pub(crate) fn new(shared: &Arc<Shared>, located: Vec<(CommittedRange, RangeLocation)>) -> Self {
        let (ranges, places) = located.into_iter().unzip();
        Self { shared: Arc::clone(shared), ranges, places, current: None }
    }

    /// First offset of the ranges.
    pub fn first(&self) -> u64 {
        self.ranges[0].first
    }

    /// Offset after the last range.
    pub fn end(&self) -> u64 {
        self.ranges[self.ranges.len() - 1].end
    }

    /// The next batches, in order. `None` at the end.
    ///
    /// # Errors
    /// An object cannot be read. [`ReadError::Missing`] also if its ranges were trimmed, or lie in another one by now.
    pub async fn next(&mut self) -> Result<Option<Vec<Batch>>, ReadError> {
        loop {
            if let Some(Current { place, index, reads }) = &mut self.current
                && let Some(blocks) = reads.pop_front()
            {
                let run = read_run(&self.shared, place, index, blocks.clone()).await?;
                let mut batches = Vec::new();
                for number in blocks {
                    batches.extend(run.block(number)?.batches.iter().cloned());
                }
                return Ok(Some(batches));
            }
            let Some(place) = self.places.pop_front() else { return Ok(None) };
            let index = index(&self.shared, &place).await?;
            let blocks: Vec<_> = index.blocks_of(place.stream.get()).collect();
            let reads = reads(&index, &blocks).into();
            self.current = Some(Current { place, index, reads });
        }
    }
}
