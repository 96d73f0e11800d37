//! Counters of produced and fetched data, by topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_image::Image;
use aquifer_types::TopicId;
use parking_lot::Mutex;

/// The data that this node has appended and sent since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Records that were appended.
    pub written_records: u64,
    /// Bytes of their batches.
    pub written_bytes: u64,
    /// Records that were sent to clients.
    pub read_records: u64,
    /// Bytes of their batches.
    pub read_bytes: u64,
    /// The part of `read_bytes` that did not come from the log cache.
    pub store_bytes: u64,
    /// Attempts to append a batch.
    pub appends: u64,
    /// The part of `appends` that failed. A change of the leader, and a batch that is too large or corrupt, do not count.
    pub failed_appends: u64,
    /// Reads of a partition by a fetch.
    pub fetches: u64,
    /// The part of `fetches` for which the broker could not read the records.
    pub failed_fetches: u64,
}

/// The counters behind [`Traffic`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    written_records: AtomicU64,
    written_bytes: AtomicU64,
    read_records: AtomicU64,
    read_bytes: AtomicU64,
    store_bytes: AtomicU64,
    appends: AtomicU64,
    failed_appends: AtomicU64,
    fetches: AtomicU64,
    failed_fetches: AtomicU64,
}

impl Counters {
    pub(crate) fn wrote(&self, records: u64, bytes: usize) {
        self.written_records.fetch_add(records, Ordering::Relaxed);
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn sent(&self, records: u64, bytes: usize) {
        self.read_records.fetch_add(records, Ordering::Relaxed);
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts sent bytes that did not come from the log cache.
    pub(crate) fn sent_from_store(&self, bytes: usize) {
        self.store_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_append(&self, has_failed: bool) {
        self.appends.fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.failed_appends.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn count_fetch(&self, has_failed: bool) {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.failed_fetches.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn now(&self) -> Traffic {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Traffic {
            written_records: read(&self.written_records),
            written_bytes: read(&self.written_bytes),
            read_records: read(&self.read_records),
            read_bytes: read(&self.read_bytes),
            store_bytes: read(&self.store_bytes),
            appends: read(&self.appends),
            failed_appends: read(&self.failed_appends),
            fetches: read(&self.fetches),
            failed_fetches: read(&self.failed_fetches),
        }
    }
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, more: Self) {
        self.written_records += more.written_records;
        self.written_bytes += more.written_bytes;
        self.read_records += more.read_records;
        self.read_bytes += more.read_bytes;
        self.store_bytes += more.store_bytes;
        self.appends += more.appends;
        self.failed_appends += more.failed_appends;
        self.fetches += more.fetches;
        self.failed_fetches += more.failed_fetches;
    }
}

/// The counters of all topics. They outlive the partitions, because a counter that was reset by each move
/// would look like a restart of the node.
#[derive(Debug, Default)]
pub(crate) struct Topics(Mutex<TopicCounters>);

#[derive(Debug, Default)]
struct TopicCounters {
    topics: HashMap<TopicId, Arc<Counters>>,
    /// The total traffic of deleted topics.
    gone: Traffic,
}

impl Topics {
    /// The counters of a topic.
    pub(crate) fn of(&self, topic: TopicId, image: &Image) -> Arc<Counters> {
        let mut known = self.0.lock();
        let TopicCounters { topics, gone } = &mut *known;
        // If the map is as large as the image's topic list but lacks this topic, it contains deleted topics.
        if !topics.contains_key(&topic) && topics.len() >= image.topic_count() {
            topics.retain(|id, counters| {
                let is_there = image.topic(*id).is_some();
                if !is_there {
                    *gone += counters.now();
                }
                is_there
            });
        }
        topics.entry(topic).or_default().clone()
    }

    /// The traffic by topic and in total. The total includes deleted topics.
    pub(crate) fn now(&self) -> (HashMap<TopicId, Traffic>, Traffic) {
        let known = self.0.lock();
        let mut total = known.gone;
        let topics: HashMap<_, _> = known.topics.iter().map(|(id, counters)| (*id, counters.now())).collect();
        topics.values().for_each(|traffic| total += *traffic);
        (topics, total)
    }
}
