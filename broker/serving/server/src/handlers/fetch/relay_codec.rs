//! The messages between a broker that [relays](super::relay) a fetch and the leader. They are Kafka's Fetch request and response.

use aquifer_guard::{self as guard, shapes};
use aquifer_partition::{AbortedTransaction, DivergingEpoch, ReadResult};
use aquifer_record::Batches;
use aquifer_types::TopicId;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{self, EpochEndOffset, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::outcome::{Limits, Outcome};
use crate::errors::{ApiError, NONE};
use crate::sessions::RequestedPartition;

/// The first version that names topics by id. It never changes, because brokers of different releases must agree on it.
pub(super) const VERSION: i16 = 13;

/// Encodes the reads of one fetch from one leader. The response has one result for each, in the same order.
pub(super) fn encode_request<'a>(
    reads: impl Iterator<Item = (TopicId, &'a RequestedPartition)>,
    limits: Limits,
) -> Bytes {
    let topics = reads.map(|(topic, wanted)| {
        let partition = FetchPartition::default()
            .with_partition(wanted.index)
            .with_fetch_offset(wanted.offset)
            .with_partition_max_bytes(wanted.max_bytes)
            .with_current_leader_epoch(wanted.current_leader_epoch)
            .with_last_fetched_epoch(wanted.last_fetched_epoch);
        FetchTopic::default().with_topic_id(topic.0).with_partitions(vec![partition])
    });
    let request = FetchRequest::default()
        .with_max_bytes(i32::try_from(limits.max_bytes).unwrap_or(i32::MAX))
        .with_isolation_level(i8::from(limits.read_committed))
        .with_topics(topics.collect());
    encoded(&request)
}

/// `None` if the request is malformed.
pub(super) fn decode_request(mut bytes: Bytes) -> Option<FetchRequest> {
    guard::check(&shapes::FETCH, VERSION, &bytes).ok()?;
    FetchRequest::decode(&mut bytes, VERSION).ok()
}

pub(super) fn encode_response(outcomes: &[Outcome]) -> Bytes {
    let partitions = outcomes.iter().map(|outcome| match outcome {
        Ok(result) => partition_data(result),
        Err(refused) => PartitionData::default().with_error_code(refused.failure.code),
    });
    let all = FetchableTopicResponse::default().with_partitions(partitions.collect());
    encoded(&FetchResponse::default().with_responses(vec![all]))
}

/// `None` if the response is malformed.
pub(super) fn decode_response(mut bytes: Bytes) -> Option<Vec<Result<ReadResult, ApiError>>> {
    guard::check_response(&shapes::responses::FETCH, VERSION, &bytes).ok()?;
    let response = FetchResponse::decode(&mut bytes, VERSION).ok()?;
    let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
    let results = partitions.map(|data| match data.error_code {
        NONE => read_result(data).map(Ok),
        code => Some(Err(ApiError { code, message: String::new() })),
    });
    results.collect()
}

fn partition_data(result: &ReadResult) -> PartitionData {
    let (high_watermark, last_stable_offset) = result.reported_ends();
    let aborted = result.aborted.as_ref().map(|aborted| {
        let transaction = |it: &AbortedTransaction| {
            fetch_response::AbortedTransaction::default()
                .with_producer_id(it.producer_id.into())
                .with_first_offset(it.first_offset)
        };
        aborted.iter().map(transaction).collect()
    });
    let diverging = result.diverging_epoch.map_or_else(EpochEndOffset::default, |diverging| {
        EpochEndOffset::default().with_epoch(diverging.epoch).with_end_offset(diverging.end_offset)
    });
    PartitionData::default()
        .with_high_watermark(high_watermark)
        .with_last_stable_offset(last_stable_offset)
        .with_log_start_offset(result.log_start_offset)
        .with_diverging_epoch(diverging)
        .with_aborted_transactions(aborted)
        .with_records(Some(result.records.concat().into()))
}

fn read_result(data: PartitionData) -> Option<ReadResult> {
    let records = data.records.unwrap_or_default();
    let bytes = records.len();
    let batches = Batches::new(records).map(|batch| Some(batch.ok()?.1));
    let aborted = data.aborted_transactions.map(|aborted| {
        let transaction = |it: fetch_response::AbortedTransaction| AbortedTransaction {
            producer_id: it.producer_id.0,
            first_offset: it.first_offset,
            // A Fetch response does not have this offset.
            last_offset: i64::MAX,
        };
        aborted.into_iter().map(transaction).collect()
    });
    let EpochEndOffset { epoch, end_offset, .. } = data.diverging_epoch;
    let has_diverged = end_offset >= 0;
    Some(ReadResult {
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        diverging_epoch: has_diverged.then_some(DivergingEpoch { epoch, end_offset }),
        records: batches.collect::<Option<_>>()?,
        aborted,
        bytes,
        // The fetch must not wait for `fetch.min.bytes`, because each pass would transfer the same records again.
        more: bytes > 0,
        ..ReadResult::default()
    })
}

fn encoded(message: &impl Encodable) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out, VERSION).expect("the version has all fields that are set");
    out.freeze()
}
