//! An immutable list of one stream's ranges.

use std::ops::Range;
use std::sync::Arc;

use crate::entities::CommittedRange;

/// A change copies only the chunks that it touches, so a long list is not much more expensive than a short one.
const CHUNK_RANGES: usize = 64;

/// Ranges in offset order. No chunk is empty, and clones share the chunks.
#[derive(Debug, Clone, Default)]
pub(super) struct RangeList {
    chunks: Arc<[Arc<[CommittedRange]>]>,
}

impl RangeList {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The ranges that end after `offset`: the remainder of one chunk, and the following chunks.
    pub(super) fn after(&self, offset: u64) -> (&[CommittedRange], &[Arc<[CommittedRange]>]) {
        let skipped = self.chunks.partition_point(|chunk| chunk[chunk.len() - 1].end <= offset);
        match &self.chunks[skipped..] {
            [chunk, later @ ..] => (&chunk[chunk.partition_point(|range| range.end <= offset)..], later),
            [] => (&[], &[]),
        }
    }

    pub(super) fn append(&mut self, new: &[CommittedRange]) {
        if !new.is_empty() {
            self.replace(u64::MAX..u64::MAX, new);
        }
    }

    /// Replaces the ranges that begin within `offsets`, and returns their number.
    pub(super) fn replace(&mut self, offsets: Range<u64>, new: &[CommittedRange]) -> usize {
        let chunks_before = |offset| self.chunks.partition_point(|chunk| chunk[0].first < offset);
        // The chunk of the preceding range is rewritten too, so that merged ranges do not end up in a chunk each.
        let (from, to) = (chunks_before(offsets.start).saturating_sub(1), chunks_before(offsets.end));
        let mut ranges = Vec::with_capacity((to - from) * CHUNK_RANGES + new.len());
        for chunk in &self.chunks[from..to] {
            ranges.extend_from_slice(chunk);
        }
        let ranges_before = |offset| ranges.partition_point(|range| range.first < offset);
        let replaced = ranges_before(offsets.start)..ranges_before(offsets.end);
        ranges.splice(replaced.clone(), new.iter().copied());

        let (before, after) = (self.chunks[..from].iter().cloned(), self.chunks[to..].iter().cloned());
        self.chunks = before.chain(ranges.chunks(CHUNK_RANGES).map(Arc::from)).chain(after).collect();
        replaced.len()
    }
}
