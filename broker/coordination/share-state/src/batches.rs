//! Ranges of offsets with their delivery state, and how they are merged.

use serde::{Deserialize, Serialize};

/// The number of batches that a share partition may have. Its snapshot must fit in a record of 1 MiB, at 20 bytes for each batch.
pub const MAX_BATCHES: usize = 32 * 1024;

/// The delivery state of a record, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeliveryState {
    /// The record can be delivered.
    Available = 0,
    /// A member holds the record's lock. Leaders do not store this state.
    Acquired = 1,
    /// A member has processed the record.
    Acknowledged = 2,
    /// The record is being copied to a dead-letter topic.
    Archiving = 3,
    /// The record is never delivered again, although no member has accepted it.
    Archived = 4,
}

impl DeliveryState {
    /// The state with this number in records and messages.
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Available, Self::Acquired, Self::Acknowledged, Self::Archiving, Self::Archived];
        all.into_iter().find(|state| state.code() == code)
    }

    /// The number of the state in records and messages.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// Consecutive offsets that have the same state and delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The state of each offset.
    pub state: DeliveryState,
    /// How often each record has been delivered.
    pub delivery_count: i16,
}

impl StateBatch {
    pub(crate) fn is_valid(&self) -> bool {
        0 <= self.first_offset && self.first_offset <= self.last_offset && self.last_offset < i64::MAX
    }

    /// Where batches overlap, the higher rank wins. Kafka compares only the count and the state. The stage comes first here, so that
    /// an acknowledgement also overrides an earlier release that was stored with a higher count.
    fn rank(&self) -> (u8, i16, DeliveryState) {
        let stage = match self.state {
            DeliveryState::Available | DeliveryState::Acquired => 0,
            DeliveryState::Archiving => 1,
            DeliveryState::Acknowledged | DeliveryState::Archived => 2,
        };
        (stage, self.delivery_count, self.state)
    }

    fn with_range(self, first_offset: i64, last_offset: i64) -> Self {
        Self { first_offset, last_offset, ..self }
    }
}

/// Valid batches in the order of their offsets. They do not overlap, and adjacent batches differ.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Batches(Vec<StateBatch>);

impl Batches {
    pub(crate) fn as_slice(&self) -> &[StateBatch] {
        &self.0
    }

    /// Drops the offsets below `start_offset`, and merges the remaining offsets of the valid batches `new`.
    pub(crate) fn merge(&mut self, start_offset: i64, new: &[StateBatch]) {
        let below = self.0.partition_point(|batch| batch.last_offset < start_offset);
        self.0.drain(..below);
        if let Some(first) = self.0.first_mut() {
            first.first_offset = first.first_offset.max(start_offset);
        }
        for batch in new.iter().filter(|batch| batch.last_offset >= start_offset) {
            self.insert(batch.with_range(batch.first_offset.max(start_offset), batch.last_offset));
        }
        if self.0.is_empty() {
            // An idle share partition keeps no memory from its busiest moment.
            self.0 = Vec::new();
        }
    }

    /// Rewrites only the batches that overlap or touch `new`.
    fn insert(&mut self, new: StateBatch) {
        let from = self.0.partition_point(|old| old.last_offset + 1 < new.first_offset);
        let to = self.0.partition_point(|old| old.first_offset <= new.last_offset + 1);
        let mut merged = Self(Vec::with_capacity(to - from + 2));
        // The first offset of `new` that `merged` does not cover yet.
        let mut next = new.first_offset;
        for old in &self.0[from..to] {
            let winner = if new.rank() > old.rank() { new } else { *old };
            let overlap_first = old.first_offset.max(new.first_offset);
            merged.push(new.with_range(next, old.first_offset - 1));
            merged.push(old.with_range(old.first_offset, old.last_offset.min(new.first_offset - 1)));
            merged.push(winner.with_range(overlap_first, old.last_offset.min(new.last_offset)));
            merged.push(old.with_range(old.first_offset.max(new.last_offset + 1), old.last_offset));
            next = old.last_offset + 1;
        }
        merged.push(new.with_range(next, new.last_offset));
        self.0.splice(from..to, merged.0);
    }

    /// Appends a batch unless its range is empty.
    fn push(&mut self, batch: StateBatch) {
        match self.0.last_mut() {
            _ if batch.first_offset > batch.last_offset => {}
            Some(last) if last.last_offset + 1 == batch.first_offset && last.rank() == batch.rank() => {
                last.last_offset = batch.last_offset;
            }
            _ => self.0.push(batch),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::DeliveryState::{Acknowledged, Archived, Archiving, Available};
    use super::*;

    pub(crate) fn batch(first_offset: i64, last_offset: i64, state: DeliveryState, count: i16) -> StateBatch {
        StateBatch { first_offset, last_offset, state, delivery_count: count }
    }

    pub(crate) fn any_batch() -> impl Strategy<Value = StateBatch> {
        (0..40_i64, 0..8_i64, 0..5_i8, 0..3_i16).prop_map(|(first, more, state, count)| {
            batch(first, first + more, DeliveryState::from_code(state).expect("a state"), count)
        })
    }

    fn merged(start_offset: i64, new: &[StateBatch]) -> Vec<StateBatch> {
        let mut batches = Batches::default();
        batches.merge(start_offset, new);
        batches.0
    }

    #[test]
    fn a_later_state_splits_a_batch() {
        assert_eq!(
            merged(2, &[batch(0, 9, Available, 1), batch(4, 5, Acknowledged, 2)]),
            [batch(2, 3, Available, 1), batch(4, 5, Acknowledged, 2), batch(6, 9, Available, 1)]
        );
    }

    #[test]
    fn a_final_state_is_never_undone() {
        for state in [Acknowledged, Archived] {
            let all = [batch(0, 0, state, 1), batch(0, 0, Available, 5), batch(0, 0, Archiving, 5)];
            assert_eq!(merged(0, &all), [batch(0, 0, state, 1)]);
        }
    }

    proptest! {
        #[test]
        fn each_offset_gets_its_highest_rank(
            all in prop::collection::vec(any_batch(), 0..20),
            split in 0..20_usize,
            start_offset in 0..20_i64,
        ) {
            let mut expected = BTreeMap::new();
            for batch in &all {
                for offset in batch.first_offset.max(start_offset)..=batch.last_offset {
                    let rank = expected.entry(offset).or_insert(batch.rank());
                    *rank = batch.rank().max(*rank);
                }
            }
            let (early, late) = all.split_at(split.min(all.len()));
            let mut batches = Batches::default();
            batches.merge(-1, early);
            batches.merge(start_offset, late);
            let offsets = |batch: &StateBatch| {
                let rank = batch.rank();
                (batch.first_offset..=batch.last_offset).map(move |offset| (offset, rank))
            };
            let found: Vec<_> = batches.0.iter().flat_map(offsets).collect();
            prop_assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
            for pair in batches.0.windows(2) {
                prop_assert!(pair[0].last_offset + 1 < pair[1].first_offset || pair[0].rank() != pair[1].rank());
            }
        }
    }
}
