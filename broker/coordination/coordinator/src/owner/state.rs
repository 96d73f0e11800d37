//! All that the log says.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use crate::{LogRecord, Now, Replayed, SchemaError, Shard};

/// The shard, and beside it the records of kinds that it does not know: a newer release may have written them, and wants
/// them back after this one has written a checkpoint.
pub(super) struct State<S> {
    pub(super) shard: S,
    unknown: BTreeMap<Bytes, Bytes>,
}

/// Where a checkpoint goes on: after this key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Position {
    Unknown(Option<Bytes>),
    Known(Option<String>),
}

impl Position {
    pub(super) const START: Self = Self::Unknown(None);
}

impl<S: Shard> State<S> {
    pub(super) fn new(shard: S) -> Self {
        Self { shard, unknown: BTreeMap::new() }
    }

    pub(super) fn replay(&mut self, record: &LogRecord, now: Now) -> Result<(), SchemaError> {
        if self.shard.replay(record, now)? == Replayed::Known {
            return Ok(());
        }
        // Copies: a slice would keep all that was read with it in memory.
        match &record.value {
            Some(value) => {
                self.unknown.insert(Bytes::copy_from_slice(&record.key), Bytes::copy_from_slice(value));
            }
            None => {
                self.unknown.remove(&record.key);
            }
        }
        Ok(())
    }

    /// One of a producer's open transaction. No release writes such records of kinds that this one does not know.
    pub(super) fn replay_open(
        &mut self,
        producer_id: i64,
        record: &LogRecord,
        now: Now,
    ) -> Result<(), SchemaError> {
        self.shard.replay_open(producer_id, record, now).map(drop)
    }

    pub(super) fn replay_end(&mut self, producer_id: i64, commit: bool, now: Now) {
        self.shard.replay_end(producer_id, commit, now);
    }

    /// Records of kinds that are not known here.
    pub(super) fn unknown(&self) -> usize {
        self.unknown.len()
    }

    /// About how many bytes a checkpoint takes.
    pub(super) fn live_bytes(&self) -> usize {
        let unknown = self.unknown.iter().map(|(key, value)| unknown_record(key, value).size());
        self.shard.live_bytes() + unknown.sum::<usize>()
    }

    /// The records from `position` on, until `max_bytes` are reached, and where to go on; `None` at the end.
    pub(super) fn slice(&self, position: &Position, max_bytes: usize) -> (Vec<LogRecord>, Option<Position>) {
        match position {
            Position::Known(after) => {
                let slice = self.shard.slice(after.as_deref(), max_bytes);
                (slice.records, slice.last.map(|last| Position::Known(Some(last))))
            }
            Position::Unknown(after) => {
                let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                let mut bytes = 0;
                let records = self.unknown.range::<Bytes, _>((from, Bound::Unbounded));
                let records = records.map(|(key, value)| unknown_record(key, value)).take_while(|record| {
                    let takes = bytes < max_bytes;
                    bytes += record.size();
                    takes
                });
                let records: Vec<_> = records.collect();
                let next = match records.last() {
                    Some(last) => Position::Unknown(Some(last.key.clone())),
                    None => Position::Known(None),
                };
                (records, Some(next))
            }
        }
    }
}

fn unknown_record(key: &Bytes, value: &Bytes) -> LogRecord {
    LogRecord { key: key.clone(), value: Some(value.clone()) }
}
