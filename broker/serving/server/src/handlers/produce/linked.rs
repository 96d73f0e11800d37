//! Batches for the topics of a link that are not writable: they are forwarded to the source, or wait for a change of state.
//!
//! The connection reads no further request meanwhile, so a producer's batches reach the source in order.

use std::time::Duration;

use aquifer_coordinator::{Forwarded, ForwardedBatch};
use aquifer_guard::produce::{ProduceRequest, TopicKey};
use aquifer_image::{LinkState, Topic};
use aquifer_record::BatchHeader;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::divert::Diverted;
use super::{HOLD_LIMIT, PartitionOutcome, Target, admit, find_partition, time_limit, writable};
use crate::call::{Answer, Call};
use crate::errors::{ApiError, BatchFailure};
use crate::moves::codec::Position;

/// How often a held request checks whether the partitions have applied a new state.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether the request has a batch that a link keeps from being appended here.
pub(super) fn applies(call: &Call, request: &ProduceRequest, targets: &[Target]) -> bool {
    targets.iter().flatten().any(|topic| topic.is_linked)
        && writable(request, targets).any(|(data, topic)| {
            topic.is_linked
                && data.partitions.iter().any(|(index, _)| route(call, topic.id, *index) != Route::Local)
        })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Local,
    Source,
    Wait,
}

fn route(call: &Call, topic: TopicId, index: i32) -> Route {
    let state = call.image().topic(topic).and_then(Topic::link_state);
    let applied =
        || call.context.services.partitions.get(topic, index).ok().and_then(|open| open.link_state());
    match state {
        Some(state) if state.forwards() => Route::Source,
        Some(state) if !state.is_writable() => Route::Wait,
        _ if applied().is_none_or(LinkState::is_writable) => Route::Local,
        _ => Route::Wait,
    }
}

pub(super) fn handle(
    call: Call,
    mut request: ProduceRequest,
    targets: Vec<Target>,
    mut diverted: Diverted,
) -> Answer {
    Answer::Held(Box::pin(async move {
        // Five requests in flight must be answered before their client gives up the first one.
        let limit = HOLD_LIMIT.max(time_limit(request.timeout_ms) / 6);
        wait_for_state(&call, &request, &targets, Instant::now() + limit).await;
        let (mut batches, mut places) = (Vec::new(), Vec::new());
        for (position, (data, target)) in request.topics.iter_mut().zip(&targets).enumerate() {
            let Some(topic) = target.as_ref().ok().filter(|topic| topic.is_linked) else { continue };
            for (index, records) in std::mem::take(&mut data.partitions) {
                let route = route(&call, topic.id, index);
                if route == Route::Local {
                    data.partitions.push((index, records));
                    continue;
                }
                let batch = ForwardedBatch { topic: topic.id, index, records: records.freeze() };
                match check(&call, &data.key, &batch, route, request.acks) {
                    Ok(()) => {
                        batches.push(batch);
                        places.push((position, index));
                    }
                    Err(failure) => {
                        diverted.settle(position, PartitionOutcome { index, result: Err(failure) });
                    }
                }
            }
        }
        if let Some(links) = call.context.services.links.as_ref().filter(|_| !batches.is_empty()) {
            let results = links.forward(batches, request.acks, time_limit(request.timeout_ms)).await;
            for ((position, index), result) in places.into_iter().zip(results) {
                diverted.settle(
                    position,
                    PartitionOutcome { index, result: outcome(result).map(|at| (at, None)) },
                );
            }
        }
        admit(call, request, targets, diverted)
    }))
}

/// Waits while a topic of the request is being promoted or reverted, or a partition is opening or being handed over.
async fn wait_for_state(call: &Call, request: &ProduceRequest, targets: &[Target], until: Instant) {
    for (data, topic) in writable(request, targets).filter(|(_, topic)| topic.is_linked) {
        for (index, _) in &data.partitions {
            // If the wait times out, the batch is rejected with a retriable error.
            let _ = timeout_at(until, call.context.services.partitions.appendable(topic.id, *index)).await;
            while route(call, topic.id, *index) == Route::Wait && Instant::now() < until {
                sleep_until(until.min(Instant::now() + POLL_INTERVAL)).await;
            }
        }
    }
}

/// Whether a batch may be forwarded.
fn check(
    call: &Call,
    key: &TopicKey,
    batch: &ForwardedBatch,
    route: Route,
    acks: i16,
) -> Result<(), BatchFailure> {
    let header = BatchHeader::parse(&batch.records).map_err(|error| ApiError::from(&error))?;
    // A producer without acknowledgements would lose its batch, and does not learn of a new leader.
    if acks == 0 && route == Route::Source && !header.has_producer_id() {
        return Ok(());
    }
    let partition = find_partition(call, key, batch.topic, batch.index)?;
    let message = match (route, &call.context.services.links) {
        (Route::Source, Some(_)) if !header.is_transactional() => return Ok(()),
        (Route::Source, Some(_)) => {
            "The topic follows the source of a link. Transactions continue when it is promoted."
        }
        _ => "The topic is being promoted or reverted.",
    };
    partition.note_refusal(&batch.records);
    Err(ApiError::new(Code::NotEnoughReplicas, message).into())
}

fn outcome(forwarded: Forwarded) -> Result<Position, BatchFailure> {
    match forwarded {
        Forwarded::Stored { base_offset, log_append_time_ms, log_start_offset } => {
            Ok(Position { base_offset, log_append_time_ms, log_start_offset })
        }
        Forwarded::Failed(code, message) => Err(ApiError { code, message }.into()),
    }
}
