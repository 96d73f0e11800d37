//! The stored records of a group with epochs.
//!
//! The shard keeps the newest value of each key. A group is built from these values only after the whole log is read, so the result
//! does not depend on where the log starts. Checkpoints and deletions need no knowledge of the group's kind either.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_coordinator::{LogRecord, SchemaError};
use aquifer_messages::{
    RecordError, RecordKey, RecordValue,
    records::{ConsumerGroupMemberMetadataKey, ShareGroupMemberMetadataKey, StreamsGroupMemberMetadataKey},
};
use bytes::Bytes;

/// Encodes a record, or a tombstone if `value` is `None`.
pub(crate) fn record(key: &impl RecordKey, value: Option<impl RecordValue>) -> LogRecord {
    LogRecord::new(key.encode(), value.map(|value| value.encode()))
}

/// A type of record that belongs to a kind of group. Its key begins with the group id.
pub(crate) struct RecordType {
    pub(crate) id: i16,
    /// Whether each member has a record of this type.
    pub(crate) is_of_member: bool,
    /// Checks that a record can be decoded.
    pub(crate) check: fn(&LogRecord) -> Result<(), SchemaError>,
}

impl RecordType {
    pub(crate) const fn of<K: RecordKey, V: RecordValue>() -> Self {
        Self { id: K::TYPE, is_of_member: false, check: check::<K, V> }
    }

    pub(crate) const fn of_member<K: RecordKey, V: RecordValue>() -> Self {
        Self { is_of_member: true, ..Self::of::<K, V>() }
    }
}

fn check<K: RecordKey, V: RecordValue>(record: &LogRecord) -> Result<(), SchemaError> {
    let decoded = K::decode(&record.key).and_then(|_| record.value.as_deref().map(V::decode).transpose());
    decoded.map(drop).map_err(|error| match error {
        RecordError::UnknownVersion { name, version } => SchemaError::UnknownVersion { what: name, version },
        RecordError::Malformed { name, .. } => SchemaError::Invalid { what: name, at: 0 },
    })
}

/// The types of the records that create a member.
const MEMBER_TYPES: [i16; 3] = [
    ConsumerGroupMemberMetadataKey::TYPE,
    ShareGroupMemberMetadataKey::TYPE,
    StreamsGroupMemberMetadataKey::TYPE,
];

/// The order of repairs. Their write can also end after any record, and no prefix may give a unit a second owner.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RepairOrder {
    /// Units are released before they return to their previous owner.
    Deletion,
    /// A member precedes its assignments, which a load would otherwise ignore and leave in the log.
    Member,
    Other,
    /// The record of a classic group overrides all others while it exists.
    Classic,
}

impl RepairOrder {
    fn of(record: &LogRecord) -> Self {
        if crate::schema::is_classic_key(&record.key) {
            Self::Classic
        } else if record.value.is_none() {
            Self::Deletion
        } else if MEMBER_TYPES.iter().any(|id| record.key.starts_with(&id.to_be_bytes())) {
            Self::Member
        } else {
            Self::Other
        }
    }
}

/// The newest value of each key of one group, apart from offsets and the record of a classic group.
#[derive(Debug, Default)]
pub(crate) struct StoredRecords {
    values: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    /// Keys whose value in the log is unknown, because a write failed after the log may have accepted a part of it.
    in_doubt: BTreeSet<Bytes>,
}

impl StoredRecords {
    /// The decoded records of one type.
    pub(crate) fn read<K: RecordKey, V: RecordValue>(&self) -> impl Iterator<Item = (K, V)> {
        self.of_type(K::TYPE).map(|(key, value)| {
            let decoded = K::decode(key).ok().zip(V::decode(value).ok());
            decoded.expect("stored records were checked during the load or encoded by this process")
        })
    }

    pub(crate) fn has_type(&self, id: i16) -> bool {
        self.of_type(id).next().is_some()
    }

    fn of_type(&self, id: i16) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let prefix = id.to_be_bytes();
        self.values
            .range(Bytes::copy_from_slice(&prefix)..)
            .take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Notes a record that is in the log.
    pub(crate) fn apply(&mut self, record: LogRecord) {
        self.in_doubt.remove(&record.key);
        if let Some(value) = self.values.remove(&record.key) {
            self.bytes -= LogRecord::new(record.key.clone(), Some(value)).size();
        }
        let size = record.size();
        if let Some(value) = record.value {
            self.bytes += size;
            self.values.insert(record.key, value);
        }
    }

    /// Notes a key that may or may not have been written.
    pub(crate) fn doubt(&mut self, key: Bytes) {
        self.in_doubt.insert(key);
    }

    /// Treats all records as leftovers of an incomplete conversion, which [`repairs`](Self::repairs) then deletes.
    pub(crate) fn discard(&mut self) {
        self.in_doubt.extend(std::mem::take(&mut self.values).into_keys());
        self.bytes = 0;
    }

    /// Whether the member that a key names exists. The keys of one member differ only in their type.
    pub(crate) fn has_member_of(&self, key: &[u8]) -> bool {
        let with_type = |id: &i16| [&id.to_be_bytes()[..], &key[size_of::<i16>()..]].concat();
        MEMBER_TYPES.iter().any(|id| self.values.contains_key(with_type(id).as_slice()))
    }

    /// Like [`discard`](Self::discard), for the selected keys of one type.
    pub(crate) fn discard_where(&mut self, id: i16, is_selected: impl Fn(&Self, &[u8]) -> bool) {
        let keys: Vec<_> =
            self.of_type(id).map(|(key, _)| key).filter(|key| is_selected(self, key)).cloned().collect();
        for key in keys {
            self.apply(LogRecord::new(key.clone(), None));
            self.doubt(key);
        }
    }

    /// The records that make the log agree with the stored values again.
    pub(crate) fn repairs(&self) -> Vec<LogRecord> {
        let repair = |key: &Bytes| LogRecord::new(key.clone(), self.values.get(key).cloned());
        let mut repairs: Vec<_> = self.in_doubt.iter().rev().map(repair).collect();
        repairs.sort_by_key(RepairOrder::of);
        repairs
    }

    /// The keys that have a value.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.values.keys()
    }

    /// The records of a checkpoint. The repairs come first, or the values would be mixed with those of a failed write.
    pub(crate) fn records(&self) -> impl Iterator<Item = LogRecord> {
        let values = self.values.iter();
        let values = values.map(|(key, value)| LogRecord::new(key.clone(), Some(value.clone())));
        self.repairs().into_iter().chain(values)
    }

    /// The total size of the keys and values, as records.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}
