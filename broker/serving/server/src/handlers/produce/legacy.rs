//! Produce 0 to 2. Message sets become record batches before anything else sees them, so a broker that receives a forwarded batch need
//! not know the old formats.

use std::time::Duration;

use aquifer_guard::produce::ProduceRequest;
use aquifer_partition::config::{ConfigSources, TopicConfig};
use aquifer_record::legacy::{has_wrapper, is_message_set, to_batch};
use aquifer_record::{BatchError, Compression, CompressionError, Rules, TargetCompression};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceResponse;

use super::divert::Diverted;
use super::{PartitionOutcome, Target, WritableTopic, route};
use crate::budget::Claim;
use crate::call::{Answer, Call};
use crate::conversions::INLINE_BYTES;
use crate::errors::{ApiError, FatalRequestError, unknown_partition};
use crate::moves::codec::Position;
use crate::reply::{Reply, ReplyBuilder};
use crate::wire;

/// From this version on, a request may only contain record batches.
pub(super) const BATCHES_FROM: i16 = 3;
const THROTTLE_TIME_FROM: i16 = 1;
const APPEND_TIME_FROM: i16 = 2;

/// The assumed compression ratio. If a set decompresses to more, its conversion is repeated with this many times the memory.
const RATIO: usize = 8;
/// A conversion holds the decompressed messages, the records, and the batch.
const COPIES: usize = 3;
/// A batch may exceed twice the size of its message set by this much without a claim of its own.
const FREE_GROWTH_BYTES: usize = 256;

/// Converts the message sets of an authorized request, and then handles it like any other.
pub(super) fn handle(call: Call, mut request: ProduceRequest, targets: Vec<Target>) -> Answer {
    Answer::Held(Box::pin(async move {
        let (mut diverted, mut claims) = (Diverted::default(), Vec::new());
        for (position, (data, target)) in request.topics.iter_mut().zip(&targets).enumerate() {
            let Ok(topic) = target else { continue };
            for (index, records) in std::mem::take(&mut data.partitions) {
                // As in Kafka, an empty set succeeds in these versions.
                if records.is_empty() && call.context.services.partitions.get(topic.id, index).is_ok() {
                    let nowhere = Position { base_offset: -1, log_append_time_ms: -1, log_start_offset: -1 };
                    diverted.settle(position, PartitionOutcome { index, result: Ok((nowhere, None)) });
                    continue;
                }
                // Some clients send record batches in these versions.
                if !is_message_set(&records) {
                    data.partitions.push((index, records));
                    continue;
                }
                match convert(&call, topic, index, records.freeze(), &mut claims).await {
                    Ok(batch) => data.partitions.push((index, batch)),
                    Err(error) => {
                        diverted.settle(position, PartitionOutcome { index, result: Err(error.into()) });
                    }
                }
            }
        }
        let mut answer = route(call, request, targets, diverted);
        // The claims last until the WAL or the forwarding queue accounts for the batches.
        while let Answer::Held(held) = answer {
            answer = held.await;
        }
        drop(claims);
        answer
    }))
}

/// Converts one message set. The frame's memory covers a batch of about the same size; a claim for a larger one is added to `claims`.
async fn convert(
    call: &Call,
    topic: &WritableTopic,
    index: i32,
    set: Bytes,
    claims: &mut Vec<Claim>,
) -> Result<BytesMut, ApiError> {
    let rules = rules(call, topic, index).ok_or_else(unknown_partition)?;
    let covered = 2 * set.len() + FREE_GROWTH_BYTES;
    let compresses =
        matches!(rules.compression, TargetCompression::Codec(codec, _) if codec != Compression::None);
    let batch = if set.len() <= INLINE_BYTES && !compresses && !has_wrapper(&set) {
        to_batch(&set, &rules).map_err(|error| ApiError::from(&error))?
    } else {
        convert_on_thread(call, set, rules).await?
    };
    if batch.len() > covered {
        // Waiting for memory while holding some could deadlock.
        let claim = call.context.requests.waiting().try_claim(batch.len() - covered);
        let message = "The broker has no memory for the converted messages at the moment.";
        claims.push(claim.ok_or_else(|| ApiError::new(Code::RequestTimedOut, message))?);
    }
    Ok(batch)
}

async fn convert_on_thread(call: &Call, set: Bytes, rules: Rules) -> Result<BytesMut, ApiError> {
    let mut allowed = if has_wrapper(&set) { (set.len() * RATIO).max(INLINE_BYTES) } else { 0 };
    loop {
        let decompress_limit = allowed.min(rules.decompress_limit);
        let memory = (set.len() + decompress_limit).saturating_mul(COPIES);
        let (claim, set) = (call.context.conversions.produced.claim(memory).await, set.clone());
        let converted = call.run_conversion(move || {
            let _claim = claim;
            to_batch(&set, &Rules { decompress_limit, ..rules })
        });
        match converted.await.map_err(|error| ApiError::new(Code::UnknownServerError, error.to_string()))? {
            Err(BatchError::Decompression(CompressionError::TooLarge { .. }))
                if decompress_limit < rules.decompress_limit =>
            {
                allowed = allowed.max(1).saturating_mul(RATIO);
            }
            converted => return converted.map_err(|error| ApiError::from(&error)),
        }
    }
}

/// The rules of a partition's topic. The partition need not be open here, because its batch may be forwarded.
fn rules(call: &Call, topic: &WritableTopic, index: i32) -> Option<Rules> {
    if let Ok(partition) = call.context.services.partitions.get(topic.id, index) {
        return Some(partition.config().rules);
    }
    let (image, config) = (call.image(), &call.context.config);
    image.partition(topic.id, index)?;
    let own = Some(&image.topic(topic.id)?.configs);
    Some(TopicConfig::new(&ConfigSources::new(&image, config.node, &config.options, own)).rules)
}

/// Encodes a response in a version that `kafka-protocol` lacks.
pub(super) fn reply(
    call: &Call,
    response: &ProduceResponse,
    pause: Duration,
) -> Result<Reply, FatalRequestError> {
    let mut reply = ReplyBuilder::new(call.header, 64).pause(pause);
    let out = reply.tail();
    wire::put_length(out, false, response.responses.len());
    for topic in &response.responses {
        wire::put_text(out, false, &topic.name);
        wire::put_length(out, false, topic.partition_responses.len());
        for partition in &topic.partition_responses {
            out.put_i32(partition.index);
            out.put_i16(partition.error_code);
            out.put_i64(partition.base_offset);
            if call.version >= APPEND_TIME_FROM {
                out.put_i64(partition.log_append_time_ms);
            }
        }
    }
    if call.version >= THROTTLE_TIME_FROM {
        reply.put_throttle_time();
    }
    reply.finish().ok_or_else(|| wire::too_large(call))
}
