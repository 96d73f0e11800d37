//! Chooses the records that a member acquires from a part of the log.

use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;

use super::{Delivery, DeliveryRules, State, UNDELIVERED, Window};

/// How far the rest of a batch may extend a window beyond the group's limit. It keeps the stored state of a window within one
/// record, even if every offset has another state than its neighbors.
const MAX_EXCESS_LOCKS: i64 = 20_000;

/// How strictly [`AcquireLimits::max_records`] applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// The last batch is acquired completely, even if that exceeds the limit.
    BatchOptimized,
    /// The limit is never exceeded.
    RecordLimit,
}

/// How many records a member wants.
#[derive(Clone, Copy, Debug)]
pub struct AcquireLimits {
    /// The number of records.
    pub max_records: i64,
    /// With [`AcquireMode::BatchOptimized`], a range of at least this many records ends at the next batch boundary.
    pub batch_size: i64,
    /// Whether batches may be split.
    pub mode: AcquireMode,
    /// Whether the response already has records of other partitions.
    pub follows_records: bool,
}

/// Consecutive records that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    /// Each of these offsets has a record.
    pub offsets: Range<i64>,
    /// The number of deliveries, including this one.
    pub delivery_count: i16,
}

/// Records of one batch that have consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordRun {
    pub(crate) offsets: Range<i64>,
    /// The position of the batch in the read.
    pub(crate) batch: usize,
}

/// A part of the log. Its offsets outside the runs have nothing to deliver: compacted records, markers and aborted records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogSlice {
    /// It begins at an offset that [`Window::next_offset`] has returned.
    pub(crate) offsets: Range<i64>,
    pub(crate) runs: Vec<RecordRun>,
}

/// The result of an acquisition.
#[derive(Debug, Default)]
pub(crate) struct Acquisition {
    pub(crate) ranges: Vec<AcquiredRange>,
    /// The positions of the batches that contain the ranges.
    pub(crate) batches: Vec<usize>,
    /// See [`Delivered::ends_response`](crate::Delivered::ends_response).
    pub(crate) ends_response: bool,
}

/// How a range of records that have failed equally often is divided.
#[derive(Debug)]
pub(super) struct Portions {
    offsets: Range<i64>,
    records: i64,
}

impl Acquisition {
    fn add(&mut self, range: AcquiredRange, batch: usize, limits: &AcquireLimits) {
        let begins_batch = self.batches.last() != Some(&batch);
        if begins_batch {
            self.batches.push(batch);
        }
        let may_split = begins_batch && limits.mode == AcquireMode::BatchOptimized;
        match self.ranges.last_mut() {
            Some(last)
                if last.offsets.end == range.offsets.start
                    && last.delivery_count == range.delivery_count
                    && !(may_split && last.offsets.end - last.offsets.start >= limits.batch_size) =>
            {
                last.offsets.end = range.offsets.end;
            }
            _ => self.ranges.push(range),
        }
    }
}

impl Window {
    /// Locks available records of `log` for the member, and archives the offsets between them that have nothing to deliver.
    pub(crate) fn acquire(
        &mut self,
        member: &Arc<str>,
        log: &LogSlice,
        limits: &AcquireLimits,
        rules: &DeliveryRules,
        now: Instant,
    ) -> Acquisition {
        assert!(log.offsets.start <= self.spans.end(), "no offset is passed without having been read");
        let lock = State::Acquired { member: member.clone(), until: now + rules.lock_duration };
        let mut acquisition = Acquisition::default();
        let (mut position, mut wanted) = (log.offsets.start, limits.max_records);
        // The delivery count of the acquired records, if they have failed so often that they are kept apart from all others.
        let mut isolated = None;
        for run in &log.runs {
            self.skip(position..run.offsets.start);
            position = run.offsets.start;
            while let Some((offsets, count)) = self.first_available(position..run.offsets.end) {
                if isolated.is_none() && count >= isolation_threshold(rules) && acquisition.ranges.is_empty()
                {
                    acquisition.ends_response = true;
                    if limits.follows_records {
                        return acquisition;
                    }
                    isolated = Some(count);
                    wanted = self.isolated_records(offsets.start, count, wanted, rules);
                }
                if isolated.map_or(count >= isolation_threshold(rules), |isolated| isolated != count) {
                    return acquisition;
                }
                let is_new = offsets.start >= self.spans.end();
                let free = if is_new { self.free_locks(rules) } else { i64::MAX };
                let mut allowed = wanted.min(free);
                let has_begun = allowed > 0 || acquisition.batches.last() == Some(&run.batch);
                if has_begun && limits.mode == AcquireMode::BatchOptimized && isolated.is_none() {
                    allowed = free.saturating_add(MAX_EXCESS_LOCKS);
                }
                if allowed <= 0 {
                    return acquisition;
                }
                let offsets = offsets.start..offsets.end.min(offsets.start.saturating_add(allowed));
                let acquired = Delivery { state: lock.clone(), count: count.saturating_add(1) };
                let range = AcquiredRange { offsets: offsets.clone(), delivery_count: acquired.count };
                (position, wanted) = (offsets.end, wanted - (offsets.end - offsets.start));
                match is_new {
                    true => self.spans.extend_to(offsets.end, acquired),
                    false => self.spans.update(offsets, |_, delivery| *delivery = acquired.clone()),
                }
                acquisition.add(range, run.batch, limits);
            }
            position = run.offsets.end;
        }
        self.skip(position..log.offsets.end);
        acquisition
    }

    /// The first available offsets in `offsets` that have the same delivery count, and that count.
    fn first_available(&self, offsets: Range<i64>) -> Option<(Range<i64>, i16)> {
        let beyond = offsets.start.max(self.spans.end())..offsets.end;
        let known = self.spans.within(offsets).find(|(_, delivery)| delivery.state == State::Available);
        known
            .map(|(offsets, delivery)| (offsets, delivery.count))
            .or((!beyond.is_empty()).then_some((beyond, 0)))
    }

    /// How many records are delivered together after `count` failed deliveries. The number halves with each failure, and the last
    /// attempt is made alone, so that a record that crashes its consumer does not use up the attempts of its neighbors.
    fn isolated_records(&mut self, first: i64, count: i16, wanted: i64, rules: &DeliveryRules) -> i64 {
        if count >= rules.delivery_limit - 1 {
            return wanted.min(1);
        }
        let portion = |count: i16| {
            self.portions.get(&count).filter(|it| it.offsets.contains(&first)).map(|it| it.records)
        };
        if let Some(records) = portion(count) {
            return records.min(wanted);
        }
        let end = self.spans.within(first..i64::MAX).next().map_or(first, |(offsets, _)| offsets.end);
        // Adjacent portions that have all failed are one range again.
        let previous = (end - first).min(portion(count - 1).unwrap_or(wanted));
        let records = (previous / 2).max(1);
        self.portions.insert(count, Portions { offsets: first..end, records });
        records.min(wanted)
    }

    /// Archives offsets that have nothing to deliver.
    fn skip(&mut self, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.spans.extend_to(offsets.end, UNDELIVERED);
            self.transition(offsets, |delivery| {
                (delivery.state == State::Available).then_some(State::Archived)
            });
        }
    }
}

fn isolation_threshold(rules: &DeliveryRules) -> i16 {
    (rules.delivery_limit - rules.delivery_limit / 2).max(1)
}
