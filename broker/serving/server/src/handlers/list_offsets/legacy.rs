//! ListOffsets 0: a list of offsets for each partition, newest first.
//!
//! Kafka lists the first offsets of its segments. There are no segments here, so a list has at most two offsets: the requested one, and
//! the start of the log.

use aquifer_access::Operation;
use aquifer_partition::{OffsetSpec, Partition};
use bytes::BufMut;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;

use super::{CONCURRENT_SEARCHES, linked, spec};
use crate::arrival::{self, NO_EPOCH};
use crate::call::{Answer, Call};
use crate::errors::{ApiError, FatalRequestError, NONE, without_storage_error};
use crate::reply::{Reply, ReplyBuilder};
use crate::wire;

struct Topic {
    name: String,
    partitions: Vec<Query>,
}

#[derive(Clone, Copy)]
struct Query {
    index: i32,
    timestamp: i64,
    max_offsets: i32,
}

pub(super) fn handle(mut call: Call) -> Answer {
    let topics = call.read(|reader| {
        let _replica_id = reader.int32()?;
        let mut topics = Vec::new();
        for _ in 0..reader.count()? {
            let (name, mut partitions) = (reader.string()?, Vec::new());
            for _ in 0..reader.count()? {
                let (index, timestamp, max_offsets) = (reader.int32()?, reader.int64()?, reader.int32()?);
                partitions.push(Query { index, timestamp, max_offsets });
            }
            topics.push(Topic { name, partitions });
        }
        Ok(topics)
    });
    Answer::Later(Box::pin(async move { answer(&call, &topics?).await }))
}

async fn answer(call: &Call, topics: &[Topic]) -> Result<Reply, FatalRequestError> {
    let mut early = Vec::new();
    for Topic { name, partitions } in topics {
        early.extend(
            partitions.iter().filter_map(|query| arrival::if_early(call, name, query.index, NO_EPOCH)),
        );
    }
    arrival::hold(&call.context, early).await;
    let mut reply = ReplyBuilder::new(call.header, 64).pause(call.pause());
    wire::put_length(reply.tail(), false, topics.len());
    for Topic { name, partitions } in topics {
        wire::put_text(reply.tail(), false, name);
        wire::put_length(reply.tail(), false, partitions.len());
        let lookups = stream::iter(partitions.clone())
            .map(move |query: Query| async move { (query.index, offsets(call, name, query).await) });
        let mut results = lookups.buffered(CONCURRENT_SEARCHES);
        while let Some((index, result)) = results.next().await {
            let out = reply.tail();
            out.put_i32(index);
            out.put_i16(result.as_ref().map_or_else(|error| without_storage_error(error.code), |_| NONE));
            let offsets = result.unwrap_or_default();
            wire::put_length(out, false, offsets.len());
            offsets.into_iter().for_each(|offset| out.put_i64(offset));
        }
    }
    reply.finish().ok_or_else(|| wire::too_large(call))
}

async fn offsets(call: &Call, topic: &str, query: Query) -> Result<Vec<i64>, ApiError> {
    let partition = call.partition(topic, query.index, Operation::Describe)?;
    let spec = spec(query.timestamp, 1).ok_or_else(|| {
        let message = format!("Timestamp {} is not supported in ListOffsets version 0.", query.timestamp);
        ApiError::new(Code::UnsupportedVersion, message)
    })?;
    let now_ms = call.context.services.clock.wall_ms();
    let offset = find(call, &partition, spec, now_ms).await?;
    let start = partition.log_start_offset();
    let mut offsets = if offset > start { vec![offset, start] } else { vec![start] };
    offsets.truncate(usize::try_from(query.max_offsets).unwrap_or(0));
    Ok(offsets)
}

/// The offset from which a consumer receives all records at or after the requested time.
async fn find(call: &Call, partition: &Partition, spec: OffsetSpec, now_ms: i64) -> Result<i64, ApiError> {
    // Records that arrive during the search must not be skipped.
    let end = match spec {
        OffsetSpec::Timestamp(_) => linked::find(call, partition, OffsetSpec::Latest).await?.offset,
        _ => partition.high_watermark(),
    };
    let found = linked::find(call, partition, spec).await?;
    match spec {
        _ if found.offset >= 0 => Ok(found.offset),
        OffsetSpec::Timestamp(timestamp_ms) if timestamp_ms < now_ms => {
            // Messages of format 0 have no timestamps, so any of them may have been written after the requested time.
            let newest = linked::find(call, partition, OffsetSpec::MaxTimestamp).await?;
            Ok(if newest.timestamp_ms < 0 { partition.log_start_offset() } else { end })
        }
        _ => Ok(end),
    }
}
