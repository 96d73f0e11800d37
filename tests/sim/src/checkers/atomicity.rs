use std::collections::BTreeMap;

use super::{Checker, Observation};
use crate::clients::RecordId;

/// How a transaction ended, as far as its producer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Committed,
    Aborted,
    /// The producer received no response with the outcome.
    Unknown,
}

/// Transactions are atomic across partitions: readers of committed records see a committed transaction
/// exactly once, and never see an aborted one.
#[derive(Debug, Default)]
pub(crate) struct TransactionsAreAtomic {
    /// The records that were read, and their positions.
    read: BTreeMap<RecordId, (i32, i64)>,
    /// First and last record of each transaction that has ended.
    ended: BTreeMap<RecordId, (u64, Fate)>,
}

impl TransactionsAreAtomic {
    fn fate(&self, record: RecordId) -> Option<Fate> {
        let (first, (last, fate)) = self.ended.range(..=record).next_back()?;
        (first.producer == record.producer && record.number <= *last).then_some(*fate)
    }

    fn accept(&mut self, partition: i32, offset: i64, record: RecordId) -> Result<(), String> {
        if self.fate(record) == Some(Fate::Aborted) {
            return Err(format!("partition {partition}: {record} at {offset} was aborted"));
        }
        match self.read.insert(record, (partition, offset)) {
            Some(before) if before != (partition, offset) => {
                Err(format!("partition {partition}: {record} is at {offset}, and at {before:?}"))
            }
            _ => Ok(()),
        }
    }

    /// How many records of a transaction were read.
    fn seen(&self, first: RecordId, last: u64) -> usize {
        self.read.range(first..=RecordId { number: last, ..first }).count()
    }
}

impl Checker for TransactionsAreAtomic {
    fn name(&self) -> &'static str {
        "transactions are atomic"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Accepted { partition, records } => {
                records.iter().try_for_each(|(offset, record)| self.accept(partition, *offset, *record))
            }
            Observation::Ended { producer, first, last, fate } => {
                let first = RecordId { producer, number: first };
                self.ended.insert(first, (last, fate));
                match fate == Fate::Aborted && self.seen(first, last) > 0 {
                    true => Err(format!("{first}..={last} was aborted, and read before")),
                    false => Ok(()),
                }
            }
            Observation::Audited => self.ended.iter().try_for_each(|(first, (last, fate))| {
                let (seen, all) = (self.seen(*first, *last) as u64, last - first.number + 1);
                let fits = seen == all && *fate != Fate::Aborted || seen == 0 && *fate != Fate::Committed;
                let text =
                    || format!("of {first}..={last}, which is {fate:?}, {seen} of {all} records are read");
                fits.then_some(()).ok_or_else(text)
            }),
            _ => Ok(()),
        }
    }
}
