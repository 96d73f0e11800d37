//! The leader's side of a [relayed](super::relay) fetch. The broker that the client talks to has authorized it, waits for new
//! records, and charges the client's quota.

use std::sync::Arc;

use aquifer_partition::Partition;
use aquifer_types::TopicId;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::local::{Reader, count_sent};
use super::outcome::{Limits, PartitionFailure, bytes_of};
use super::relay_codec::{VERSION, decode_request, encode_response};
use super::session_request;
use crate::arrival;
use crate::context::Context;
use crate::errors::ApiError;
use crate::moves::hold::HOLD_LIMIT;
use crate::sessions::{RequestedPartition, TopicKey};

/// Returns the encoded results of a request, or `None` if it is malformed.
pub(crate) async fn answer(context: &Context, request: Bytes) -> Option<Bytes> {
    let request = decode_request(request)?;
    let limits = Limits::new(&request, context.config.limits.fetch_max_bytes);
    let wanted = session_request(VERSION, request).wanted;
    let held_until = Instant::now() + HOLD_LIMIT;
    for wanted in &wanted {
        // After a timeout, the lookup of the partition reports the cause.
        let arrived = arrival::wait(context, (topic_id(wanted), wanted.index), wanted.current_leader_epoch);
        let _ = timeout_at(held_until, arrived).await;
    }
    // Without earlier rounds, the partitions are served in the order of the request.
    let reader = Reader { context, rounds: &Mutex::default(), peer: None };
    let read = reader.read(&wanted, limits, |wanted| find(context, wanted)).await;
    count_sent(&read.partitions, &read.outcomes);
    context.metrics.relayed_bytes.add(bytes_of(read.outcomes.iter()));
    Some(encode_response(&read.outcomes))
}

fn topic_id(wanted: &RequestedPartition) -> TopicId {
    match wanted.topic {
        TopicKey::Id(id) => TopicId(id),
        TopicKey::Name(_) => unreachable!("the version names topics by id"),
    }
}

fn find(context: &Context, wanted: &RequestedPartition) -> Result<Arc<Partition>, PartitionFailure> {
    let found = context.services.partitions.get(topic_id(wanted), wanted.index);
    found.map_err(|error| ApiError::from(error).into())
}
