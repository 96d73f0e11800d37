//! Tracks recent rejections of valid batches.
//!
//! An idempotent producer has several batches in flight. When one is refused because the partition is not open yet, or is being
//! handed over, later ones may arrive after appends are accepted again. The missing sequence numbers are then not a gap: the
//! producer is about to retry.

use std::collections::HashMap;
use std::time::Duration;

use aquifer_record::BatchHeader;
use aquifer_types::TopicId;
use tokio::time::Instant;

use crate::partition::Partition;

/// How long after a refusal a missing sequence number is explained by it. Batches that were in flight have arrived by then; a real
/// gap is reported that much later.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// Maximum number of closed partitions whose last refusal is remembered.
const MAX_PARTITIONS: usize = 10_000;

/// When a batch of each closed partition was last refused.
#[derive(Debug, Default)]
pub(crate) struct RecentRejections(HashMap<(TopicId, i32), Instant>);

impl RecentRejections {
    /// Records that a batch for this partition was rejected.
    pub(crate) fn note(&mut self, key: (TopicId, i32), now: Instant) {
        if self.0.len() >= MAX_PARTITIONS && !self.0.contains_key(&key) {
            self.0.retain(|_, at| is_recent(*at, now));
            if self.0.len() >= MAX_PARTITIONS {
                return;
            }
        }
        self.0.insert(key, now);
    }

    /// Removes the entry of a partition that opens: from then on it keeps the time itself.
    pub(crate) fn take(&mut self, key: (TopicId, i32)) -> Option<Instant> {
        self.0.remove(&key)
    }
}

/// Whether a batch that arrives now may have been in flight when another one was refused.
pub(crate) fn is_recent(refused_at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(refused_at) < RETRY_WINDOW
}

impl Partition {
    /// Records that a client's valid batch was rejected before it reached the partition, so that subsequent
    /// batches cannot leave a gap.
    pub fn note_refusal(&self, records: &[u8]) {
        self.refused_at(Instant::now());
        self.expect_retry(BatchHeader::parse(records).ok().as_ref());
    }

    /// Keeps the producer's later batches from overtaking a refused one.
    pub(crate) fn expect_retry(&self, header: Option<&BatchHeader>) {
        if let Some(header) = header.filter(|header| header.has_producer_id()) {
            self.state().refused_batches().note(header, self.now_ms());
        }
    }

    /// Records that a valid batch was rejected at `at`, possibly before the partition was open.
    pub(crate) fn refused_at(&self, at: Instant) {
        self.state().refused(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> (TopicId, i32) {
        (TopicId::ZERO, i32::try_from(number).expect("small"))
    }

    #[test]
    fn a_refusal_is_remembered_for_a_moment() {
        let at = Instant::now();
        let mut refusals = RecentRejections::default();
        refusals.note(key(1), at);
        assert_eq!(refusals.take(key(1)), Some(at));
        assert_eq!(refusals.take(key(1)), None);
        assert!(is_recent(at, at) && is_recent(at, at + RETRY_WINDOW / 2));
        assert!(!is_recent(at, at + RETRY_WINDOW));
    }

    #[test]
    fn entries_are_limited_and_expired_ones_are_evicted() {
        let at = Instant::now();
        let mut refusals = RecentRejections::default();
        (0..MAX_PARTITIONS + 2).for_each(|number| refusals.note(key(number), at));
        assert_eq!(refusals.0.len(), MAX_PARTITIONS);
        refusals.note(key(0), at + RETRY_WINDOW / 2);
        refusals.note(key(MAX_PARTITIONS), at + RETRY_WINDOW);
        assert_eq!(refusals.0.len(), 2);
        assert!(refusals.take(key(0)).is_some() && refusals.take(key(MAX_PARTITIONS)).is_some());
    }
}
