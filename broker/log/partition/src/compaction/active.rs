//! The time-based roll of Kafka's active segment, for a log without segments.
//!
//! Record timestamps do not show when records arrived. Judged by them alone, each upload of old records would close the end of the log and
//! start another compaction. So the leader tracks since when the newest part of the log has been written. After a restart or move, all
//! existing records count as rolled.

use aquifer_stream::ReadRequest;

use crate::config::CompactionRules;
use crate::partition::{Partition, stream_offset};

/// The newest part of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ActiveSegment {
    /// Its first offset.
    pub(super) base: u64,
    /// None of its records arrived before this time.
    since_ms: i64,
    /// Whether it was empty at the last check. The first append schedules the next check.
    was_empty: bool,
    /// Records before this offset were uploaded early because of `max.compaction.lag.ms`, and are due.
    pub(super) overdue_end: u64,
}

impl ActiveSegment {
    /// Creates an empty active segment at the end of a log.
    pub(super) fn new(end: u64, now_ms: i64) -> Self {
        Self { base: end, since_ms: now_ms, was_empty: false, overdue_end: 0 }
    }

    /// Begins a new segment at `end` if this one is empty or older than `roll_ms`.
    fn roll(&mut self, end: u64, roll_ms: i64, previous_round_ms: i64, now_ms: i64) {
        if self.was_empty {
            self.since_ms = self.since_ms.max(previous_round_ms);
        }
        if end == self.base || now_ms.saturating_sub(self.since_ms) > roll_ms {
            (self.base, self.since_ms) = (end, now_ms);
        }
        self.was_empty = end == self.base;
    }

    /// When the segment rolls, unless it is empty.
    pub(super) fn rolls_at_ms(&self, rules: &CompactionRules) -> Option<i64> {
        (!self.was_empty).then(|| self.since_ms.saturating_add(roll_ms(rules)).saturating_add(1))
    }
}

/// The age at which a segment is closed.
pub(super) fn roll_ms(rules: &CompactionRules) -> i64 {
    rules.segment_ms.min(rules.max_lag_ms)
}

impl Partition {
    /// Rolls the active segment if it is time. Returns whether records that exceed `max.compaction.lag.ms` wait for an upload.
    pub(super) fn roll(&self, previous_round_ms: i64, now_ms: i64) -> bool {
        let config = self.config();
        if !config.compact {
            self.compaction.active.lock().was_empty = false;
            return false;
        }
        self.compaction.await_append();
        let (rules, end) = (&config.compaction, stream_offset(self.high_watermark()));
        let uploaded = self.stream().offloaded_end().max(self.stream().start());
        let oldest = self.stream().read_cached(&ReadRequest::new(uploaded, 0)).and_then(Result::ok);
        let oldest_ms = oldest.and_then(|batches| Some(batches.first()?.max_timestamp_ms));
        let mut active = self.compaction.active.lock();
        active.roll(end, roll_ms(rules), previous_round_ms, now_ms);
        let is_overdue = uploaded < active.base
            && oldest_ms.is_some_and(|oldest_ms| now_ms.saturating_sub(oldest_ms) > rules.max_lag_ms);
        if is_overdue {
            active.overdue_end = active.base;
        }
        is_overdue
    }
}
