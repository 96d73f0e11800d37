//! Finds the record that a consumer would receive next, without counting it as traffic.

use aquifer_record::{BatchError, BatchHeader, time_lookup};
use bytes::Bytes;

use crate::error::ReadError;
use crate::partition::Partition;
use crate::read::ReadRequest;

/// The batches that one search reads. It continues only after batches without data records, such as transaction markers.
const MAX_BATCHES: usize = 16;

/// The result of [`Partition::next_record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// The first data record at or after the offset.
    Found {
        /// Its offset.
        offset: i64,
        /// Its timestamp, which is negative if it has none.
        timestamp_ms: i64,
        /// Whether it is older than the log cache.
        from_store: bool,
    },
    /// No data record follows below the high watermark.
    AtEnd,
    /// The search reached its limit.
    Unknown,
}

impl Partition {
    /// Finds the first data record at or after `offset`, or after the start of the log if that is later.
    ///
    /// # Errors
    /// This node does not lead the partition, or the record cannot be read.
    pub async fn next_record(&self, offset: i64) -> Result<NextRecord, ReadError> {
        let mut offset = offset.max(self.log_start_offset());
        for _ in 0..MAX_BATCHES {
            if offset >= self.high_watermark() {
                return Ok(NextRecord::AtEnd);
            }
            let read = self.read(&ReadRequest::new(offset, 1)).await?;
            let Some(batch) = read.records.first() else { return Ok(NextRecord::Unknown) };
            let damaged =
                |error| ReadError::Damaged(format!("could not read the batch at offset {offset}: {error}"));
            if let Some((offset, timestamp_ms)) = first_data_record(batch, offset).map_err(damaged)? {
                return Ok(NextRecord::Found { offset, timestamp_ms, from_store: read.from_store });
            }
            offset = BatchHeader::parse(batch).map_err(damaged)?.last_offset() + 1;
        }
        Ok(NextRecord::Unknown)
    }
}

fn first_data_record(batch: &Bytes, offset: i64) -> Result<Option<(i64, i64)>, BatchError> {
    if BatchHeader::parse(batch)?.is_control() { Ok(None) } else { time_lookup(batch, i64::MIN, offset) }
}
