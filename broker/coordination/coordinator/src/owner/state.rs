//! The complete state that a coordinator's log represents.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use crate::{LogRecord, Now, Replayed, SchemaError, Shard};

/// The shard, and the records whose types it does not know. A newer release may have written those records,
/// so checkpoints must preserve them.
pub(super) struct State<S> {
    pub(super) shard: S,
    unknown: BTreeMap<Bytes, Bytes>,
}

/// The key after which a checkpoint continues.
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
        // Copy the bytes, because a slice would keep the whole read buffer in memory.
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

    /// Replays a record of an open transaction. No release writes transactional records of types that this
    /// release does not know.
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

    /// Returns the records from `position` until `max_bytes` is reached, and the next position, which is
    /// `None` at the end.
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
    LogRecord::new(key.clone(), Some(value.clone()))
}
