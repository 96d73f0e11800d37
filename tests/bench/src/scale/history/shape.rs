//! The sizes and times of a history. Pure.

use std::ops::Range;

use aquifer_image::{MAX_RANGES_PER_MANIFEST, StreamRange};
use aquifer_stream::StreamsConfig;
use aquifer_types::StreamId;

use crate::scale::{BROKER_RATE, RECORD_BYTES, START_MS};

/// A history in which all partitions are written at the same constant rate. Uploads and passes are numbered from 0 on each broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) brokers: u64,
    /// The number of partitions of each broker.
    pub(super) partitions: u64,
    /// The average number of merge passes of a broker.
    pub(super) passes: u64,
    pub(super) uploads_per_pass: u64,
    /// The number of uploads of each broker that remain unmerged.
    pub(super) fresh_uploads: u64,
    /// The number of records of one partition in one upload.
    pub(super) upload_records: u64,
    pub(super) upload_interval_ms: u64,
    pub(super) seal_from: u64,
    pub(super) manifest_ranges: u64,
    /// An object of manifests is full when its manifests list this many ranges.
    pub(super) batch_ranges: u64,
    pub(super) removal_delay_ms: i64,
}

impl Shape {
    /// A history of about `bytes` bytes with the default options.
    pub(super) fn new(brokers: u64, partitions: u64, bytes: u64) -> Self {
        let config = StreamsConfig::default();
        let (uploads_per_pass, fresh_uploads) = (config.merge_from as u64, 45);
        let upload_records = config.upload_bytes / partitions / RECORD_BYTES;
        let upload_bytes = partitions * upload_records * RECORD_BYTES;
        Self {
            brokers,
            partitions,
            passes: (bytes / brokers / upload_bytes).saturating_sub(fresh_uploads) / uploads_per_pass,
            uploads_per_pass,
            fresh_uploads,
            upload_records,
            upload_interval_ms: upload_bytes * 1_000 / BROKER_RATE,
            seal_from: config.seal_from as u64,
            manifest_ranges: config.manifest_ranges as u64,
            batch_ranges: 12 * MAX_RANGES_PER_MANIFEST as u64,
            removal_delay_ms: config.removal_delay_ms,
        }
    }

    /// The number of passes of a broker. The brokers differ, so that they end at all stages between two seals.
    pub(super) fn passes_of(&self, broker: u64) -> u64 {
        (self.passes + broker * self.seal_from / self.brokers).saturating_sub(self.seal_from / 2)
    }

    /// The number of uploads that a broker has committed when it has committed `passes` passes.
    pub(super) fn uploads_after(&self, passes: u64) -> u64 {
        passes * self.uploads_per_pass + self.fresh_uploads
    }

    /// The uploads that some passes merge.
    pub(super) fn uploads_of(&self, passes: Range<u64>) -> Range<u64> {
        passes.start * self.uploads_per_pass..passes.end * self.uploads_per_pass
    }

    /// The time at which a broker has committed `uploads` uploads. The brokers take turns, and all of them end within the same pass.
    pub(super) fn time_ms(&self, broker: u64, uploads: u64) -> i64 {
        let late_passes = self.passes_of(self.brokers - 1) - self.passes_of(broker);
        let pass_ms = self.uploads_per_pass * self.upload_interval_ms;
        let delay_ms = late_passes * pass_ms + broker * pass_ms / self.brokers;
        START_MS + (delay_ms + uploads * self.upload_interval_ms) as i64
    }

    /// The records of one partition in some uploads.
    pub(super) fn range(&self, broker: u64, stream: StreamId, uploads: Range<u64>) -> StreamRange {
        let (first, end) = (uploads.start * self.upload_records, uploads.end * self.upload_records);
        StreamRange {
            stream,
            first,
            end,
            records: end - first,
            bytes: (end - first) * RECORD_BYTES,
            max_timestamp_ms: self.time_ms(broker, uploads.end),
            replaces_older: false,
        }
    }

    /// Applies the broker's rule for sealing after `passes` passes to a partition's manifests, each of which is a range of passes.
    /// Returns the new manifest, which absorbs the preceding ones unless these are more than twice as large.
    pub(super) fn seal(&self, manifests: &mut Vec<Range<u64>>, passes: u64) -> Option<Range<u64>> {
        let mut first = manifests.last().map_or(0, |last| last.end);
        if passes - first < self.seal_from {
            return None;
        }
        while let Some(last) = manifests.last()
            && passes - last.start <= self.manifest_ranges
            && last.end - last.start <= 2 * (passes - first)
        {
            first = last.start;
            manifests.pop();
        }
        manifests.push(first..passes);
        Some(first..passes)
    }

    /// The manifests that each partition of a broker has at the end of the history.
    pub(super) fn final_manifests(&self, broker: u64) -> Vec<Range<u64>> {
        let mut manifests = Vec::new();
        for passes in 1..=self.passes_of(broker) {
            self.seal(&mut manifests, passes);
        }
        manifests
    }
}
