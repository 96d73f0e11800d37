//! EndTxn: commits or aborts a transaction. Responds when the decision is durable; the markers are written afterwards.

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::SourceTransaction;
use aquifer_transactions::{Producer, Protocol, TransactionError};
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use super::transactional;
use crate::call::{Answer, Call};
use crate::errors::NONE;

/// From this version on, clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// From this version on, the response has the epoch of the next transaction (KIP-890).
const EPOCHS_FROM: i16 = 5;

pub(super) fn handle(call: Call) -> Answer {
    call.peer.stall_watch().end();
    call.later(|call, request: EndTxnRequest| async move {
        let response = EndTxnResponse::default();
        match end(&call, &request).await {
            Ok(next) if call.version >= EPOCHS_FROM => {
                response.with_producer_id(ProducerId(next.id)).with_producer_epoch(next.epoch)
            }
            Ok(_) => response,
            Err(code) => response.with_error_code(code),
        }
    })
}

async fn end(call: &Call, request: &EndTxnRequest) -> Result<Producer, i16> {
    let id = request.transactional_id.as_str();
    let allowed =
        call.allow(Operation::Write, Resource::TransactionalId(id)).and_then(|()| call.transactions());
    let transactions = allowed.map_err(|failure| failure.code)?;
    let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let protocol = if call.version >= EPOCHS_FROM { Protocol::Two } else { Protocol::One };
    let ended = transactions.end(id, producer, request.committed, protocol).await;
    // An application such as Flink repeats its last commit after it has moved here from the source of a link.
    if ended == Err(TransactionError::InvalidProducerIdMapping)
        && producer.id < call.image().lowest_usable_producer()
        && let Some(links) = &call.services().links
    {
        let (commit, version) = (request.committed, call.version);
        let transaction = SourceTransaction {
            id,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            commit,
            version,
        };
        if let Some((code, id, epoch)) = links.end_transaction(transaction).await {
            return if code == NONE { Ok(Producer { id, epoch }) } else { Err(code) };
        }
    }
    ended.map_err(|error| transactional::code(error, call.version >= FENCED_FROM))
}
