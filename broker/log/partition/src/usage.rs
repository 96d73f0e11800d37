//! The work that this node has done for each partition, as input for the load balancer.
//!
//! A partition lists itself when it is first used after a collection. A collection therefore costs nothing for idle partitions, and
//! includes partitions that have been closed in the meantime.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use aquifer_types::TopicId;
use parking_lot::Mutex;

/// Closed partitions are removed from the list only from this length on.
const MIN_PRUNED_LENGTH: usize = 4096;

/// The work for one partition since the previous collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionUsage {
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition's index.
    pub index: i32,
    /// Bytes that were appended.
    pub written_bytes: u64,
    /// Bytes that were sent to consumers.
    pub read_bytes: u64,
    /// The part of `read_bytes` that did not come from the log cache.
    pub store_bytes: u64,
    /// Appended batches, and fetches that returned records.
    pub requests: u64,
}

/// The counters of one open partition.
#[derive(Debug)]
pub(crate) struct UsageCounters {
    topic: TopicId,
    index: i32,
    written_bytes: AtomicU64,
    read_bytes: AtomicU64,
    store_bytes: AtomicU64,
    requests: AtomicU64,
    is_listed: AtomicBool,
}

impl UsageCounters {
    pub(crate) fn new(topic: TopicId, index: i32) -> Arc<Self> {
        let [written_bytes, read_bytes, store_bytes, requests] = [0; 4].map(AtomicU64::new);
        let is_listed = AtomicBool::new(false);
        Arc::new(Self { topic, index, written_bytes, read_bytes, store_bytes, requests, is_listed })
    }

    /// The flag is cleared first, so that a concurrent request is either included or lists the partition again.
    fn take(&self) -> PartitionUsage {
        self.is_listed.store(false, SeqCst);
        PartitionUsage {
            topic: self.topic,
            index: self.index,
            written_bytes: self.written_bytes.swap(0, SeqCst),
            read_bytes: self.read_bytes.swap(0, SeqCst),
            store_bytes: self.store_bytes.swap(0, SeqCst),
            requests: self.requests.swap(0, SeqCst),
        }
    }
}

/// The partitions that were used since the previous collection.
#[derive(Debug, Default)]
pub(crate) struct UsedPartitions(Mutex<Vec<Arc<UsageCounters>>>);

impl UsedPartitions {
    pub(crate) fn wrote(&self, counters: &Arc<UsageCounters>, bytes: usize) {
        counters.written_bytes.fetch_add(bytes as u64, SeqCst);
        self.count_request(counters);
    }

    pub(crate) fn sent(&self, counters: &Arc<UsageCounters>, bytes: usize, from_store: bool) {
        if bytes == 0 {
            return;
        }
        counters.read_bytes.fetch_add(bytes as u64, SeqCst);
        if from_store {
            counters.store_bytes.fetch_add(bytes as u64, SeqCst);
        }
        self.count_request(counters);
    }

    fn count_request(&self, counters: &Arc<UsageCounters>) {
        counters.requests.fetch_add(1, SeqCst);
        if counters.is_listed.load(SeqCst) || counters.is_listed.swap(true, SeqCst) {
            return;
        }
        let mut used = self.0.lock();
        // If the usage is never collected, closed partitions must not accumulate.
        if used.len() >= MIN_PRUNED_LENGTH && used.len() == used.capacity() {
            used.retain(|counters| Arc::strong_count(counters) > 1);
            let open = used.len();
            used.reserve(open);
        }
        used.push(counters.clone());
    }

    /// Collects and resets the counters. The result is ordered by topic and index.
    pub(crate) fn take(&self) -> Vec<PartitionUsage> {
        let used = std::mem::take(&mut *self.0.lock());
        let mut usages: Vec<_> = used.iter().map(|counters| counters.take()).collect();
        usages.retain(|usage| usage.requests + usage.written_bytes + usage.read_bytes > 0);
        usages.sort_unstable_by_key(|usage| (usage.topic, usage.index));
        // A partition that was closed and opened again is listed twice.
        usages.dedup_by(|later, kept| {
            let is_same = (later.topic, later.index) == (kept.topic, kept.index);
            if is_same {
                kept.written_bytes += later.written_bytes;
                kept.read_bytes += later.read_bytes;
                kept.store_bytes += later.store_bytes;
                kept.requests += later.requests;
            }
            is_same
        });
        usages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: TopicId = TopicId::ZERO;

    #[test]
    fn used_partitions_are_collected_once_and_in_order() {
        let used = UsedPartitions::default();
        let [zero, one, two] = [0, 1, 2].map(|index| UsageCounters::new(TOPIC, index));
        used.wrote(&UsageCounters::new(TOPIC, 2), 7);
        used.wrote(&two, 100);
        used.sent(&one, 0, true);
        used.sent(&zero, 30, false);
        used.sent(&zero, 20, true);
        let take = || -> Vec<_> {
            let usages = used.take().into_iter();
            usages.map(|u| (u.index, u.written_bytes, u.read_bytes, u.store_bytes, u.requests)).collect()
        };
        assert_eq!(take(), [(0, 0, 50, 20, 2), (2, 107, 0, 0, 2)]);
        assert_eq!(take(), []);
        used.wrote(&two, 5);
        assert_eq!(take(), [(2, 5, 0, 0, 1)]);
    }

    #[test]
    fn closed_partitions_do_not_accumulate_without_collections() {
        let (used, open) = (UsedPartitions::default(), UsageCounters::new(TOPIC, 0));
        used.wrote(&open, 1);
        for index in 1..50_000 {
            used.wrote(&UsageCounters::new(TOPIC, index), 1);
        }
        let usages = used.take();
        assert!(usages.len() <= 2 * MIN_PRUNED_LENGTH && usages[0].index == 0);
    }
}
