//! Encodes the generator's requests, and checks their responses.

use std::fmt::Display;
use std::ops::Range;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _};
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use crate::BenchError;
use crate::load::connection::text;
use crate::load::payload::Payload;

pub(super) const RECORD_BYTES: u64 = 1024;
/// A batch stays below the default of `message.max.bytes`.
pub(super) const BATCH_RECORDS: u64 = 960;
/// The newest version that the model serves.
pub(super) const VERSION: i16 = 8;
const ACKS_ALL: i16 = -1;
const TIMEOUT_MS: i32 = 30_000;
const SIZE: Range<usize> = 0..4;
const CORRELATION_ID: Range<usize> = 8..12;

/// The result of a request that did not fail.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Appended,
    /// The broker no longer leads the partition.
    Moved,
}

/// The request that appends one batch to one partition.
pub(super) struct PartitionRequest {
    topic: String,
    partition: i32,
    frame: BytesMut,
    next_offset: i64,
}

/// Encodes one uncompressed batch without a producer id, so that a broker accepts it any number of times.
pub(super) fn batch(timestamp: i64) -> Result<Bytes, BenchError> {
    batch_of(BATCH_RECORDS as i32, RECORD_BYTES as usize, timestamp)
}

pub(super) fn batch_of(records: i32, record_bytes: usize, timestamp: i64) -> Result<Bytes, BenchError> {
    let mut payload = Payload::new(record_bytes);
    let record = |index: i32| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: i64::from(index),
        // The encoder starts a new batch unless the sequence advances with the offset.
        sequence: NO_SEQUENCE + index,
        timestamp,
        key: None,
        value: Some(Bytes::copy_from_slice(payload.next())),
        headers: Default::default(),
    };
    let records: Vec<Record> = (0..records).map(record).collect();
    let mut batch = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut batch, &records, &options).map_err(unencodable)?;
    Ok(batch.freeze())
}

/// A request that appends the batch to each of these partitions.
pub(super) fn produce_request(topic: &str, partitions: Range<i32>, batch: &Bytes) -> ProduceRequest {
    let data = partitions
        .map(|index| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone())));
    let data =
        TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(data.collect());
    ProduceRequest::default().with_acks(ACKS_ALL).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![data])
}

fn unencodable(error: impl Display) -> BenchError {
    BenchError::Client(format!("could not encode a Produce request: {error}"))
}

impl PartitionRequest {
    /// `end` is the offset that the first record must get.
    pub(super) fn new(topic: &str, partition: i32, batch: &Bytes, end: i64) -> Result<Self, BenchError> {
        let request = produce_request(topic, partition..partition + 1, batch);
        let header = RequestHeader::default()
            .with_request_api_key(ApiKey::Produce as i16)
            .with_request_api_version(VERSION)
            .with_client_id(Some(text("aquifer-bench")));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        header.encode(&mut frame, ProduceRequest::header_version(VERSION)).map_err(unencodable)?;
        request.encode(&mut frame, VERSION).map_err(unencodable)?;
        let size = (frame.len() - SIZE.end) as u32;
        frame[SIZE].copy_from_slice(&size.to_be_bytes());
        Ok(Self { topic: topic.to_owned(), partition, frame, next_offset: end })
    }

    /// The bytes to send.
    pub(super) fn frame(&mut self, correlation_id: i32) -> &[u8] {
        self.frame[CORRELATION_ID].copy_from_slice(&correlation_id.to_be_bytes());
        &self.frame
    }

    /// Verifies that the response belongs to the request, and that the batch directly follows the previous batch.
    pub(super) fn check(&mut self, correlation_id: i32, mut frame: Bytes) -> Result<Verdict, BenchError> {
        let wrong = |problem: String| {
            BenchError::Wrong(format!("the Produce response for {}-{} {problem}", self.topic, self.partition))
        };
        let (header, response) = ResponseHeader::decode(&mut frame, ProduceResponse::header_version(VERSION))
            .and_then(|header| Ok((header, ProduceResponse::decode(&mut frame, VERSION)?)))
            .map_err(|error| wrong(format!("is malformed: {error}")))?;
        if header.correlation_id != correlation_id {
            return Err(wrong(format!("has correlation id {}, not {correlation_id}", header.correlation_id)));
        }
        let topics = response.responses.iter().filter(|topic| topic.name.as_str() == self.topic);
        let result = topics
            .flat_map(|topic| &topic.partition_responses)
            .find(|result| result.index == self.partition)
            .ok_or_else(|| wrong("omits the partition".to_owned()))?;
        match ResponseError::try_from_code(result.error_code) {
            Some(ResponseError::NotLeaderOrFollower | ResponseError::LeaderNotAvailable) => {
                Ok(Verdict::Moved)
            }
            Some(error) => Err(wrong(format!("reports error {}: {error}", result.error_code))),
            None if result.base_offset != self.next_offset => {
                Err(wrong(format!("has offset {}, not {}", result.base_offset, self.next_offset)))
            }
            None => {
                self.next_offset += BATCH_RECORDS as i64;
                Ok(Verdict::Appended)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf as _;
    use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
    use kafka_protocol::records::RecordBatchDecoder;

    use super::*;

    fn request() -> PartitionRequest {
        PartitionRequest::new("orders", 3, &batch(1_000).unwrap(), 100).unwrap()
    }

    fn response(correlation_id: i32, partition: i32, error_code: i16, offset: i64) -> Bytes {
        let result = PartitionProduceResponse::default()
            .with_index(partition)
            .with_error_code(error_code)
            .with_base_offset(offset);
        let topic = TopicProduceResponse::default()
            .with_name(TopicName(text("orders")))
            .with_partition_responses(vec![result]);
        let mut frame = BytesMut::new();
        frame.put_i32(correlation_id);
        ProduceResponse::default().with_responses(vec![topic]).encode(&mut frame, VERSION).unwrap();
        frame.freeze()
    }

    #[test]
    fn a_frame_is_a_request_with_one_batch_of_about_a_megabyte() {
        let mut frame = Bytes::copy_from_slice(request().frame(77));
        assert_eq!(frame.get_u32() as usize, frame.len());
        let header = RequestHeader::decode(&mut frame, ProduceRequest::header_version(VERSION)).unwrap();
        assert_eq!(header.correlation_id, 77);
        let decoded = ProduceRequest::decode(&mut frame, VERSION).unwrap();
        let data = &decoded.topic_data[0].partition_data[0];
        assert_eq!((decoded.acks, data.index), (ACKS_ALL, 3));
        let mut records = data.records.clone().unwrap();
        assert!((950_000..=1_000_000).contains(&records.len()), "{}", records.len());
        let first_batch = RecordBatchDecoder::decode(&mut records).unwrap();
        assert_eq!(first_batch.records.len() as u64, BATCH_RECORDS);
        assert!(records.is_empty());
    }

    #[test]
    fn batches_must_have_consecutive_offsets() {
        let mut request = request();
        assert_eq!(request.check(0, response(0, 3, 0, 100)).unwrap(), Verdict::Appended);
        assert_eq!(request.check(1, response(1, 3, 6, -1)).unwrap(), Verdict::Moved);
        assert_eq!(request.check(2, response(2, 3, 0, 1_060)).unwrap(), Verdict::Appended);
        let error = request.check(3, response(3, 3, 0, 1_060)).unwrap_err().to_string();
        assert!(error.contains("orders-3 has offset 1060, not 2020"), "{error}");
    }

    #[test]
    fn errors_and_foreign_responses_are_reported() {
        for (frame, expected) in [
            (response(0, 3, 2, -1), "reports error 2"),
            (response(9, 3, 0, 100), "correlation id 9"),
            (response(0, 4, 0, 100), "omits the partition"),
            (response(0, 3, 0, 100).slice(..10), "is malformed"),
        ] {
            let error = request().check(0, frame).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
