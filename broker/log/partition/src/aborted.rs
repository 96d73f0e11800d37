//! Aborted transactions whose records are still in the log. Fetch tells read_committed consumers which they have to skip.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Aborted transactions that a partition remembers. With as many, no new transaction begins there until retention, DeleteRecords or
/// compaction has deleted the oldest: a forgotten one would be read as committed.
pub const MAX_ABORTED_TRANSACTIONS: usize = 1_000_000;

/// Entries of a part, which is copied at most once per checkpoint.
const PART: usize = 1024;

/// An aborted transaction, as Fetch shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Whose it was.
    pub producer_id: i64,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of its marker.
    pub last_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    transaction: AbortedTransaction,
    /// All transactions that ended after this one began here or later.
    later_begin: i64,
}

/// The aborted transactions of a partition, in the order in which they ended. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(i64, i64, i64)>", into = "Vec<(i64, i64, i64)>")]
pub(crate) struct Aborted {
    /// Full ones, and a last one that may not be.
    parts: VecDeque<Arc<Vec<Entry>>>,
    len: usize,
}

impl Aborted {
    /// Adds one that ends behind all others. `oldest_open` is the first offset of the oldest transaction that is still open.
    pub(crate) fn push(&mut self, transaction: AbortedTransaction, oldest_open: Option<i64>) {
        let later_begin = oldest_open.unwrap_or(i64::MAX).min(transaction.last_offset + 1);
        if self.parts.back().is_none_or(|part| part.len() >= PART) {
            self.parts.push_back(Arc::default());
        }
        let last = self.parts.back_mut().expect("there is one now");
        Arc::make_mut(last).push(Entry { transaction, later_begin });
        self.len += 1;
    }

    /// Some transaction that began at `offset` has not ended yet: to be said after a restart, as a checkpoint has only what was aborted.
    pub(crate) fn expect_from(&mut self, offset: i64) {
        for part in &mut self.parts {
            for entry in Arc::make_mut(part) {
                entry.later_begin = entry.later_begin.min(offset);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Those with a record or a marker at `from` or later and a record before `end`.
    pub(crate) fn between(&self, from: i64, end: i64) -> Vec<AbortedTransaction> {
        let ended = |entry: &Entry| entry.transaction.last_offset < from;
        let skipped = self.parts.partition_point(|part| part.last().is_none_or(ended));
        let mut found = Vec::new();
        for entry in self.parts.range(skipped..).flat_map(|part| part.iter()).skip_while(|entry| ended(entry))
        {
            if entry.transaction.first_offset < end {
                found.push(entry.transaction);
            }
            if entry.later_begin >= end {
                break;
            }
        }
        found
    }

    /// The log starts at `log_start` now. Some that ended before may stay for a while.
    pub(crate) fn trim(&mut self, log_start: i64) {
        let ended = |part: &Arc<Vec<Entry>>| {
            part.last().is_some_and(|entry| entry.transaction.last_offset < log_start)
        };
        while let Some(part) = self.parts.pop_front_if(|part| ended(part)) {
            self.len -= part.len();
        }
    }
}

/// For each its producer, how many offsets it spans, and the distance to the marker before: small numbers, which are stored in few bytes.
impl From<Aborted> for Vec<(i64, i64, i64)> {
    fn from(aborted: Aborted) -> Self {
        let mut before = 0;
        let entries = aborted.parts.iter().flat_map(|part| part.iter());
        let packed = entries.map(|Entry { transaction, .. }| {
            let AbortedTransaction { producer_id, first_offset, last_offset } = *transaction;
            (
                producer_id,
                last_offset - first_offset,
                last_offset - std::mem::replace(&mut before, last_offset),
            )
        });
        packed.collect()
    }
}

impl From<Vec<(i64, i64, i64)>> for Aborted {
    fn from(packed: Vec<(i64, i64, i64)>) -> Self {
        let mut last_offset = 0_i64;
        let transactions = packed.into_iter().map(|(producer_id, span, distance)| {
            last_offset = last_offset.saturating_add(distance);
            AbortedTransaction { producer_id, first_offset: last_offset.saturating_sub(span), last_offset }
        });
        let transactions: Vec<_> = transactions.collect();
        let mut later_begins = vec![i64::MAX; transactions.len()];
        for index in (1..transactions.len()).rev() {
            later_begins[index - 1] = later_begins[index].min(transactions[index].first_offset);
        }
        let mut aborted = Self::default();
        for (transaction, later_begin) in transactions.into_iter().zip(later_begins) {
            aborted.push(transaction, Some(later_begin));
        }
        aborted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn transaction(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedTransaction {
        AbortedTransaction { producer_id, first_offset, last_offset }
    }

    #[test]
    fn a_range_has_the_transactions_that_reach_into_it() {
        let mut aborted = Aborted::default();
        aborted.push(transaction(1, 5, 9), Some(2));
        aborted.push(transaction(2, 2, 12), None);
        aborted.push(transaction(3, 13, 15), None);
        let producers = |from, end| -> Vec<i64> {
            aborted.between(from, end).iter().map(|transaction| transaction.producer_id).collect()
        };
        assert!(producers(0, 2).is_empty());
        assert_eq!(producers(0, 3), [2]);
        assert_eq!(producers(9, 10), [1, 2], "a marker counts: it ends what the consumer skips");
        assert_eq!(producers(10, 14), [2, 3]);
        assert!(producers(16, 99).is_empty());
    }

    proptest! {
        /// Whatever overlaps and is trimmed, a range gets exactly what a search of all would find, before and after a checkpoint.
        #[test]
        fn a_range_gets_what_a_search_of_all_finds(
            spans in prop::collection::vec((0..6i64, 1..40i64), 0..3_000),
            from in 0..9_000i64,
            length in 0..200i64,
            trimmed in 0..9_000i64,
        ) {
            // Each ends behind the one before it; the oldest that is open is the one with the smallest beginning among those to come.
            let mut last = 0;
            let all: Vec<_> = spans.iter().enumerate().map(|(id, (gap, span))| {
                last += gap + 1;
                transaction(id as i64, (last - span).max(0), last)
            }).collect();
            let mut aborted = Aborted::default();
            let mut oldest = vec![None; all.len()];
            for index in (1..all.len()).rev() {
                let first = all[index].first_offset;
                oldest[index - 1] = Some(oldest[index].map_or(first, |later: i64| later.min(first)));
            }
            for (transaction, oldest) in all.iter().zip(oldest) {
                aborted.push(*transaction, oldest);
            }
            let end = from + length;
            let reaches = |one: &&AbortedTransaction| one.last_offset >= from && one.first_offset < end;
            let expected: Vec<_> = all.iter().filter(reaches).copied().collect();
            prop_assert_eq!(&aborted.between(from, end), &expected);
            let restored = Aborted::from(Vec::from(aborted.clone()));
            prop_assert_eq!(&restored.between(from, end), &expected);
            aborted.trim(trimmed.min(from));
            prop_assert_eq!(&aborted.between(from, end), &expected);
            aborted.trim(i64::MAX);
            prop_assert!(aborted.is_empty());
        }
    }
}
