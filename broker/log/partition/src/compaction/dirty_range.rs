//! Decides whether a partition is due for compaction, and which offsets to compact. Pure.

use aquifer_image::{CommittedRange, Extent, Image, Summary};
use aquifer_types::ObjectId;

use super::active::{ActiveSegment, roll_ms};
use crate::config::CompactionRules;
use crate::partition::{Partition, stream_offset};

/// The largest share of a large range that may consist of replaced values after a compaction.
const MAX_TOLERANCE: f64 = 0.05;
/// The longest time between two checks of a partition with dirty records. Merges and retention change its ranges without notice.
const MAX_CHECK_INTERVAL_MS: i64 = 600_000;

/// How far the last compaction by this leader got. This exceeds the compacted offset in the metadata if rewrites were deferred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Examined {
    pub(super) end: u64,
    /// The [`DirtyRange::tolerance`] of that compaction.
    pub(super) tolerance: f64,
}

/// The offsets of a partition that are eligible for compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct DirtyRange {
    /// Everything before this offset is compacted.
    pub(crate) from: u64,
    /// The keys between `from` and this offset are read again, but their records do not make the partition due.
    pub(crate) examined: u64,
    /// Records at or after this offset are not compacted yet.
    pub(crate) to: u64,
    /// An upper bound for the number of records between `from` and `to`.
    pub(crate) records: u64,
    /// Share of the bytes before `to` that are not compacted.
    pub(crate) ratio: f64,
    /// Whether the dirty part is large enough or old enough to be compacted.
    pub(crate) is_due: bool,
    /// The `min.compaction.lag.ms` that `to` respects.
    pub(crate) min_lag_ms: i64,
    /// A large range is not rewritten if it would lose only replaced values, and less than this share of its bytes.
    pub(crate) tolerance: f64,
}

/// The committed records of a partition that no compaction has examined.
struct Unexamined {
    /// The offset before which the metadata lists the partition as compacted.
    compacted: u64,
    first: u64,
    /// The ranges from the one that contains `first` on, with the times that retention uses.
    ranges: Vec<CommittedRange>,
    /// The size of the ranges before them.
    earlier_bytes: u64,
    /// The end of the committed ranges.
    end: u64,
}

impl Partition {
    /// The offsets that are eligible for compaction, or `None` if there are none.
    pub(crate) fn dirty_range(&self, image: &Image, now_ms: i64) -> Option<DirtyRange> {
        self.check_compaction(image, now_ms).0
    }

    /// Returns the [dirty range](Self::dirty_range), and the time at which it may change even without an append.
    pub(super) fn check_compaction(&self, image: &Image, now_ms: i64) -> (Option<DirtyRange>, Option<i64>) {
        let config = self.config();
        let rules = &config.compaction;
        let is_compacted = config.compact && !self.is_closed();
        let Some(unexamined) = is_compacted.then(|| self.unexamined(image, rules)).flatten() else {
            return (None, None);
        };
        let Unexamined { compacted, first, ranges, earlier_bytes, end } = unexamined;
        let stable = stream_offset(self.last_stable_offset().min(self.needed_from()));
        let mut active = *self.compaction.active.lock();
        let (late_ms, expiry_ms) = self.compaction_deadlines(image, rules, now_ms);
        if late_ms.is_some_and(|late_ms| late_ms <= now_ms) {
            active.overdue_end = end;
        }
        let dirty = dirty_range(&ranges, earlier_bytes, first, stable, &active, rules, now_ms);
        let mut dirty = dirty.map(|dirty| DirtyRange {
            from: compacted,
            records: dirty.records.saturating_add(first - compacted),
            ..dirty
        });
        let has_expired = expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms) && compacted <= stable;
        if has_expired && !dirty.is_some_and(|dirty| dirty.is_due) {
            // The dirty records are left out. Otherwise the expiry of their tombstones would start the next compaction, and so on.
            let (from, examined, to, min_lag_ms) = (compacted, compacted, compacted, rules.min_lag_ms);
            dirty = Some(DirtyRange {
                from,
                examined,
                to,
                records: 0,
                is_due: true,
                min_lag_ms,
                ..dirty.unwrap_or_default()
            });
        }
        // An upload does not schedule a check.
        let awaits_upload = end < stream_offset(self.high_watermark());
        let next_ms =
            if awaits_upload { Some(i64::MIN) } else { next_change_ms(&ranges, &active, rules, now_ms) };
        (dirty, [next_ms, late_ms, expiry_ms].into_iter().flatten().min())
    }

    fn unexamined(&self, image: &Image, rules: &CompactionRules) -> Option<Unexamined> {
        let stream = image.stream(self.stream_id())?;
        let (compacted, examined) = (stream.compacted.max(stream.start), *self.compaction.examined.lock());
        // A stricter configuration makes the deferred rewrites count again.
        let first =
            if examined.tolerance <= tolerance(rules) { compacted.max(examined.end) } else { compacted };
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
        let ranges: Vec<_> = image.extents(stream.id, first).map(range).collect();
        let earlier_bytes = stream.bytes.saturating_sub(ranges.iter().map(|range| range.bytes).sum());
        Some(Unexamined { compacted, first, ranges, earlier_bytes, end: stream.end })
    }
}

/// No rewrite is deferred if replaced values have a deadline.
fn tolerance(rules: &CompactionRules) -> f64 {
    if rules.max_lag_ms == i64::MAX && rules.deadline.is_none() {
        rules.min_dirty_ratio.min(MAX_TOLERANCE)
    } else {
        0.0
    }
}

/// Computes the dirty range from ranges with known times. Ranges after `compacted` are dirty, and those at or
/// after `stable` must not be compacted.
fn dirty_range(
    ranges: &[CommittedRange],
    earlier_bytes: u64,
    compacted: u64,
    stable: u64,
    active: &ActiveSegment,
    rules: &CompactionRules,
    now_ms: i64,
) -> Option<DirtyRange> {
    let dirty = &ranges[ranges.partition_point(|range| range.end <= compacted)..];
    let oldest = dirty.first()?;
    let old_end = first_young(dirty, rules, now_ms).map_or(u64::MAX, |range| range.first);
    let overdue = dirty.iter().take_while(|range| range.first < active.overdue_end).last();
    let closed = closed_end(dirty, active.base, rules, now_ms).max(overdue.map_or(0, |range| range.end));
    let to = closed.min(old_end).min(stable);
    if to <= compacted {
        return None;
    }
    let bytes_from = |offset| ranges.iter().map(|range| bytes_from(range, offset)).sum::<f64>();
    let excluded_bytes = bytes_from(to);
    let total_bytes = earlier_bytes as f64 + bytes_from(0) - excluded_bytes;
    let ratio = (bytes_from(compacted) - excluded_bytes).max(1.0) / total_bytes.max(1.0);
    // The time of a range is that of its newest record. Merges make ranges that span half of their age at most.
    let age_ms = now_ms.saturating_sub(oldest.max_timestamp_ms);
    let is_overdue = compacted < active.overdue_end || age_ms.saturating_add(age_ms / 2) > rules.max_lag_ms;
    Some(DirtyRange {
        from: compacted,
        examined: compacted,
        to,
        records: dirty.iter().take_while(|range| range.first < to).map(|range| range.records).sum(),
        ratio,
        is_due: is_overdue || ratio > rules.min_dirty_ratio,
        min_lag_ms: rules.min_lag_ms,
        tolerance: tolerance(rules),
    })
}

/// Estimates the bytes of a range from an offset on. Each offset that is not compacted has a record.
fn bytes_from(range: &CommittedRange, offset: u64) -> f64 {
    let share = range.end.saturating_sub(offset) as f64 / range.records.max(1) as f64;
    range.bytes as f64 * if offset <= range.first { 1.0 } else { share.min(1.0) }
}

/// The first range that `min.compaction.lag.ms` protects.
fn first_young<'a>(
    dirty: &'a [CommittedRange],
    rules: &CompactionRules,
    now_ms: i64,
) -> Option<&'a CommittedRange> {
    let limit_ms = now_ms.saturating_sub(rules.min_lag_ms);
    dirty.iter().find(|range| rules.min_lag_ms > 0 && range.max_timestamp_ms > limit_ms)
}

/// The next time at which [`dirty_range`] may give another result for the same ranges. `None` if nothing is dirty.
fn next_change_ms(
    dirty: &[CommittedRange],
    active: &ActiveSegment,
    rules: &CompactionRules,
    now_ms: i64,
) -> Option<i64> {
    // The three milliseconds compensate for the rounding of the division.
    let overdue_ms = dirty.first()?.max_timestamp_ms.saturating_add(rules.max_lag_ms / 3 * 2 + 3);
    let old_ms = first_young(dirty, rules, now_ms)
        .map(|range| range.max_timestamp_ms.saturating_add(rules.min_lag_ms));
    let closed_ms =
        last_segment(dirty, rules).1.map(|began| began.saturating_add(roll_ms(rules)).saturating_add(1));
    let future = [Some(overdue_ms), old_ms, closed_ms].into_iter().flatten().filter(|at_ms| *at_ms > now_ms);
    future.chain(active.rolls_at_ms(rules)).chain([now_ms.saturating_add(MAX_CHECK_INTERVAL_MS)]).min()
}

/// Divides the ranges into segments as Kafka would. Returns the first offset of the last segment, and its time unless it is empty.
fn last_segment(dirty: &[CommittedRange], rules: &CompactionRules) -> (u64, Option<i64>) {
    let (mut closed, mut began, mut bytes) = (0, None, 0);
    for range in dirty {
        if began.is_some_and(|began| range.max_timestamp_ms.saturating_sub(began) > roll_ms(rules)) {
            (closed, began, bytes) = (range.first, None, 0);
        }
        began.get_or_insert(range.max_timestamp_ms);
        bytes += range.bytes;
        if bytes >= rules.segment_bytes {
            (closed, began, bytes) = (range.end, None, 0);
        }
    }
    (closed, began)
}

/// The first offset of the part of the log that Kafka would still have in its active segment.
fn closed_end(dirty: &[CommittedRange], active_base: u64, rules: &CompactionRules, now_ms: i64) -> u64 {
    let (closed, began) = last_segment(dirty, rules);
    let has_rolled =
        dirty.iter().find(|range| range.first >= closed).is_some_and(|open| open.first < active_base);
    match (began, dirty.last()) {
        // Kafka closes the segment only when the next record arrives.
        (Some(began), Some(last)) if has_rolled && now_ms.saturating_sub(began) > roll_ms(rules) => last.end,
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
        deadline: None,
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
        dirty_range(&ranges(of), 0, compacted, u64::MAX, &rolled(), rules, now_ms)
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
    fn compaction_is_due_at_the_dirty_ratio_or_after_the_maximum_lag() {
        let of = [(2_000, 0), (1_500, 10), (1_000, 20)];
        assert_eq!(found(&of, 10, &RULES, 30), Some((30, true)));
        assert_eq!(found(&of, 20, &RULES, 30), Some((30, false)));
        let hurried = CompactionRules { max_lag_ms: 15, ..RULES };
        assert_eq!(found(&of, 20, &hurried, 29), Some((30, false)));
        assert_eq!(found(&of, 20, &hurried, 31), Some((30, true)));
        assert_eq!(found(&of, 30, &RULES, 9_999), None);
    }

    #[test]
    fn only_the_dirty_part_of_a_range_counts() {
        let of = [(10_000, 0)];
        assert_eq!(found(&of, 4, &RULES, 0), Some((10, true)));
        assert_eq!(found(&of, 9, &RULES, 0), Some((10, false)));
    }

    #[test]
    fn no_change_happens_before_the_announced_time() {
        let of = [(400, 0), (400, 700), (100, 1_500)];
        for (min_lag_ms, max_lag_ms) in [(0, i64::MAX), (900, i64::MAX), (0, 3_000), (200, 600)] {
            let rules = CompactionRules { min_lag_ms, max_lag_ms, min_dirty_ratio: 1.0, ..RULES };
            let active = ActiveSegment::new(u64::MAX, i64::MAX);
            let mut now_ms = 0;
            while now_ms < 5_000 {
                let next_ms = next_change_ms(&ranges(&of), &active, &rules, now_ms).expect("dirty");
                let before = (next_ms - 4).max(now_ms);
                assert_eq!(found(&of, 0, &rules, now_ms), found(&of, 0, &rules, before), "{rules:?}");
                now_ms = next_ms;
            }
        }
        assert_eq!(next_change_ms(&[], &rolled(), &RULES, 0), None);
    }

    #[test]
    fn young_and_unstable_records_stay() {
        let of = [(2_000, 0), (2_000, 100), (2_000, 50)];
        let patient = CompactionRules { min_lag_ms: 20, ..RULES };
        assert_eq!(found(&of, 0, &patient, 119), Some((10, true)));
        assert_eq!(found(&of, 0, &patient, 120), Some((30, true)));
        let stable = dirty_range(&ranges(&of), 0, 0, 13, &rolled(), &RULES, 200).expect("some is stable");
        assert_eq!((stable.to, stable.records), (13, 20));
        assert_eq!(dirty_range(&ranges(&of), 0, 13, 13, &rolled(), &RULES, 200), None);
    }
}
