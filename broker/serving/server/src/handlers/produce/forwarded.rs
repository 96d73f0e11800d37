//! Appends batches that come from a forwarding queue. The broker that received them from the client has authorized them, and has
//! charged the client's quota.

use std::collections::BTreeSet;

use aquifer_partition::{Admitted, AppendError, AppendRequest, CommitTicket, LookupError, Partition};
use aquifer_record::BatchHeader;
use aquifer_transactions::{Partitions, Producer};
use bytes::BytesMut;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    HOLD_LIMIT, IDS_FROM, append_request, durability_limit, durable, hold_limit, is_idempotent, position,
    transaction,
};
use crate::arrival;
use crate::context::Context;
use crate::errors::{ApiError, BatchFailure};
use crate::moves::codec::{Batch, Delivery, Position};

/// Why a batch was not appended.
enum NotAppended {
    /// This broker does not serve the partition now.
    NotServed,
    Failed(BatchFailure),
}

impl From<ApiError> for NotAppended {
    fn from(error: ApiError) -> Self {
        Self::Failed(error.into())
    }
}

/// Appends the batches in order. An appended batch comes with its ticket, because it may not be durable yet.
pub(crate) async fn append(context: &Context, batches: &[Batch]) -> Vec<(Delivery, Option<CommitTicket>)> {
    let began = Instant::now();
    let mut results = Vec::with_capacity(batches.len());
    let mut not_served = BTreeSet::new();
    for batch in batches {
        let result = match not_served.contains(&batch.key) {
            true => Err(NotAppended::NotServed),
            false => append_one(context, batch, began).await,
        };
        results.push(match result {
            Ok((position, ticket)) => (Delivery::Appended(position), Some(ticket)),
            Err(NotAppended::NotServed) => {
                not_served.insert(batch.key);
                (Delivery::Returned, None)
            }
            Err(NotAppended::Failed(failed)) => (Delivery::Failed(failed.failure, failed.records), None),
        });
    }
    results
}

/// Appends the batches of another broker, and waits until they are as durable as their producer requested.
pub(crate) async fn append_durably(context: &Context, batches: &[Batch]) -> Vec<Delivery> {
    let began = Instant::now();
    let _in_progress = context.moves.begin_forwarded(batches);
    let results = append(context, batches).await;
    // The sender's next round waits for this response, which slows its client down as muting the connection would.
    let pause = context.services.partitions.produce_pause();
    if !pause.is_zero() {
        sleep(pause).await;
    }
    let mut deliveries = Vec::with_capacity(batches.len());
    for (batch, (delivery, ticket)) in batches.iter().zip(results) {
        let limit = durability_limit(batch.acks, batch.timeout_ms).saturating_sub(began.elapsed());
        let late = match ticket.filter(|_| batch.acks != 0) {
            Some(ticket) => durable(ticket, limit).await,
            None => None,
        };
        deliveries.push(late.map_or(delivery, |error| Delivery::Failed(error, Vec::new())));
    }
    deliveries
}

async fn append_one(
    context: &Context,
    batch: &Batch,
    began: Instant,
) -> Result<(Position, CommitTicket), NotAppended> {
    let (partitions, (topic, index)) = (&context.services.partitions, batch.key);
    let settled = async {
        arrival::wait(context, batch.key, batch.leader_epoch).await;
        partitions.appendable(topic, index).await;
    };
    // If one of these waits times out, the lookup or the append reports the cause.
    let _ = timeout_at(began + HOLD_LIMIT, settled).await;
    let partition = partitions.get_for_append(topic, index).map_err(|error| match error {
        LookupError::NotLeader { .. } | LookupError::Opening => NotAppended::NotServed,
        // A client that names topics does not know UNKNOWN_TOPIC_ID.
        LookupError::UnknownTopicId if batch.version < IDS_FROM => {
            ApiError::from(LookupError::UnknownTopic).into()
        }
        error => ApiError::from(error).into(),
    })?;
    let admitted = verify(context, &partition, batch).await;
    let admitted = admitted.inspect_err(|_| partition.note_refusal(&batch.records))?;
    let bytes = batch.records.len();
    let until = began + hold_limit(batch.timeout_ms, is_idempotent(&batch.records), false);
    let room = timeout_at(until, partitions.reserve_wal_space(1, bytes)).await;
    let reserved_bytes = if room.is_ok() { bytes } else { 0 };
    let request = AppendRequest { admitted, reserved_bytes, ..append_request(batch.version, batch.acks, 0) };
    // The append changes the batch in place, and the original may have to be sent again.
    match partition.append(BytesMut::from(&batch.records[..]), &request) {
        Ok(appended) => {
            context.metrics.produced_bytes.add(bytes);
            Ok((position(&appended), appended.ticket))
        }
        Err(AppendError::NotLeader) => Err(NotAppended::NotServed),
        Err(error) => Err(NotAppended::Failed((&error).into())),
    }
}

/// Verifies a batch that begins a transaction in its partition. Only the leader can do so, because the result refers to its markers.
async fn verify(
    context: &Context,
    partition: &Partition,
    batch: &Batch,
) -> Result<Option<Admitted>, ApiError> {
    let header = BatchHeader::parse(&batch.records).ok().filter(BatchHeader::is_transactional);
    let Some(BatchHeader { producer_id: id, producer_epoch: epoch, .. }) = header else { return Ok(None) };
    if partition.has_transaction(id, epoch) {
        return Ok(None);
    }
    let mut partitions = Partitions::new();
    partitions.entry(partition.id().topic.to_string()).or_default().insert(batch.key.1);
    let producer = Producer { id, epoch };
    transaction::admit(context, batch.version, &batch.transactional_id, producer, partitions).await.map(Some)
}
