//! Validates every record of a batch.

use std::ops::RangeInclusive;

use crate::error::{BatchError, RecordError};
use crate::header::{BatchHeader, NO_TIMESTAMP};
use crate::record::record_timestamp;
use crate::rules::Rules;
use crate::section::{Section, next_record};

/// The maximum number of record errors that a rejection lists. Further errors are only counted, whereas Kafka
/// lists all.
pub const MAX_RECORD_ERRORS: usize = 100;

/// Values that are collected from the records of a valid batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordSummary {
    pub(crate) max_timestamp: i64,
    /// The first record whose offset is not its index.
    pub(crate) misnumbered: Option<i32>,
}

/// Checks the records of a batch against its header and the topic's rules.
pub(crate) fn inspect(
    header: &BatchHeader,
    section: &mut impl Section,
    rules: &Rules,
    now_ms: i64,
) -> Result<RecordSummary, BatchError> {
    let allowed = rules.timestamps(now_ms);
    let mut index = 0;
    let mut findings = RecordSummary { max_timestamp: NO_TIMESTAMP, misnumbered: None };
    let mut refused = RejectedRecords::default();
    while let Some(record) = next_record(section).map_err(|fault| fault.in_record(index))? {
        if index == header.records_count {
            return Err(count_error(header, index + 1));
        }
        if record.offset_delta != index {
            findings.misnumbered.get_or_insert(index);
        }
        let timestamp = record_timestamp(header, record.timestamp_delta);
        findings.max_timestamp = findings.max_timestamp.max(timestamp);
        if rules.compacted && !record.has_key && !header.is_control() {
            refused.key(index);
        } else if !allowed.contains(&timestamp) && timestamp != NO_TIMESTAMP {
            refused.time(index, timestamp, &allowed);
        }
        index += 1;
    }
    if index != header.records_count {
        return Err(count_error(header, index));
    }
    refused.into_result()?;
    Ok(findings)
}

fn count_error(header: &BatchHeader, found: i32) -> BatchError {
    let (count, last_offset_delta) = (header.records_count, header.last_offset_delta);
    BatchError::Count { count, last_offset_delta, found: Some(found) }
}

/// The rejected records of one batch.
#[derive(Default)]
struct RejectedRecords {
    records: Vec<RecordError>,
    any_time: bool,
}

impl RejectedRecords {
    fn key(&mut self, index: i32) {
        self.push(index, || "Compacted topic cannot accept message without key".to_owned());
    }

    fn time(&mut self, index: i32, timestamp_ms: i64, allowed: &RangeInclusive<i64>) {
        self.any_time = true;
        self.push(index, || {
            let (from, to) = (allowed.start(), allowed.end());
            format!("Timestamp {timestamp_ms} of the message is out of range. The timestamp should be within [{from}, {to}]")
        });
    }

    fn push(&mut self, index: i32, message: impl FnOnce() -> String) {
        if self.records.len() < MAX_RECORD_ERRORS {
            self.records.push(RecordError { index, message: message() });
        }
    }

    fn into_result(self) -> Result<(), BatchError> {
        if self.records.is_empty() {
            Ok(())
        } else if self.any_time {
            Err(BatchError::InvalidTimestamps { records: self.records })
        } else {
            Err(BatchError::InvalidRecords { records: self.records })
        }
    }
}
