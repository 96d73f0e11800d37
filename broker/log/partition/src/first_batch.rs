//! The rules for the first batch that a partition receives from a producer.
//!
//! A producer has several batches in flight. If the first is refused and the second is stored, the first can never be stored. So a
//! first batch with a sequence above 0 is refused where an earlier batch must be missing:
//!
//! - a batch with a lower sequence was refused, and the producer will retry it;
//! - the producer has an epoch per transaction (KIP-890), so each transaction starts at sequence 0;
//! - the partition has never held a record (KAFKA-15591), unless the producer may have outlived a topic of the same name.
//!
//! Elsewhere any sequence is accepted: the producer may have expired, and Flink reuses sequences under new producer ids.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use aquifer_record::BatchHeader;

use crate::producers::is_later;

/// Producers per partition whose refused batch is remembered. The oldest entry is dropped first.
const MAX_REFUSED_PRODUCERS: usize = 1_000;
/// Names of deleted topics that a broker remembers. The older half is dropped when there are more.
const MAX_DELETED_TOPICS: usize = 10_000;

/// The lowest refused sequence of each producer since its last stored batch. In memory only.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches(BTreeMap<i64, RefusedBatch>);

#[derive(Clone, Copy, Debug)]
struct RefusedBatch {
    epoch: i16,
    sequence: i32,
    at_ms: i64,
}

impl RefusedBatches {
    /// Records a refused batch, unless one with a lower sequence or a newer epoch is recorded.
    pub(crate) fn note(&mut self, header: &BatchHeader, now_ms: i64) {
        if self.0.len() >= MAX_REFUSED_PRODUCERS && !self.0.contains_key(&header.producer_id) {
            let oldest = self.0.iter().min_by_key(|(_, refused)| refused.at_ms).map(|(id, _)| *id);
            oldest.and_then(|id| self.0.remove(&id));
        }
        let new =
            RefusedBatch { epoch: header.producer_epoch, sequence: header.base_sequence, at_ms: now_ms };
        let known = self.0.entry(header.producer_id).or_insert(new);
        if new.epoch > known.epoch || (new.epoch == known.epoch && is_later(known.sequence, new.sequence)) {
            *known = new;
        }
    }

    /// Whether a refused batch has to be stored before this one.
    pub(crate) fn precedes(&self, header: &BatchHeader) -> bool {
        self.0.get(&header.producer_id).is_some_and(|refused| {
            refused.epoch == header.producer_epoch && is_later(header.base_sequence, refused.sequence)
        })
    }

    /// Whether the producer has gone back to this batch after a refusal. It retries in order, so it has no earlier batch left.
    /// `None` if the producer has no entry, and an entry would displace another one.
    pub(crate) fn is_first_retry(&self, header: &BatchHeader) -> Option<bool> {
        match self.0.get(&header.producer_id) {
            Some(refused) => Some(
                refused.epoch == header.producer_epoch && !is_later(header.base_sequence, refused.sequence),
            ),
            None => (self.0.len() < MAX_REFUSED_PRODUCERS).then_some(false),
        }
    }

    /// The batch is in the log already, so no later batch has to wait for it.
    pub(crate) fn forget_duplicate(&mut self, header: &BatchHeader) {
        let is_settled = |refused: &RefusedBatch| {
            refused.epoch < header.producer_epoch
                || (refused.epoch == header.producer_epoch
                    && !is_later(refused.sequence, header.base_sequence))
        };
        if self.0.get(&header.producer_id).is_some_and(is_settled) {
            self.forget(header.producer_id);
        }
    }

    /// A batch or a marker of the producer was appended.
    pub(crate) fn forget(&mut self, producer_id: i64) {
        self.0.remove(&producer_id);
    }

    /// The time of the oldest entry.
    pub(crate) fn oldest_ms(&self) -> Option<i64> {
        self.0.values().map(|refused| refused.at_ms).min()
    }

    /// Drops entries that are older than `expiration_ms`.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.0.retain(|_, refused| now_ms.saturating_sub(refused.at_ms) < expiration_ms);
    }
}

/// Topics that were deleted while this broker was running.
///
/// A producer that outlives its topic continues its sequences in a new topic of the same name. Refusing that because the partition is
/// empty would be fatal for librdkafka and fail records in Java clients before 2.5.
#[derive(Debug, Default)]
pub(crate) struct DeletedTopics {
    /// The value of `count` when each was deleted.
    names: HashMap<Arc<str>, usize>,
    count: usize,
    /// Producers with lower ids may be older than this process, and may have outlived a deletion that it has not seen.
    first_new_producer: i64,
}

impl DeletedTopics {
    /// Starts to track deletions at the image whose next producer id is `next_producer`.
    pub(crate) fn start_at(&mut self, next_producer: i64) {
        self.first_new_producer = next_producer;
    }

    /// Producers with ids below the result may continue their sequences in an empty partition of this topic.
    pub(crate) fn continuing_below(&self, name: &str) -> i64 {
        if self.contains(name) { i64::MAX } else { self.first_new_producer }
    }

    pub(crate) fn note(&mut self, name: &Arc<str>) {
        self.count += 1;
        self.names.insert(name.clone(), self.count);
        if self.names.len() > MAX_DELETED_TOPICS {
            let kept_from = self.count - MAX_DELETED_TOPICS / 2;
            self.names.retain(|_, number| *number > kept_from);
        }
    }

    fn contains(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }
}

#[cfg(test)]
mod tests {
    use aquifer_record::{BatchBuilder, Compression, NewRecord};

    use super::*;

    fn batch(id: i64, epoch: i16, sequence: i32) -> BatchHeader {
        let mut builder = BatchBuilder::new(Compression::None).producer(id, epoch, sequence);
        builder.push(NewRecord::default());
        BatchHeader::parse(&builder.build()).unwrap()
    }

    #[test]
    fn the_lowest_refused_sequence_of_the_newest_epoch_must_come_first() {
        let mut refused = RefusedBatches::default();
        for (epoch, sequence) in [(1, 0), (2, 5), (2, 3), (2, 4), (1, 0)] {
            refused.note(&batch(7, epoch, sequence), 0);
        }
        assert!(refused.precedes(&batch(7, 2, 4)));
        for free in [batch(7, 2, 3), batch(7, 3, 4), batch(8, 2, 4)] {
            assert!(!refused.precedes(&free), "{free:?}");
        }
        refused.expire(1_000, 1_000);
        assert!(!refused.precedes(&batch(7, 2, 4)));
    }

    #[test]
    fn the_oldest_entries_are_dropped_at_the_limits() {
        let mut refused = RefusedBatches::default();
        for id in 0..=i64::try_from(MAX_REFUSED_PRODUCERS).unwrap() {
            refused.note(&batch(id, 0, 0), id);
        }
        assert!(!refused.precedes(&batch(0, 0, 1)) && refused.precedes(&batch(1, 0, 1)));
        let mut deleted = DeletedTopics::default();
        (0..=MAX_DELETED_TOPICS).for_each(|number| deleted.note(&number.to_string().into()));
        assert!(!deleted.contains("0") && deleted.contains(&MAX_DELETED_TOPICS.to_string()));
    }
}
