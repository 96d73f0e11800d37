//! Finds the records around a gap that log compaction left, by the record counts in the metadata and in the objects' indexes.

use super::indexes::index;
use crate::{Batch, ReadError, Stream};

impl Stream {
    /// The first offset from `offset` on that is not in a committed range without records. Needs no I/O, however many objects the gap spans.
    pub fn skip_empty_ranges(&self, mut offset: u64) -> u64 {
        let image = self.0.shared.metadata.image();
        while let Some(range) = image.range_at(self.id(), offset).filter(|range| range.records == 0) {
            offset = range.end;
        }
        offset
    }

    /// The last batch in committed objects that has records and begins before `offset`. `None` if there is none, or if it was trimmed.
    ///
    /// # Errors
    /// As for a read.
    pub async fn last_batch_with_records(&self, offset: u64) -> Result<Option<Batch>, ReadError> {
        let Stream(inner) = self;
        let image = inner.shared.metadata.image();
        let candidates = image.ranges(self.id(), 0).filter(|range| range.first < offset && range.records > 0);
        // Only the range that contains the offset can have all of its records after it.
        let candidates: Vec<_> = candidates.rev().take(2).collect();
        for range in candidates {
            let place = inner.place(&image, range)?;
            let index = index(&inner.shared, &place).await?;
            for number in index.blocks_of(self.id().get()).rev() {
                let entry = index.entries[number];
                if entry.first >= offset || entry.records == 0 {
                    continue;
                }
                let block = inner.block_of(&place, &index, number).await?;
                if let Some(batch) = block.batches.iter().rfind(|it| it.first < offset && it.records > 0) {
                    return Ok((batch.end > self.start()).then(|| batch.clone()));
                }
            }
        }
        Ok(None)
    }
}
