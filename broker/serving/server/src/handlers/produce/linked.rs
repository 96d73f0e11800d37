//! Batches for the topics of a link that are not writable: they are forwarded to the source, or wait for a change of state.
//!
//! They pass through the connection's [queue](crate::moves::queue), which keeps a partition's batches in order during a promotion too.

use std::time::Duration;

use aquifer_coordinator::{Forwarded, ForwardedBatch};
use aquifer_guard::produce::ProduceRequest;
use aquifer_image::{Image, Topic};
use aquifer_record::BatchHeader;
use kafka_protocol::ResponseError as Code;
use tokio::time::{Instant, timeout_at};

use super::divert::Diverted;
use super::{
    HOLD_LIMIT, PartitionOutcome, Target, admit, durability_limit, find_partition, is_idempotent, time_limit,
    writable,
};
use crate::call::{Answer, Call};
use crate::context::Context;
use crate::errors::{ApiError, BatchFailure};
use crate::moves::Key;
use crate::moves::codec::Position;
use crate::moves::queue::{Queued, Shared};

/// Whether the request has a batch that a link keeps from being appended here.
pub(super) fn applies(call: &Call, request: &ProduceRequest, targets: &[Target]) -> bool {
    writable(request, targets).filter(|(_, topic)| topic.is_linked).any(|(data, topic)| {
        data.partitions
            .iter()
            .any(|(index, _)| is_read_only(&call.context, &call.image(), (topic.id, *index)))
    })
}

/// Whether a link keeps batches from being appended to the partition, whose own state can lag behind the image.
pub(super) fn is_read_only(context: &Context, image: &Image, (topic, index): Key) -> bool {
    let applied = context.services.partitions.get(topic, index).ok().and_then(|open| open.link_state());
    let mut states = image.topic(topic).and_then(Topic::link_state).into_iter().chain(applied);
    context.services.links.is_some() && states.any(|state| !state.is_writable())
}

pub(super) fn handle(
    call: Call,
    mut request: ProduceRequest,
    targets: Vec<Target>,
    mut diverted: Diverted,
) -> Answer {
    Answer::Held(Box::pin(async move {
        let until = Instant::now() + leader_limit(request.timeout_ms);
        let is_queued = |key| is_read_only(&call.context, &call.image(), key);
        for (position, (data, target)) in request.topics.iter_mut().zip(&targets).enumerate() {
            let Some(topic) = target.as_ref().ok().filter(|topic| topic.is_linked) else { continue };
            for (index, records) in std::mem::take(&mut data.partitions) {
                // If the wait times out, the lookup reports the cause.
                let _ = timeout_at(until, call.context.services.partitions.appendable(topic.id, index)).await;
                let checked = match BatchHeader::parse(&records) {
                    _ if !is_queued((topic.id, index)) => Ok(()),
                    // A producer without acknowledgements would lose its batch, and does not learn of a new leader.
                    Ok(header) if request.acks == 0 && !header.has_producer_id() => Ok(()),
                    Ok(_) => find_partition(&call, &data.key, topic.id, index).map(drop),
                    Err(error) => Err(ApiError::from(&error).into()),
                };
                match checked {
                    Ok(()) => data.partitions.push((index, records)),
                    Err(failure) => {
                        diverted.settle(position, PartitionOutcome { index, result: Err(failure) });
                    }
                }
            }
        }
        diverted.take_if(&call, &mut request, &targets, |key, _| is_queued(key));
        admit(call, request, targets, diverted)
    }))
}

/// How long a batch waits for a leader on either cluster. Five requests in flight must be answered before their client gives up.
fn leader_limit(timeout_ms: i32) -> Duration {
    HOLD_LIMIT.max(time_limit(timeout_ms) / 6)
}

/// Offers the batches of a round to the links, and returns those that must be sent again.
pub(super) async fn deliver(context: &Context, shared: &Shared, group: Vec<Queued>) -> Vec<Queued> {
    let limit = group.iter().map(|it| durability_limit(it.batch.acks, it.batch.timeout_ms)).max();
    let (Some(links), Some(limit)) = (&context.services.links, limit) else { return group };
    // Without a response, the end of a promotion could not be ordered after a batch.
    let acks = if group.iter().any(|it| it.batch.acks == -1) { -1 } else { 1 };
    let batches = group.iter().map(|Queued { batch, .. }| ForwardedBatch {
        topic: batch.key.0,
        index: batch.key.1,
        records: batch.records.clone(),
    });
    let results = links.forward(batches.collect(), acks, limit).await;
    group
        .into_iter()
        .zip(results)
        .filter_map(|(queued, result)| complete(context, shared, queued, result))
        .collect()
}

/// Passes a batch's result to its request, or returns the batch if it may wait for another round.
fn complete(context: &Context, shared: &Shared, queued: Queued, result: Forwarded) -> Option<Queued> {
    let batch = &queued.batch;
    let (limit, message) = match &result {
        &Forwarded::Stored { base_offset, log_append_time_ms, log_start_offset } => {
            let position = Position { base_offset, log_append_time_ms, log_start_offset };
            shared.state.lock().finish(queued, Ok((position, None)));
            return None;
        }
        Forwarded::Failed(code, message, records) => {
            let error = ApiError { code: *code, message: message.clone() };
            match Code::try_from_code(*code).is_some_and(|code| code.is_retriable()) {
                true => shared.state.lock().give_up(queued, error),
                false => shared
                    .state
                    .lock()
                    .finish(queued, Err(BatchFailure { records: records.clone(), ..error.into() })),
            }
            return None;
        }
        Forwarded::Held => {
            let limit = HOLD_LIMIT.max(time_limit(batch.timeout_ms) * 3 / 4);
            (limit, "The topic is being promoted or reverted, or the source of its link is slow.")
        }
        Forwarded::Unavailable(reason) => (leader_limit(batch.timeout_ms), reason.as_str()),
    };
    if queued.since.elapsed() < limit {
        return Some(queued);
    }
    if let Ok(partition) = context.services.partitions.get_for_append(batch.key.0, batch.key.1) {
        partition.note_refusal(&batch.records);
    }
    // Every client retries both errors. Only an idempotent batch may have been stored in an earlier round.
    let code = if is_idempotent(&batch.records) { Code::RequestTimedOut } else { Code::NotEnoughReplicas };
    shared.state.lock().give_up(queued, ApiError::new(code, message));
    None
}
