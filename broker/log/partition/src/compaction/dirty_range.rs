//! Decides whether a partition is due, and how much of it. Pure.

use aquifer_image::{CommittedRange, Extent, Image, Summary};
use aquifer_types::ObjectId;

use super::ActiveSegment;
use crate::config::CompactionRules;
use crate::partition::{Partition, stream_offset};

/// The offsets of a partition that are eligible for compaction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct DirtyRange {
    /// Everything before this offset is compacted.
    pub(crate) from: u64,
    /// What is at this offset or behind it stays as it is for now.
    pub(crate) to: u64,
    /// Records between the two.
    pub(crate) records: u64,
    /// Share of the bytes before `to` that are not compacted.
    pub(crate) ratio: f64,
    /// Whether that is enough, or waited long enough.
    pub(crate) is_due: bool,
    /// The `min.compaction.lag.ms` that `to` respects.
    pub(crate) min_lag_ms: i64,
}

impl Partition {
    /// What is to be compacted here; `None` if nothing may be.
    pub(crate) fn dirty_range(&self, image: &Image, now_ms: i64) -> Option<DirtyRange> {
        let config = self.config();
        let stream = image.stream(self.stream_id()).filter(|_| config.compact && !self.is_closed())?;
        // A manifest counts as one range.
        let range = |extent: Extent| {
            let Summary { first, end, records, bytes, max_timestamp_ms, .. } = extent.summary(image);
            CommittedRange {
                stream: stream.id,
                first,
                end,
                object: ObjectId(0),
                records,
                bytes,
                max_timestamp_ms,
            }
        };
        let ranges: Vec<_> = image.extents(stream.id, stream.start).map(range).collect();
        let compacted = stream.compacted.max(stream.start);
        let (stable, active) = (stream_offset(self.last_stable_offset()), *self.active_segment());
        dirty_range(&ranges, compacted, stable, &active, &config.compaction, now_ms)
    }
}

/// Of ranges whose time is known, those behind `compacted` are dirty. None at or behind `stable` may be compacted.
fn dirty_range(
    ranges: &[CommittedRange],
    compacted: u64,
    stable: u64,
    active: &ActiveSegment,
    rules: &CompactionRules,
    now_ms: i64,
) -> Option<DirtyRange> {
    let (clean, dirty) = ranges.split_at(ranges.partition_point(|range| range.end <= compacted));
    let oldest = dirty.first()?;
    let is_young = |range: &&CommittedRange| {
        rules.min_lag_ms > 0 && range.max_timestamp_ms > now_ms.saturating_sub(rules.min_lag_ms)
    };
    let old_end = dirty.iter().find(is_young).map_or(u64::MAX, |range| range.first);
    let overdue = dirty.iter().take_while(|range| range.first < active.overdue_end).last();
    let closed = closed_end(dirty, active.base, rules, now_ms).max(overdue.map_or(0, |range| range.end));
    let to = closed.min(old_end).min(stable);
    if to <= compacted {
        return None;
    }
    let cleanable = || dirty.iter().take_while(|range| range.first < to);
    let (clean_bytes, dirty_bytes) = (bytes(clean.iter()), bytes(cleanable()));
    let ratio = dirty_bytes as f64 / (clean_bytes + dirty_bytes).max(1) as f64;
    // The time of a range is that of its newest record. Merges make ranges that span half of their age at most.
    let age_ms = now_ms.saturating_sub(oldest.max_timestamp_ms);
    let is_overdue = compacted < active.overdue_end || age_ms.saturating_add(age_ms / 2) > rules.max_lag_ms;
    let records = cleanable().map(|range| range.records).sum();
    let is_due = is_overdue || ratio > rules.min_dirty_ratio;
    Some(DirtyRange { from: compacted, to, records, ratio, is_due, min_lag_ms: rules.min_lag_ms })
}

fn bytes<'a>(ranges: impl Iterator<Item = &'a CommittedRange>) -> u64 {
    ranges.map(|range| range.bytes).sum()
}

/// Where the newest part begins that Kafka would still have in its active segment.
fn closed_end(dirty: &[CommittedRange], active_base: u64, rules: &CompactionRules, now_ms: i64) -> u64 {
    let segment_ms = rules.segment_ms.min(rules.max_lag_ms);
    let (mut closed, mut began, mut bytes) = (0, None, 0);
    for range in dirty {
        if began.is_some_and(|began| range.max_timestamp_ms.saturating_sub(began) > segment_ms) {
            (closed, began, bytes) = (range.first, None, 0);
        }
        began.get_or_insert(range.max_timestamp_ms);
        bytes += range.bytes;
        if bytes >= rules.segment_bytes {
            (closed, began, bytes) = (range.end, None, 0);
        }
    }
    let has_rolled =
        dirty.iter().find(|range| range.first >= closed).is_some_and(|open| open.first < active_base);
    match (began, dirty.last()) {
        // Kafka closes it only with the next record.
        (Some(began), Some(last)) if has_rolled && now_ms.saturating_sub(began) > segment_ms => last.end,
        _ => closed,
    }
}

#[cfg(test)]
mod tests {
    use aquifer_types::StreamId;

    use super::*;

    const RULES: CompactionRules = CompactionRules {
        delete_retention_ms: 0,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        min_dirty_ratio: 0.5,
        segment_bytes: 1_000,
        segment_ms: 1_000,
    };

    /// Ranges of ten records each, with these bytes and times.
    fn ranges(of: &[(u64, i64)]) -> Vec<CommittedRange> {
        let range = |(at, &(bytes, max_timestamp_ms)): (u64, &(u64, i64))| CommittedRange {
            stream: StreamId(1),
            first: at * 10,
            end: at * 10 + 10,
            object: ObjectId(at),
            records: 10,
            bytes,
            max_timestamp_ms,
        };
        (0..).zip(of).map(range).collect()
    }

    /// An active segment that begins after all ranges.
    fn rolled() -> ActiveSegment {
        ActiveSegment::new(u64::MAX, 0)
    }

    fn found(of: &[(u64, i64)], compacted: u64, rules: &CompactionRules, now_ms: i64) -> Option<(u64, bool)> {
        dirty_range(&ranges(of), compacted, u64::MAX, &rolled(), rules, now_ms)
            .map(|dirty| (dirty.to, dirty.is_due))
    }

    #[test]
    fn the_newest_part_stays_until_it_is_large_or_old() {
        let small = [(400, 0), (400, 10), (100, 20)];
        assert_eq!(found(&small, 0, &RULES, 1_000), None);
        assert_eq!(found(&small, 0, &RULES, 1_001), Some((30, true)), "old");
        let large = [(400, 0), (700, 10), (100, 20)];
        assert_eq!(found(&large, 0, &RULES, 30), Some((20, true)), "large");
        let late = [(400, 0), (100, 2_000)];
        assert_eq!(found(&late, 0, &RULES, 2_000), Some((10, true)), "a new one began after a while");
    }

    #[test]
    fn it_is_due_when_much_of_it_is_dirty_or_waited_too_long() {
        let of = [(2_000, 0), (1_500, 10), (1_000, 20)];
        assert_eq!(found(&of, 10, &RULES, 30), Some((30, true)));
        assert_eq!(found(&of, 20, &RULES, 30), Some((30, false)));
        let hurried = CompactionRules { max_lag_ms: 15, ..RULES };
        assert_eq!(found(&of, 20, &hurried, 29), Some((30, false)));
        assert_eq!(found(&of, 20, &hurried, 31), Some((30, true)));
        assert_eq!(found(&of, 30, &RULES, 9_999), None);
    }

    #[test]
    fn young_and_unstable_records_stay() {
        let of = [(2_000, 0), (2_000, 100), (2_000, 50)];
        let patient = CompactionRules { min_lag_ms: 20, ..RULES };
        assert_eq!(found(&of, 0, &patient, 119), Some((10, true)));
        assert_eq!(found(&of, 0, &patient, 120), Some((30, true)));
        let stable = dirty_range(&ranges(&of), 0, 13, &rolled(), &RULES, 200).expect("some is stable");
        assert_eq!((stable.to, stable.records), (13, 20));
        assert_eq!(dirty_range(&ranges(&of), 13, 13, &rolled(), &RULES, 200), None);
    }
}
