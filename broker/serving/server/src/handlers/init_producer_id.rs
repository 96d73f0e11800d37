//! InitProducerId: an id for an idempotent producer, or the next epoch of a transactional one.

use aquifer_access::{Operation, Resource};
use aquifer_transactions::Producer;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::transactional;
use crate::call::{Answer, Call};

/// From this version on, clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;
/// The value of an absent producer id or epoch.
const NONE_GIVEN: i16 = -1;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: InitProducerIdRequest| async move {
        let response = InitProducerIdResponse::default();
        match init(&call, &request).await {
            Ok(producer) => {
                response.with_producer_id(ProducerId(producer.id)).with_producer_epoch(producer.epoch)
            }
            Err(code) => response
                .with_error_code(code)
                .with_producer_id(ProducerId(i64::from(NONE_GIVEN)))
                .with_producer_epoch(NONE_GIVEN),
        }
    })
}

async fn init(call: &Call, request: &InitProducerIdRequest) -> Result<Producer, i16> {
    let allowed = match request.transactional_id.as_deref() {
        None => call.allow_producer_id(),
        Some(id) => call.allow(Operation::Write, Resource::TransactionalId(id)),
    };
    allowed.map_err(|failure| failure.code)?;
    let given = (request.producer_id.0 != i64::from(NONE_GIVEN), request.producer_epoch != NONE_GIVEN);
    let expected = match given {
        (true, true) => Some(Producer { id: request.producer_id.0, epoch: request.producer_epoch }),
        (false, false) => None,
        _ => return Err(Code::InvalidRequest.code()),
    };
    let Some(id) = request.transactional_id.as_deref() else {
        return match call.context.services.transactions.producer_id().await {
            Ok(id) => Ok(Producer { id, epoch: 0 }),
            Err(reason) => {
                tracing::info!(reason, "could not allocate producer ids from the metadata quorum");
                // Idempotent producers retry this error.
                Err(Code::CoordinatorLoadInProgress.code())
            }
        };
    };
    let transactions = call.transactions().map_err(|failure| failure.code)?;
    let producer = transactions.init(id, request.transaction_timeout_ms, expected).await;
    producer.map_err(|error| transactional::code(error, call.version >= FENCED_FROM))
}
