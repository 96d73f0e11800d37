//! The acknowledgements that clients received, which determine what a restored cluster must contain.

use std::collections::BTreeMap;

use aquifer_types::LogIndex;

use super::reader::Log;
use crate::checkers::{Fate, Observation};
use crate::clients::RecordId;

/// The acknowledgements of one cluster. Each has the newest metadata entry at its time, so it precedes every point with a higher id.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The records of the main topic, by partition and offset.
    records: BTreeMap<(i32, i64), (RecordId, LogIndex)>,
    /// The highest offset of a DeleteRecords request, by partition of the main topic.
    deletions: BTreeMap<i32, i64>,
    /// The keys and values of the compacted topic.
    upserts: Vec<(u64, RecordId, LogIndex)>,
    /// The last record and the fate of each transaction, by its first record.
    transactions: BTreeMap<RecordId, (u64, Fate, LogIndex)>,
}

/// The last record of each transaction by its first record, and whether it must be visible. `None` allows both.
#[derive(Debug)]
pub(crate) struct Transactions(BTreeMap<RecordId, (u64, Option<bool>)>);

impl History {
    pub(crate) fn note(&mut self, observation: &Observation<'_>, position: impl Fn() -> LogIndex) {
        match *observation {
            Observation::Acknowledged { partition, base_offset, records, .. } => {
                let at = position();
                self.records
                    .extend((base_offset..).zip(records).map(|(it, id)| ((partition, it), (*id, at))));
            }
            Observation::Upserted { key, record } => self.upserts.push((key, record, position())),
            Observation::Ended { producer, first, last, fate } => {
                self.transactions.insert(RecordId { producer, number: first }, (last, fate, position()));
            }
            _ => {}
        }
    }

    pub(crate) fn note_deletion(&mut self, partition: i32, offset: i64) {
        let highest = self.deletions.entry(partition).or_default();
        *highest = offset.max(*highest);
    }

    /// The number of transactions that a producer has committed.
    pub(crate) fn commits(&self, producer: u64) -> usize {
        let committed = self.transactions.iter().filter(|(_, (_, fate, _))| *fate == Fate::Committed);
        committed.filter(|(first, _)| first.producer == producer).count()
    }

    /// Checks a restored partition of the main topic, which ended at `end` in the point.
    pub(crate) fn check_records(
        &self,
        partition: i32,
        log: &Log,
        end: i64,
        point: LogIndex,
    ) -> Result<(), String> {
        let deleted = self.deletions.get(&partition).copied().unwrap_or(0);
        if log.start > deleted {
            return Err(format!("it starts at {}, and was only deleted up to {deleted}", log.start));
        }
        for (&(_, offset), &(id, at)) in self.records.range((partition, log.start)..(partition + 1, 0)) {
            let found = log.records.get(&offset).map(|record| record.id);
            if (at < point || offset < end) && found != Some(id) {
                return Err(format!(
                    "{id} was acknowledged at offset {offset} after entry {at}; found {found:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that each key of the restored compacted topic has the value from the beginning of the point, or a later one.
    pub(crate) fn check_upserts(&self, log: &Log, point: LogIndex) -> Result<(), String> {
        let newest: BTreeMap<_, _> =
            log.records.values().map(|record| ((record.id.producer, record.key), record.id)).collect();
        for &(key, id, _) in self.upserts.iter().filter(|(.., at)| *at < point) {
            let found = newest.get(&(id.producer, Some(key)));
            if found.is_none_or(|found| *found < id) {
                return Err(format!("{id} was acknowledged for key {key}; found {found:?}"));
            }
        }
        Ok(())
    }

    /// What a restore from `point` must show of this cluster's transactions.
    pub(crate) fn transactions_at(&self, point: LogIndex) -> Transactions {
        let expected = self.transactions.iter().map(|(&first, &(last, fate, at))| match fate {
            Fate::Committed if at < point => (first, (last, Some(true))),
            Fate::Aborted => (first, (last, Some(false))),
            Fate::Committed | Fate::Unknown => (first, (last, None)),
        });
        Transactions(expected.collect())
    }
}

impl Transactions {
    /// Adds the transactions that have ended in the restored cluster. An interrupted one that was visible must stay so.
    pub(crate) fn extend(&mut self, restored: &History) {
        for (first, (last, is_visible)) in restored.transactions_at(LogIndex(u64::MAX)).0 {
            if self.0.get(&first) != Some(&(last, Some(true))) {
                self.0.insert(first, (last, is_visible));
            }
        }
    }

    /// Checks all committed records and the group's offsets, and then expects each transaction to stay as it was found.
    pub(crate) fn check(&mut self, records: &[RecordId], offsets: &BTreeMap<i32, i64>) -> Result<(), String> {
        let mut records = records.to_vec();
        records.sort_unstable();
        if let Some(pair) = records.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("{} is visible twice", pair[0]));
        }
        let (mut ends, mut known) = (BTreeMap::new(), 0);
        for (first, (last, expected)) in &mut self.0 {
            let end = RecordId { number: *last + 1, ..*first };
            let seen = records.partition_point(|id| *id < end) - records.partition_point(|id| id < first);
            let (all, is_visible) = (end.number - first.number, seen > 0);
            if is_visible && seen as u64 != all {
                return Err(format!("{first}..={last} is torn: {seen} of {all} records are visible"));
            }
            if expected.replace(is_visible) == Some(!is_visible) {
                let (is, must) = if is_visible { ("visible", "absent") } else { ("absent", "visible") };
                return Err(format!("{first}..={last} is {is}, and must be {must}"));
            }
            ends.extend(is_visible.then_some((first.producer, end.number.cast_signed())));
            known += seen;
        }
        if known != records.len() {
            return Err(format!("{} visible records belong to no transaction", records.len() - known));
        }
        for (&producer, &offset) in offsets {
            let end = ends.get(&u64::from(producer.unsigned_abs())).copied().unwrap_or(-1);
            if offset != end {
                return Err(format!(
                    "producer {producer} has the offset {offset}, and its last visible transaction has {end}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks one transaction of two records, which ended after entry 5, in a restore from `point`.
    fn is_accepted(fate: Fate, point: u64, visible: &[u64], offset: i64) -> bool {
        let mut history = History::default();
        history.note(&Observation::Ended { producer: 0, first: 0, last: 1, fate }, || LogIndex(5));
        let records: Vec<_> = visible.iter().map(|&number| RecordId { producer: 0, number }).collect();
        history.transactions_at(LogIndex(point)).check(&records, &[(0, offset)].into()).is_ok()
    }

    #[test]
    fn only_a_commit_after_the_beginning_of_the_point_may_be_lost() {
        assert!(is_accepted(Fate::Committed, 5, &[], -1));
        assert!(is_accepted(Fate::Committed, 5, &[0, 1], 2));
        assert!(!is_accepted(Fate::Committed, 6, &[], -1));
    }

    #[test]
    fn a_torn_or_aborted_or_repeated_transaction_is_reported() {
        assert!(!is_accepted(Fate::Unknown, 5, &[1], 2));
        assert!(!is_accepted(Fate::Unknown, 5, &[0, 0], 2));
        assert!(!is_accepted(Fate::Aborted, 5, &[0, 1], 2));
    }

    #[test]
    fn records_without_their_offset_and_an_offset_without_its_records_are_reported() {
        assert!(!is_accepted(Fate::Unknown, 5, &[0, 1], -1));
        assert!(!is_accepted(Fate::Unknown, 5, &[], 2));
    }
}
