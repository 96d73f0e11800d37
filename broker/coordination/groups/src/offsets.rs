//! The committed offsets of one group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use aquifer_coordinator::{LogRecord, Now};
use aquifer_image::Level;
use aquifer_types::TopicId;

use crate::{
    FetchedOffset, TopicPartition,
    retained::retained_id,
    schema::{Key, OffsetCommitValue},
};

/// The latest committed offsets, and the previous values of those that are not durable yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Offsets {
    /// By topic and partition.
    committed: BTreeMap<String, BTreeMap<i32, OffsetCommitValue>>,
    /// Oldest first.
    replaced: VecDeque<Replaced>,
    /// The offsets of open transactions, by producer id.
    open: BTreeMap<i64, PendingOffsets>,
}

/// Offsets that count if their transaction is committed.
#[derive(Debug, Clone)]
struct PendingOffsets {
    /// [`Now::checkpoint`] when the first of them was written. `None` once another transaction may have written older offsets again.
    checkpoint: Option<u64>,
    offsets: BTreeMap<TopicPartition, OffsetCommitValue>,
}

/// The value that a change replaced.
#[derive(Debug, Clone)]
struct Replaced {
    /// Where the record of the change ends in the log.
    end: i64,
    partition: TopicPartition,
    before: Option<OffsetCommitValue>,
}

impl Offsets {
    pub(crate) fn get(&self, partition: &TopicPartition) -> Option<&OffsetCommitValue> {
        self.committed.get(&partition.topic)?.get(&partition.partition)
    }

    /// The earliest timestamp that a new commit may carry, in the transaction of `producer_id` or outside any.
    ///
    /// The timestamps of a partition's commits record the order in which they entered the log, regardless of the clock. Log offsets
    /// cannot do that, because a checkpoint writes old commits again at new offsets.
    pub(crate) fn earliest_ms(&self, partition: &TopicPartition, producer_id: Option<i64>) -> i64 {
        let present = self.get(partition).map_or(i64::MIN, |present| present.commit_timestamp_ms);
        let pending = self.open.iter().filter_map(|(id, open)| {
            // A pending offset wins a tie when its transaction commits, so another writer's commit has to be strictly later.
            let step = i64::from(Some(*id) != producer_id);
            Some(open.offsets.get(partition)?.commit_timestamp_ms.saturating_add(step))
        });
        pending.fold(present, i64::max)
    }

    /// Sets or removes an offset, and returns the previous value.
    pub(crate) fn set(
        &mut self,
        partition: TopicPartition,
        value: Option<OffsetCommitValue>,
    ) -> Option<OffsetCommitValue> {
        if value.is_none() {
            // The end of a transaction must not restore a deleted offset.
            self.open.retain(|_, open| {
                open.offsets.remove(&partition);
                !open.offsets.is_empty()
            });
        }
        let TopicPartition { topic, partition } = partition;
        if let Some(value) = value {
            return self.committed.entry(topic).or_default().insert(partition, value);
        }
        let partitions = self.committed.get_mut(&topic)?;
        let before = partitions.remove(&partition);
        if partitions.is_empty() {
            self.committed.remove(&topic);
        }
        before
    }

    /// Sets or removes an offset whose record ends at `end` in the log and is not durable yet.
    pub(crate) fn change(&mut self, partition: TopicPartition, value: Option<OffsetCommitValue>, end: i64) {
        let before = self.set(partition.clone(), value);
        self.replaced.push_back(Replaced { end, partition, before });
    }

    /// Keeps an offset of a producer's open transaction.
    pub(crate) fn keep_open(
        &mut self,
        producer_id: i64,
        partition: TopicPartition,
        value: OffsetCommitValue,
        now: Now,
    ) {
        let new = || PendingOffsets { checkpoint: Some(now.checkpoint), offsets: BTreeMap::new() };
        self.open.entry(producer_id).or_insert_with(new).offsets.insert(partition, value);
    }

    /// The offsets that take effect when a producer's transaction commits, which excludes those superseded by
    /// later commits. Log order cannot decide this, because a checkpoint rewrites old commits.
    pub(crate) fn counting(
        &self,
        producer_id: i64,
    ) -> impl Iterator<Item = (&TopicPartition, &OffsetCommitValue)> {
        let open = self.open.get(&producer_id).into_iter().flat_map(|open| &open.offsets);
        open.filter(|(partition, value)| {
            self.get(partition).is_none_or(|present| present.commit_timestamp_ms <= value.commit_timestamp_ms)
        })
    }

    /// The transaction's offsets after which a checkpoint may have rewritten an older offset. Compaction
    /// would keep that older offset.
    pub(crate) fn overtaken(
        &self,
        producer_id: i64,
        now: Now,
    ) -> impl Iterator<Item = (&TopicPartition, &OffsetCommitValue)> {
        let written = self.open.get(&producer_id).and_then(|open| open.checkpoint);
        let is_last = written == Some(now.checkpoint) && now.checkpoint.is_multiple_of(2);
        self.counting(producer_id).filter(move |_| !is_last)
    }

    /// Ends a producer's transaction, and returns the offsets that count if it was committed.
    pub(crate) fn end_open(&mut self, producer_id: i64) -> Vec<(TopicPartition, OffsetCommitValue)> {
        let counting =
            self.counting(producer_id).map(|(partition, value)| (partition.clone(), value.clone()));
        let counting: Vec<_> = counting.collect();
        self.open.remove(&producer_id);
        // These offsets may just have been rewritten after the newer offsets of transactions that are still
        // open.
        for open in self.open.values_mut() {
            if counting.iter().any(|(partition, _)| open.offsets.contains_key(partition)) {
                open.checkpoint = None;
            }
        }
        counting
    }

    /// Whether an open transaction has an offset for the partition.
    pub(crate) fn is_open(&self, partition: &TopicPartition) -> bool {
        self.pending(partition).next().is_some()
    }

    /// The offsets that open transactions have for the partition.
    pub(crate) fn pending(&self, partition: &TopicPartition) -> impl Iterator<Item = &OffsetCommitValue> {
        self.open.values().filter_map(move |open| open.offsets.get(partition))
    }

    /// Whether there are offsets of open transactions.
    pub(crate) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// All partitions with an offset, committed or in an open transaction.
    pub(crate) fn partitions(&self) -> BTreeSet<TopicPartition> {
        let open = self.open.values().flat_map(|open| open.offsets.keys()).cloned();
        self.iter().map(|(partition, _)| partition).chain(open).collect()
    }

    /// Discards the previous values of the changes that are `durable`.
    pub(crate) fn settle(&mut self, durable: i64) {
        while self.replaced.pop_front_if(|replaced| replaced.end <= durable).is_some() {}
    }

    /// Whether all changes are `durable`.
    pub(crate) fn is_settled(&self, durable: i64) -> bool {
        self.replaced.back().is_none_or(|last| last.end <= durable)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicPartition, &OffsetCommitValue)> {
        self.committed.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, value)| {
                (TopicPartition { topic: topic.clone(), partition: *partition }, value)
            })
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.committed.values().map(BTreeMap::len).sum()
    }

    /// Estimates the size of the records without encoding them.
    pub(crate) fn size(&self, group_id: &str) -> usize {
        /// The fixed-size fields of the key, the value and the header, plus the overhead in a batch.
        const FIXED: usize = 84;
        let of_topic = |(topic, partitions): (&String, &BTreeMap<i32, OffsetCommitValue>)| {
            let notes: usize = partitions.values().map(|value| value.metadata.len()).sum();
            partitions.len() * (FIXED + group_id.len() + topic.len()) + notes
        };
        self.committed.iter().map(of_topic).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.open.is_empty()
    }

    /// Returns the `durable` offsets of the given partitions, or of all partitions.
    pub(crate) fn fetch(&self, partitions: Option<Vec<TopicPartition>>, durable: i64) -> Vec<FetchedOffset> {
        let mut before: BTreeMap<&TopicPartition, Option<&OffsetCommitValue>> = BTreeMap::new();
        for replaced in self.replaced.iter().filter(|replaced| replaced.end > durable) {
            // The last durable value is the one that the first non-durable change replaced.
            before.entry(&replaced.partition).or_insert(replaced.before.as_ref());
        }
        if let Some(partitions) = partitions {
            let fetch = |partition: TopicPartition| {
                let value = before.get(&partition).copied().unwrap_or_else(|| self.get(&partition));
                fetched(value, partition)
            };
            return partitions.into_iter().map(fetch).collect();
        }
        let unchanged = self.iter().filter(|(partition, _)| !before.contains_key(partition));
        let changed = before.iter().filter_map(|(partition, value)| Some(((*partition).clone(), (*value)?)));
        let all: BTreeMap<_, _> = unchanged.chain(changed).collect();
        all.into_iter().map(|(partition, value)| fetched(Some(value), partition)).collect()
    }

    /// The partitions whose topic satisfies `is_gone`, which receives the topic's name and, if known, its id.
    pub(crate) fn of_topics(
        &self,
        is_gone: impl Fn(&str, Option<TopicId>) -> bool,
    ) -> BTreeSet<TopicPartition> {
        let open = self.open.values().flat_map(|open| &open.offsets);
        let open = open.map(|(key, value)| (&key.topic, key.partition, value));
        let committed = self.committed.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| (topic, *partition, value))
        });
        let gone = committed.chain(open).filter(|(topic, _, value)| is_gone(topic, value.topic_id));
        gone.map(|(topic, partition, _)| TopicPartition { topic: topic.clone(), partition }).collect()
    }

    /// The number of offsets that are retained for deleted topics.
    pub(crate) fn retained_len(&self) -> usize {
        let retained = self.committed.iter().filter(|(topic, _)| retained_id(topic).is_some());
        retained.map(|(_, partitions)| partitions.len()).sum()
    }
}

/// A partition without a commit has offset -1, epoch -1 and no metadata.
pub(crate) fn fetched(value: Option<&OffsetCommitValue>, partition: TopicPartition) -> FetchedOffset {
    match value {
        Some(value) => FetchedOffset {
            partition,
            topic_id: value.topic_id,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
            unstable: false,
        },
        None => {
            let metadata = String::new();
            FetchedOffset {
                partition,
                topic_id: None,
                offset: -1,
                leader_epoch: -1,
                metadata,
                unstable: false,
            }
        }
    }
}

/// The record of a committed offset, or its tombstone.
pub(crate) fn offset_record(
    group_id: &str,
    partition: &TopicPartition,
    value: Option<&OffsetCommitValue>,
    level: Level,
) -> LogRecord {
    let has_header = !OffsetCommitValue::needs_id_in_value(level);
    LogRecord {
        value: value.map(|value| value.encode(level)),
        topic_id: value.and_then(|value| value.topic_id).filter(|id| has_header && !id.0.is_nil()),
        ..offset_tombstone(group_id, partition)
    }
}

pub(crate) fn offset_tombstone(group_id: &str, partition: &TopicPartition) -> LogRecord {
    let key = Key::OffsetCommit { group: group_id.to_owned(), partition: partition.clone() };
    LogRecord::new(key.encode(), None)
}
