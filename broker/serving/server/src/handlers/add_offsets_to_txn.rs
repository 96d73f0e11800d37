//! AddOffsetsToTxn: the offsets of a group will be committed as part of a transaction.

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::OFFSETS_TOPIC;
use aquifer_transactions::Producer;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::transactional;
use crate::call::{Answer, Call};
use crate::creation;
use crate::errors::NONE;

/// From this version on, clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: AddOffsetsToTxnRequest| async move {
        let code = add(&call, &request).await.map_or_else(|code| code, |()| NONE);
        if code == NONE {
            call.peer.stall_watch().set_transactional();
            call.peer.stall_watch().begin(&call.image(), &request.group_id);
        }
        AddOffsetsToTxnResponse::default().with_error_code(code)
    })
}

async fn add(call: &Call, request: &AddOffsetsToTxnRequest) -> Result<(), i16> {
    let id = request.transactional_id.as_str();
    let allowed = call
        .allow(Operation::Write, Resource::TransactionalId(id))
        .and_then(|()| call.allow(Operation::Read, Resource::Group(&request.group_id)))
        .and_then(|()| call.transactions());
    let transactions = allowed.map_err(|failure| failure.code)?;
    // After an error in this API, librdkafka aborts but keeps its producer id, so every later transaction would fail in the same
    // way. The transaction cannot commit, and the error of its next record or of its commit makes the client ask for a new id.
    if call.image().is_producer_from_before_restore(request.producer_id.0) {
        return Ok(());
    }
    // A producer looks for the group coordinator only after this request.
    creation::ensure_coordinator_topic(call, OFFSETS_TOPIC).await.map_err(|failure| failure.code)?;
    let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let joined = transactions.join_group(id, producer, &request.group_id).await;
    joined.map_err(|error| transactional::code(error, call.version >= FENCED_FROM))
}
