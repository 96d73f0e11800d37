//! Where the uploaded batches of a stream are stored, according to the metadata.

use super::Stream;
use crate::StreamRange;

impl Stream {
    /// The offset before which all batches survive the loss of any one disk, because they are in the store or
    /// spooled on several brokers.
    pub fn redundant_end(&self) -> u64 {
        // Read this before the image, so that the image contains the ranges of all these offloaded batches.
        let offloaded = self.offloaded_end();
        let image = self.0.shared.context.metadata.image();
        let is_single = |object| image.parked(object).is_some_and(|parked| parked.holders.len() < 2);
        if !image.backlog().any(|(object, _)| is_single(object)) {
            return offloaded;
        }
        let single = image.ranges(self.0.data, 0).find(|range| is_single(range.object));
        single.map_or(offloaded, |range| range.first.min(offloaded))
    }

    /// Whether the object with this offset exists only in the store, and the store is unavailable.
    pub fn waits_for_store(&self, offset: u64) -> bool {
        let shared = &self.0.shared;
        shared.tier.access.outage.is_on() && {
            let image = shared.context.metadata.image();
            let is_on_brokers = |object| image.parked(object).is_some() || shared.tier.cold.is_cached(object);
            image.range_at(self.0.data, offset).is_some_and(|range| !is_on_brokers(range.object))
                || image.manifest_at(self.0.data, offset).is_some()
        }
    }

    /// The ranges that the metadata lists, in offset order. Sealed ranges are not included.
    pub fn ranges(&self) -> Vec<StreamRange> {
        let image = self.0.shared.context.metadata.image();
        let ranges = image.ranges(self.0.data, 0);
        ranges
            .map(|range| StreamRange {
                first: range.first,
                end: range.end,
                records: range.records,
                bytes: range.bytes,
                max_timestamp_ms: range.max_timestamp_ms,
            })
            .collect()
    }
}
