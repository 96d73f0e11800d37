//! Finds the commits that were decided, but not completed, in a copy of the transaction log. Pure.

use std::collections::BTreeMap;

use aquifer_record::Records;
use bytes::Bytes;

use crate::schema;
use crate::transaction::{Phase, Transaction};

/// The transactions whose commit markers may be in only some of their partitions.
#[derive(Debug, Default)]
pub struct DecidedCommits {
    /// By transactional id.
    transactions: BTreeMap<String, Transaction>,
}

impl DecidedCommits {
    /// Continues with the next batch of a partition of the log. The partitions may come in any order.
    ///
    /// # Errors
    /// A record cannot be decoded.
    pub fn replay(&mut self, batch: &Bytes) -> Result<(), String> {
        for record in Records::new(batch).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let id = record.key.as_deref().map(schema::decode_key).transpose();
            let Some(id) = id.map_err(|error| error.to_string())?.flatten() else { continue };
            let state = record.value.as_deref().map(schema::decode).transpose();
            match state.map_err(|error| error.to_string())? {
                Some(state) if state.phase == Phase::PrepareCommit => self.transactions.insert(id, state),
                _ => self.transactions.remove(&id),
            };
        }
        Ok(())
    }

    /// Whether the open transaction of a producer in a partition is committed.
    pub fn contains(&self, producer_id: i64, topic: &str, partition: i32) -> bool {
        self.transactions.values().any(|decided| {
            decided.producer.id == producer_id
                && decided.partitions.get(topic).is_some_and(|indexes| indexes.contains(&partition))
        })
    }
}
