//! The state of one share partition, and its records in Kafka's format.

use aquifer_coordinator::{LogRecord, SchemaError};
use aquifer_messages::records::{
    ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot, share_update,
};
use aquifer_messages::{RecordError, RecordKey, RecordValue, record_type};
use aquifer_types::TopicId;
use bytes::Bytes;

use crate::batches::Batches;
use crate::{DeliveryState, ShareKey, ShareState, StateBatch, StateSummary};

/// The leader epoch of a state that no leader has read since it was initialized.
pub(crate) const NOT_READ: i32 = -1;

/// The content of a snapshot record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) snapshot_epoch: i32,
    pub(crate) state_epoch: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) start_offset: i64,
    pub(crate) delivery_complete_count: i32,
    pub(crate) created_ms: i64,
    pub(crate) batches: Batches,
}

/// The content of an update record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) snapshot_epoch: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) start_offset: i64,
    pub(crate) delivery_complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
}

/// The content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    Snapshot(State),
    Update(Update),
    Tombstone,
}

impl State {
    pub(crate) fn new(snapshot_epoch: i32, state_epoch: i32, start_offset: i64, created_ms: i64) -> Self {
        Self {
            snapshot_epoch,
            state_epoch,
            leader_epoch: NOT_READ,
            start_offset,
            delivery_complete_count: if start_offset < 0 { -1 } else { 0 },
            created_ms,
            batches: Batches::default(),
        }
    }

    /// Every field takes the maximum, so updates commute.
    pub(crate) fn apply(&mut self, update: &Update) {
        self.leader_epoch = self.leader_epoch.max(update.leader_epoch);
        (self.start_offset, self.delivery_complete_count) =
            self.progress().max((update.start_offset, update.delivery_complete_count));
        self.batches.merge(self.start_offset, &update.batches);
    }

    pub(crate) fn progress(&self) -> (i64, i32) {
        (self.start_offset, self.delivery_complete_count)
    }

    pub(crate) fn view(&self) -> ShareState {
        ShareState {
            state_epoch: self.state_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            batches: self.batches.as_slice().to_vec(),
        }
    }

    pub(crate) fn summary(&self) -> StateSummary {
        StateSummary {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
        }
    }

    /// The approximate size of the snapshot record.
    pub(crate) fn record_bytes(&self, key: &ShareKey) -> usize {
        96 + key.group_id.len() + 20 * self.batches.as_slice().len()
    }

    pub(crate) fn record(&self, key: &ShareKey) -> LogRecord {
        let batches = self.batches.as_slice().iter().map(|batch| share_snapshot::StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        });
        let value = ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            create_timestamp: self.created_ms,
            write_timestamp: self.created_ms,
            state_batches: batches.collect(),
        };
        LogRecord::new(snapshot_key(key), Some(value.encode()))
    }

    fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        let value = ShareSnapshotValue::decode(bytes).map_err(schema_error)?;
        let stored = value.state_batches.iter().map(|batch| {
            decode_batch(batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
        });
        let mut batches = Batches::default();
        batches.merge(value.start_offset, &stored.collect::<Result<Vec<_>, _>>()?);
        Ok(Self {
            snapshot_epoch: value.snapshot_epoch,
            state_epoch: value.state_epoch,
            leader_epoch: value.leader_epoch,
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            created_ms: value.create_timestamp,
            batches,
        })
    }
}

impl Update {
    fn record(&self, key: &ShareKey) -> LogRecord {
        let batches = self.batches.iter().map(|batch| share_update::StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        });
        let value = ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            state_batches: batches.collect(),
        };
        let key = ShareUpdateKey {
            group_id: key.group_id.to_string(),
            topic_id: key.topic_id.0,
            partition: key.partition,
        };
        LogRecord::new(key.encode(), Some(value.encode()))
    }

    fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        let value = ShareUpdateValue::decode(bytes).map_err(schema_error)?;
        let batches = value.state_batches.iter().map(|batch| {
            decode_batch(batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
        });
        Ok(Self {
            snapshot_epoch: value.snapshot_epoch,
            leader_epoch: value.leader_epoch,
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            batches: batches.collect::<Result<_, _>>()?,
        })
    }
}

impl Change {
    pub(crate) fn record(&self, key: &ShareKey) -> LogRecord {
        match self {
            Self::Snapshot(state) => state.record(key),
            Self::Update(update) => update.record(key),
            Self::Tombstone => LogRecord::new(snapshot_key(key), None),
        }
    }

    /// Returns `None` for a record that this release does not know.
    pub(crate) fn decode(record: &LogRecord) -> Result<Option<(ShareKey, Self)>, SchemaError> {
        Ok(match (record_type(&record.key).map_err(schema_error)?, &record.value) {
            (ShareSnapshotKey::TYPE, value) => {
                let key = ShareSnapshotKey::decode(&record.key).map_err(schema_error)?;
                let state = value.as_deref().map(State::decode).transpose()?;
                let key = ShareKey::new(key.group_id, TopicId(key.topic_id), key.partition);
                Some((key, state.map_or(Self::Tombstone, Self::Snapshot)))
            }
            (ShareUpdateKey::TYPE, Some(value)) => {
                let key = ShareUpdateKey::decode(&record.key).map_err(schema_error)?;
                let key = ShareKey::new(key.group_id, TopicId(key.topic_id), key.partition);
                Some((key, Self::Update(Update::decode(value)?)))
            }
            _ => None,
        })
    }
}

fn snapshot_key(key: &ShareKey) -> Bytes {
    ShareSnapshotKey {
        group_id: key.group_id.to_string(),
        topic_id: key.topic_id.0,
        partition: key.partition,
    }
    .encode()
}

fn decode_batch(
    first_offset: i64,
    last_offset: i64,
    state: i8,
    count: i16,
) -> Result<StateBatch, SchemaError> {
    let batch = |state| StateBatch { first_offset, last_offset, state, delivery_count: count };
    let batch = DeliveryState::from_code(state).map(batch).filter(StateBatch::is_valid);
    batch.ok_or(SchemaError::Invalid { what: "state batch", at: 0 })
}

fn schema_error(error: RecordError) -> SchemaError {
    match error {
        RecordError::Malformed { name, .. } => SchemaError::Invalid { what: name, at: 0 },
        RecordError::UnknownVersion { name, version } => SchemaError::UnknownVersion { what: name, version },
    }
}
