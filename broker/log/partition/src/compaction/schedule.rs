//! Tracks when each compacted partition has to be checked next, so that a round does not visit the other partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use aquifer_types::TopicId;
use parking_lot::Mutex;

use super::active::ActiveSegment;
use super::dirty_range::Examined;
use crate::partition::{Partition, PartitionId};

pub(super) type Key = (TopicId, i32);

pub(super) fn key(id: &PartitionId) -> Key {
    (id.topic_id, id.index)
}

/// The leader's in-memory compaction state for one partition.
#[derive(Debug)]
pub(crate) struct CompactionState {
    pub(super) active: Mutex<ActiveSegment>,
    pub(super) examined: Mutex<Examined>,
    /// The first offset that is not compacted, and a time at which its record had already arrived.
    pub(super) oldest: Mutex<Option<(u64, i64)>>,
    /// Whether the next committed append has to schedule a check.
    awaits_append: AtomicBool,
}

impl CompactionState {
    /// For a partition whose log ends at `end`.
    pub(crate) fn new(end: u64, now_ms: i64) -> Self {
        let active = Mutex::new(ActiveSegment::new(end, now_ms));
        Self {
            active,
            examined: Mutex::default(),
            oldest: Mutex::default(),
            awaits_append: AtomicBool::new(false),
        }
    }

    /// Must precede a check. Both sides swap the flag, so either the check sees an append, or the append schedules another check.
    pub(super) fn await_append(&self) {
        self.awaits_append.swap(true, Ordering::AcqRel);
    }
}

/// The deadlines of the partitions that have dirty records.
#[derive(Debug, Default)]
pub(crate) struct Schedule(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Wall-clock times of the next checks.
    deadlines: Ranking<i64>,
    /// The bits of the dirty ratios. Ratios are not negative, so their bits have the same order.
    ratios: Ranking<u64>,
    /// When the previous round began.
    round_ms: i64,
}

impl Schedule {
    /// The high watermark of a partition has advanced.
    pub(crate) fn appended(&self, partition: &Partition) {
        if partition.compaction.awaits_append.swap(false, Ordering::AcqRel) {
            self.check_soon(key(partition.id()));
        }
    }

    /// Schedules a check in the next round.
    pub(crate) fn check_soon(&self, key: Key) {
        self.check_at(key, i64::MIN);
    }

    /// Schedules a check, unless an earlier one is scheduled.
    pub(super) fn check_at(&self, key: Key, at_ms: i64) {
        let deadlines = &mut self.0.lock().deadlines;
        if deadlines.values.get(&key).is_none_or(|scheduled_ms| at_ms < *scheduled_ms) {
            deadlines.set(key, Some(at_ms));
        }
    }

    /// Removes a partition that was closed.
    pub(crate) fn remove(&self, key: Key) {
        let mut state = self.0.lock();
        state.deadlines.set(key, None);
        state.ratios.set(key, None);
    }

    /// Removes and returns the partitions whose deadlines have passed. Also returns when the previous round began.
    pub(super) fn begin_round(&self, now_ms: i64) -> (Vec<Key>, i64) {
        let mut state = self.0.lock();
        let mut keys = Vec::new();
        while let Some(&(at_ms, key)) = state.deadlines.order.first()
            && at_ms <= now_ms
        {
            state.deadlines.set(key, None);
            keys.push(key);
        }
        (keys, std::mem::replace(&mut state.round_ms, now_ms))
    }

    pub(super) fn set_ratio(&self, key: Key, ratio: Option<f64>) {
        self.0.lock().ratios.set(key, ratio.map(f64::to_bits));
    }

    /// The largest dirty ratio that the last check of any partition has found.
    pub(super) fn max_ratio(&self) -> f64 {
        self.0.lock().ratios.order.last().map_or(0.0, |(bits, _)| f64::from_bits(*bits))
    }
}

/// A value for each of some partitions, ordered by value.
#[derive(Debug, Default)]
struct Ranking<T> {
    values: BTreeMap<Key, T>,
    order: BTreeSet<(T, Key)>,
}

impl<T: Copy + Ord> Ranking<T> {
    fn set(&mut self, key: Key, value: Option<T>) {
        if let Some(old) = self.values.remove(&key) {
            self.order.remove(&(old, key));
        }
        if let Some(value) = value {
            self.values.insert(key, value);
            self.order.insert((value, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::Random;

    use super::*;

    #[test]
    fn a_round_visits_only_partitions_whose_earliest_deadline_has_passed() {
        let (schedule, topic) = (Schedule::default(), TopicId(Random::seeded(1).uuid()));
        let [early, late, closed] = [0, 1, 2].map(|index| (topic, index));
        for (key, at_ms) in [(early, 30), (early, 10), (early, 20), (late, 50), (closed, 10)] {
            schedule.check_at(key, at_ms);
        }
        schedule.set_ratio(late, Some(0.25));
        schedule.set_ratio(closed, Some(0.75));
        assert_eq!(schedule.max_ratio(), 0.75);
        schedule.remove(closed);
        assert_eq!(schedule.max_ratio(), 0.25);
        assert_eq!(schedule.begin_round(10), (vec![early], 0));
        assert_eq!(schedule.begin_round(49), (vec![], 10));
        schedule.check_soon(late);
        assert_eq!(schedule.begin_round(49).0, [late]);
        assert_eq!(schedule.begin_round(i64::MAX).0, []);
    }
}
