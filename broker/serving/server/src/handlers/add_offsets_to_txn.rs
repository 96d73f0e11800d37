//! AddOffsetsToTxn: the offsets of a group will be committed as part of a transaction.

use aquifer_access::{Operation, Resource};
use aquifer_transactions::Producer;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::transactional;
use crate::dispatch::{Answer, Call};
use crate::errors::NONE;

/// From here on clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: AddOffsetsToTxnRequest| async move {
        let code = add(&call, &request).await.map_or_else(|code| code, |()| NONE);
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
    let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let joined = transactions.join_group(id, producer, &request.group_id).await;
    joined.map_err(|error| transactional::code(error, call.version >= FENCED_FROM))
}
