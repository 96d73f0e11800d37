use std::collections::BTreeMap;

use super::{Checker, Observation};
use crate::clients::RecordId;

/// A record from an idempotent producer appears at only one offset, however often it was sent.
#[derive(Debug, Default)]
pub(crate) struct EachRecordIsStoredOnce {
    seen: BTreeMap<(i32, RecordId), i64>,
}

impl Checker for EachRecordIsStoredOnce {
    fn name(&self) -> &'static str {
        "each record is there once"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Read { partition, records, .. } = *observation else { return Ok(()) };
        for &(offset, record) in records {
            match self.seen.insert((partition, record), offset) {
                Some(other) if other != offset => {
                    return Err(format!("partition {partition}: {record} is at {other} and at {offset}"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
