//! Forwarded batches and their results, and their encoding between brokers.
//!
//! A request is a format byte and a sequence of batches. A response has one result for each batch, in the same order.

use aquifer_record::RecordError;
use aquifer_types::TopicId;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::Key;
use crate::errors::ApiError;

const FORMAT: u8 = 1;

const APPENDED: u8 = 0;
const RETURNED: u8 = 1;
const FAILED: u8 = 2;

/// One partition's batch of an authorized Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) key: Key,
    /// The leader epoch in the sender's image. The receiver waits for it if its own image is older.
    pub(crate) leader_epoch: i32,
    /// The version of the client's request.
    pub(crate) version: i16,
    pub(crate) acks: i16,
    pub(crate) timeout_ms: i32,
    /// Empty if the request has none.
    pub(crate) transactional_id: String,
    pub(crate) records: Bytes,
}

/// The position of an appended batch, as a Produce response reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) base_offset: i64,
    pub(crate) log_append_time_ms: i64,
    pub(crate) log_start_offset: i64,
}

/// What the receiver did with a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The batch is as durable as its producer requested.
    Appended(Position),
    /// The receiver does not serve the partition now. It appended neither this batch nor a later one of the partition.
    Returned,
    /// The error for the producer.
    Failed(ApiError, Vec<RecordError>),
}

pub(crate) fn encode_request(batches: &[Batch]) -> Bytes {
    let size = |batch: &Batch| 40 + batch.transactional_id.len() + batch.records.len();
    let mut out = BytesMut::with_capacity(1 + batches.iter().map(size).sum::<usize>());
    out.put_u8(FORMAT);
    for batch in batches {
        out.put_u128(batch.key.0.0.as_u128());
        out.put_i32(batch.key.1);
        out.put_i32(batch.leader_epoch);
        out.put_i16(batch.version);
        out.put_i16(batch.acks);
        out.put_i32(batch.timeout_ms);
        put_bytes(&mut out, batch.transactional_id.as_bytes());
        put_bytes(&mut out, &batch.records);
    }
    out.freeze()
}

/// `None` if the request is malformed or has an unknown format.
pub(crate) fn decode_request(mut bytes: Bytes) -> Option<Vec<Batch>> {
    if bytes.try_get_u8().ok()? != FORMAT {
        return None;
    }
    let mut batches = Vec::new();
    while bytes.has_remaining() {
        batches.push(Batch {
            key: (TopicId(Uuid::from_u128(bytes.try_get_u128().ok()?)), bytes.try_get_i32().ok()?),
            leader_epoch: bytes.try_get_i32().ok()?,
            version: bytes.try_get_i16().ok()?,
            acks: bytes.try_get_i16().ok()?,
            timeout_ms: bytes.try_get_i32().ok()?,
            transactional_id: get_text(&mut bytes)?,
            records: get_bytes(&mut bytes)?,
        });
    }
    Some(batches)
}

pub(crate) fn encode_response(deliveries: &[Delivery]) -> Bytes {
    let mut out = BytesMut::new();
    for delivery in deliveries {
        match delivery {
            Delivery::Appended(position) => {
                out.put_u8(APPENDED);
                out.put_i64(position.base_offset);
                out.put_i64(position.log_append_time_ms);
                out.put_i64(position.log_start_offset);
            }
            Delivery::Returned => out.put_u8(RETURNED),
            Delivery::Failed(error, records) => {
                out.put_u8(FAILED);
                out.put_i16(error.code);
                put_bytes(&mut out, error.message.as_bytes());
                put_length(&mut out, records.len());
                for record in records {
                    out.put_i32(record.index);
                    put_bytes(&mut out, record.message.as_bytes());
                }
            }
        }
    }
    out.freeze()
}

/// `None` if the response is malformed.
pub(crate) fn decode_response(mut bytes: Bytes) -> Option<Vec<Delivery>> {
    let mut deliveries = Vec::new();
    while bytes.has_remaining() {
        deliveries.push(match bytes.get_u8() {
            APPENDED => Delivery::Appended(Position {
                base_offset: bytes.try_get_i64().ok()?,
                log_append_time_ms: bytes.try_get_i64().ok()?,
                log_start_offset: bytes.try_get_i64().ok()?,
            }),
            RETURNED => Delivery::Returned,
            FAILED => {
                let error = ApiError { code: bytes.try_get_i16().ok()?, message: get_text(&mut bytes)? };
                let records = (0..bytes.try_get_u32().ok()?).map(|_| {
                    Some(RecordError { index: bytes.try_get_i32().ok()?, message: get_text(&mut bytes)? })
                });
                Delivery::Failed(error, records.collect::<Option<_>>()?)
            }
            _ => return None,
        });
    }
    Some(deliveries)
}

fn put_length(out: &mut BytesMut, length: usize) {
    out.put_u32(u32::try_from(length).expect("a Kafka request is smaller than 2 GiB"));
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

fn get_bytes(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

fn get_text(bytes: &mut Bytes) -> Option<String> {
    String::from_utf8(get_bytes(bytes)?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_decoded_only_if_it_is_complete() {
        let batches = vec![Batch {
            key: (TopicId(Uuid::from_u128(7)), 3),
            leader_epoch: 4,
            version: 9,
            acks: -1,
            timeout_ms: 1_500,
            transactional_id: "orders".to_owned(),
            records: Bytes::from_static(b"records"),
        }];
        let encoded = encode_request(&batches);
        assert_eq!(decode_request(encoded.clone()), Some(batches));
        assert!((2..encoded.len()).all(|length| decode_request(encoded.slice(..length)).is_none()));
        assert_eq!(decode_request(Bytes::from_static(&[FORMAT + 1])), None);
    }

    #[test]
    fn every_kind_of_result_is_decoded() {
        let error = ApiError { code: 87, message: "invalid".to_owned() };
        let deliveries = vec![
            Delivery::Appended(Position { base_offset: 1, log_append_time_ms: -1, log_start_offset: 0 }),
            Delivery::Returned,
            Delivery::Failed(error, vec![RecordError { index: 2, message: "no key".to_owned() }]),
        ];
        let encoded = encode_response(&deliveries);
        assert_eq!(decode_response(encoded.slice(..encoded.len() - 1)), None);
        assert_eq!(decode_response(encoded), Some(deliveries));
    }
}
