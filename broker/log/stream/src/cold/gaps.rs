//! Finds the records around a gap that log compaction left, by the record counts in the metadata and in the objects' indexes.

use aquifer_image::{CommittedRange, Extent};
use aquifer_tier::cold::index;
use aquifer_tier::manifest::expand;

use crate::{Batch, ReadError, Stream};

impl Stream {
    /// The first offset from `offset` on that is not in a committed range without records. Needs no I/O, however many objects the gap spans.
    pub fn skip_empty_ranges(&self, mut offset: u64) -> u64 {
        let image = self.0.shared.context.metadata.image();
        for extent in image.extents(self.id(), offset) {
            if extent.first() > offset || records(&extent) > 0 {
                break;
            }
            offset = extent.end();
        }
        offset
    }

    /// The last batch in committed objects that has records and begins before `offset`. `None` if there is none, or if it was trimmed.
    ///
    /// # Errors
    /// As for a read.
    pub async fn last_batch_with_records(&self, offset: u64) -> Result<Option<Batch>, ReadError> {
        let Stream(inner) = self;
        let image = inner.shared.context.metadata.image();
        let extents = image.extents(self.id(), self.start()).take_while(|extent| extent.first() < offset);
        let extents: Vec<_> = extents.filter(|extent| records(extent) > 0).collect();
        // Only the range that contains the offset can have all of its records after it, so two candidates are enough.
        let mut candidates = Vec::new();
        for extent in extents.into_iter().rev().take(2) {
            let has_records = |range: &CommittedRange| range.first < offset && range.records > 0;
            candidates.extend(
                expand(&inner.shared.tier.cold, &image, extent, has_records).await?.into_iter().rev().take(2),
            );
        }
        for (_, place) in candidates {
            let index = index(&inner.shared.tier.cold, &place).await?;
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

fn records(extent: &Extent) -> u64 {
    match extent {
        Extent::Listed(range) => range.records,
        Extent::Sealed(manifest) => manifest.summary.records,
    }
}
