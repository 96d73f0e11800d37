//! Builds a batch of dead letters in Kafka's format.

use std::iter::{Flatten, Peekable};
use std::time::Duration;

use aquifer_partition::{Partition, ReadError, ReadRequest};
use aquifer_record::{BatchBuilder, Compression, HEADER_BYTES, NewRecord, Record, Records};
use bytes::Bytes;
use tokio::time::timeout;

use super::WriteError;
use super::topic::Target;
use crate::SharePartition;
use crate::window::Cause;

/// An upper bound on the bytes of a dead letter's lengths, timestamp and offset.
const FRAMING_BYTES: usize = 64;
/// How long a read waits for an unavailable store. Other share partitions may be waiting for the memory of the batch.
const OUTAGE_READ_LIMIT: Duration = Duration::from_secs(1);

/// One record that a group has given up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Letter {
    pub(super) offset: i64,
    pub(super) delivery_count: i16,
    pub(super) cause: Cause,
}

/// Builds a batch from the first letters, and returns how many it covers, at least one. A letter has only headers if its record is not
/// to be copied, is gone, or is too large. A letter that lacks a required key is covered, but is not in the batch.
pub(super) async fn build(
    share: &SharePartition,
    letters: &[Letter],
    copy_records: bool,
    target: &Target,
    timestamp_ms: i64,
) -> Result<(BatchBuilder, usize), WriteError> {
    let max_bytes = target.max_batch_bytes;
    let id = share.partition.id();
    let partition = id.index.to_string();
    let mut originals = Originals { partition: &share.partition, batch: None };
    let mut builder = BatchBuilder::new(Compression::None);
    for (covered, letter) in letters.iter().enumerate() {
        let (offset, delivery_count) = (letter.offset.to_string(), letter.delivery_count.to_string());
        // Applications match on these texts, so they are part of the format.
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", &*id.topic),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", &*share.group_id),
            ("__dlq.errors.delivery.count", delivery_count.as_str()),
            ("__dlq.errors.message", message),
        ];
        let bare_bytes =
            FRAMING_BYTES + headers.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        let original = if copy_records { originals.get(letter.offset).await? } else { None };
        let original = original.filter(|record| HEADER_BYTES + bare_bytes + size(record) <= max_bytes);
        let key = original.as_ref().and_then(|record| record.key.as_deref());
        if target.needs_keys && key.is_none() {
            continue;
        }
        if !builder.is_empty()
            && builder.plain_size() + bare_bytes + original.as_ref().map_or(0, size) > max_bytes
        {
            return Ok((builder, covered));
        }
        builder.push(NewRecord {
            timestamp_ms,
            key,
            value: original.as_ref().and_then(|record| record.value.as_deref()),
            headers: &headers.map(|(key, value)| (key, Some(value.as_bytes()))),
        });
    }
    Ok((builder, letters.len()))
}

fn size(record: &Record) -> usize {
    [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum()
}

/// Reads the records of ascending offsets, one batch at a time.
struct Originals<'a> {
    partition: &'a Partition,
    /// The end offset of the current batch, and its remaining records.
    batch: Option<(i64, Peekable<Flatten<Records>>)>,
}

impl Originals<'_> {
    /// `None` if the record was deleted, compacted or damaged.
    async fn get(&mut self, offset: i64) -> Result<Option<Record>, WriteError> {
        if self.batch.as_ref().is_none_or(|(end, _)| offset >= *end) {
            // A decompressed batch is not in the memory budget, so it must not be kept during a wait.
            self.batch = None;
            let request = ReadRequest::new(offset, 1);
            let limit =
                if self.partition.waits_for_store(&request) { OUTAGE_READ_LIMIT } else { Duration::MAX };
            let unavailable = |_| WriteError::Transient("the object store is unavailable".to_owned());
            let read = match timeout(limit, self.partition.read(&request)).await.map_err(unavailable)? {
                Ok(read) => read,
                Err(ReadError::OutOfRange { .. } | ReadError::Damaged(_)) => return Ok(None),
                Err(error) => return Err(WriteError::Transient(error.to_string())),
            };
            let records = read.records.first().and_then(|batch| Records::new(batch).ok());
            self.batch = records.map(|records| (records.header().end_offset(), records.flatten().peekable()));
        }
        let Some((_, records)) = &mut self.batch else { return Ok(None) };
        while records.next_if(|record| record.offset < offset).is_some() {}
        Ok(records.next_if(|record| record.offset == offset))
    }
}
