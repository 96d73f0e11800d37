//! Orders the open partitions by their oldest producer state, so that the periodic expiry visits only partitions where some may be due.

use std::collections::{BTreeSet, HashMap};

use aquifer_types::TopicId;

type Key = (TopicId, i32);

/// For each open partition, a time before which none of its producers has last appended. Pure.
#[derive(Debug, Default)]
pub(crate) struct ExpirySchedule {
    by_key: HashMap<Key, i64>,
    by_time: BTreeSet<(i64, Key)>,
}

impl ExpirySchedule {
    /// Replaces the time of a partition. `None` removes the partition.
    pub(crate) fn set(&mut self, key: Key, oldest_ms: Option<i64>) {
        if let Some(old) = self.by_key.remove(&key) {
            self.by_time.remove(&(old, key));
        }
        if let Some(oldest_ms) = oldest_ms {
            self.by_key.insert(key, oldest_ms);
            self.by_time.insert((oldest_ms, key));
        }
    }

    /// The partitions that may have state from `until_ms` or earlier.
    pub(crate) fn due(&self, until_ms: i64) -> Vec<Key> {
        self.by_time.iter().take_while(|(oldest_ms, _)| *oldest_ms <= until_ms).map(|(_, key)| *key).collect()
    }

    /// Advances the time of a partition after an expiry, unless the partition was removed meanwhile.
    pub(crate) fn advance(&mut self, key: Key, oldest_ms: i64) {
        if self.by_key.contains_key(&key) {
            self.set(key, Some(oldest_ms));
        }
    }
}
