//! Fetches whose records the caller unpacks itself, one at a time and in bounded memory.
//!
//! The console uses them inside a broker, where decompression must stay off the runtime's threads, and where a record with millions of
//! empty headers must not be materialised as [`aquifer_record::Records`] would do it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use aquifer_record::{
    Aborted, BatchError, BatchHeader, Batches, Compression, HEADER_BYTES, Header, TimestampType, decompress,
    varint,
};
use aquifer_runtime::boxed;
use bytes::{Buf as _, Bytes};
use futures::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;

use super::{ANSWER_BYTES, ConsumedRecord, WAIT_MS, request};
use crate::client::Client;
use crate::error::{ClientError, accepted};
use crate::metadata::{Topic, TopicPartition};

const MAX_BATCH_BYTES: usize = 32 << 20;
/// One leader that does not respond must not delay the records of the others for longer.
const FETCH_LIMIT: Duration = Duration::from_secs(8);

/// The response for one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition's number.
    pub partition: i32,
    /// Why there are no records.
    pub error: Option<ClientError>,
    batches: Bytes,
    aborted: Aborted,
}

impl ConsumedRecord {
    /// [`Fetched::visit`] omits the headers of a record after this number.
    pub const MAX_HEADERS: usize = 1000;
}

impl Client {
    /// Fetches once from each leader of these partitions, without retries. The leaders share one size limit.
    #[boxed]
    pub async fn fetch_once(
        &self,
        topic: &Topic,
        offsets: &BTreeMap<i32, i64>,
        committed_only: bool,
    ) -> Vec<Fetched> {
        let place = |index: i32| TopicPartition::new(&topic.name, index);
        let positions = &offsets.iter().map(|(index, offset)| (place(*index), *offset)).collect();
        let mut by_leader = BTreeMap::<Option<i32>, Vec<TopicPartition>>::new();
        for index in offsets.keys() {
            by_leader
                .entry(topic.partition(*index).and_then(|it| it.leader))
                .or_default()
                .push(place(*index));
        }
        let share = ANSWER_BYTES / i32::try_from(by_leader.len().max(1)).unwrap_or(i32::MAX);
        let requests = by_leader.iter().map(|(leader, places)| async move {
            let failed = |error: &dyn Fn(&TopicPartition) -> ClientError| {
                places.iter().map(|place| Fetched::failed(place, error(place))).collect::<Vec<_>>()
            };
            let refused = |place: &TopicPartition, code| ClientError::Refused {
                what: place.to_string(),
                code,
                message: None,
            };
            let Some(leader) = leader else {
                return failed(&|place| refused(place, ResponseError::LeaderNotAvailable));
            };
            let request = request(places, positions, WAIT_MS)
                .with_max_bytes(share)
                .with_isolation_level(committed_only.into());
            let address = || format!("node {leader}");
            match tokio::time::timeout(FETCH_LIMIT, self.at(*leader, &request)).await {
                Err(_) => failed(&|_| ClientError::Timeout { address: address(), limit: FETCH_LIMIT }),
                Ok(Err(error)) => failed(&|_| ClientError::Connection {
                    address: address(),
                    reason: error.to_string(),
                    is_tls_failure: false,
                }),
                Ok(Ok(answer)) => match ResponseError::try_from_code(answer.error_code) {
                    Some(code) => failed(&|place| refused(place, code)),
                    None => {
                        let all = answer.responses.into_iter().flat_map(|topic| topic.partitions);
                        all.map(|data| Fetched::new(&place(data.partition_index), data)).collect()
                    }
                },
            }
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}

impl Fetched {
    fn new(place: &TopicPartition, data: PartitionData) -> Self {
        Self {
            partition: place.partition,
            error: accepted(place, data.error_code, None).err(),
            aborted: super::listed_as_aborted(&data),
            batches: data.records.unwrap_or_default(),
        }
    }

    fn failed(place: &TopicPartition, error: ClientError) -> Self {
        Self {
            partition: place.partition,
            error: Some(error),
            batches: Bytes::new(),
            aborted: Aborted::default(),
        }
    }

    /// Whether the fetch may succeed later, or with newer metadata.
    pub fn is_retriable(&self) -> bool {
        self.error.as_ref().is_some_and(ClientError::is_retriable)
    }

    /// Whether the requested offset is no longer, or not yet, in the partition.
    pub fn is_out_of_range(&self) -> bool {
        self.error.as_ref().and_then(ClientError::code) == Some(ResponseError::OffsetOutOfRange)
    }

    /// Passes the records from `next` to before `end` to `visitor` until it breaks, and advances `next` past them. Transaction markers,
    /// aborted records and gaps left by compaction advance `next` too.
    ///
    /// # Errors
    /// A batch is malformed or too large. `next` is then past that batch, or at `end` if the batch's extent is unknown.
    pub fn visit(
        mut self,
        next: &mut i64,
        end: i64,
        mut visitor: impl FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<(), String> {
        for batch in Batches::new(self.batches.clone()) {
            let (header, batch) = match batch {
                Ok(batch) => batch,
                Err(BatchError::Truncated { .. }) => break,
                Err(error) => {
                    *next = end;
                    return Err(error.to_string());
                }
            };
            let flow = self.visit_batch(&header, &batch, (&mut *next, end), &mut visitor);
            if flow == Ok(ControlFlow::Break(())) {
                break;
            }
            *next = header.last_offset().saturating_add(1).min(end).max(*next);
            if flow.map(|_| *next >= end)? {
                break;
            }
        }
        Ok(())
    }

    fn visit_batch(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        (next, end): (&mut i64, i64),
        visitor: &mut impl FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, String> {
        let aborted = self.aborted.covers(header, batch).map_err(|error| error.to_string())?;
        if aborted || header.is_control() || header.records_count <= 0 || header.base_offset >= end {
            return Ok(ControlFlow::Continue(()));
        }
        let mut section =
            match header.compression().map_err(|code| format!("unknown compression type {code}"))? {
                Compression::None => batch.slice(HEADER_BYTES..),
                compression => decompress(compression, &batch[HEADER_BYTES..], MAX_BATCH_BYTES)
                    .map_err(|error| error.to_string())?
                    .into(),
            };
        for _ in 0..header.records_count {
            let record = read_record(self.partition, header, &mut section).ok_or("a record is malformed")?;
            if record.offset >= end {
                break;
            }
            if record.offset >= *next {
                *next = record.offset + 1;
                if visitor(record).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

fn read_record(partition: i32, header: &BatchHeader, section: &mut Bytes) -> Option<ConsumedRecord> {
    let body = &mut field(section)??;
    let _attributes = body.try_get_u8().ok()?;
    let (time_delta, offset_delta) = (varint::take_i64(body)?, varint::take_i64(body)?);
    let (key, value) = (field(body)?, field(body)?);
    let count = usize::try_from(varint::take_i64(body)?).ok()?.min(ConsumedRecord::MAX_HEADERS);
    let headers = (0..count)
        .map(|_| Some(Header { key: field(body)??, value: field(body)? }))
        .collect::<Option<_>>()?;
    let timestamp_ms = match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(time_delta),
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    Some(ConsumedRecord {
        partition,
        offset: header.base_offset.saturating_add(offset_delta),
        timestamp_ms,
        key,
        value,
        headers,
    })
}

/// Bytes with a length prefix. The inner `None` is a null.
fn field(input: &mut Bytes) -> Option<Option<Bytes>> {
    match usize::try_from(varint::take_i64(input)?) {
        Ok(length) => (length <= input.len()).then(|| Some(input.split_to(length))),
        Err(_) => Some(None),
    }
}

#[cfg(test)]
mod tests {
    use aquifer_record::{BatchBuilder, EndMarker, NewRecord, patch_offset_and_epoch};

    use super::*;

    fn fetched(batches: Vec<(i64, bytes::BytesMut)>) -> Fetched {
        let mut all = Vec::new();
        for (offset, mut batch) in batches {
            patch_offset_and_epoch(&mut batch, offset, 0);
            all.extend_from_slice(&batch);
        }
        Fetched { partition: 0, error: None, batches: all.into(), aborted: Aborted::default() }
    }

    fn batch(count: usize, record: impl Fn() -> NewRecord<'static>) -> bytes::BytesMut {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..count {
            builder.push(record());
        }
        builder.build()
    }

    #[test]
    fn a_visit_resumes_within_a_batch_and_passes_gaps_and_markers() {
        let marker = EndMarker { producer_id: 1, producer_epoch: 0, coordinator_epoch: 0, commit: true };
        let visit = |mut next: i64, end: i64, most: usize| {
            let log = vec![
                (0, batch(3, NewRecord::default)),
                (10, batch(2, NewRecord::default)),
                (12, marker.batch(0)),
            ];
            let mut seen = Vec::new();
            let visitor = |record: ConsumedRecord| {
                seen.push(record.offset);
                if seen.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            fetched(log).visit(&mut next, end, visitor).unwrap();
            (seen, next)
        };
        assert_eq!(visit(0, 13, 2), (vec![0, 1], 2));
        assert_eq!(visit(2, 13, 9), (vec![2, 10, 11], 13));
        assert_eq!(visit(1, 7, 9), (vec![1, 2], 7));
    }

    #[test]
    fn excess_headers_are_omitted_and_an_oversized_batch_is_skipped() {
        let headers: &[(&str, Option<&[u8]>)] = vec![("", None); 100_000].leak();
        let value: &[u8] = vec![0; MAX_BATCH_BYTES].leak();
        let log = vec![
            (0, batch(1, || NewRecord { headers, ..NewRecord::default() })),
            (1, batch(1, || NewRecord { value: Some(value), ..NewRecord::default() })),
        ];
        let (mut next, mut seen) = (0, Vec::new());
        let result = fetched(log).visit(&mut next, 5, |record| {
            seen.push(record.headers.len());
            ControlFlow::Continue(())
        });
        assert_eq!((result.is_err(), next, seen), (true, 2, vec![ConsumedRecord::MAX_HEADERS]));
    }
}
