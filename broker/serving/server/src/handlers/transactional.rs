//! What the requests of transactional producers share.

use std::collections::BTreeSet;

use aquifer_image::features::{AQUIFER_VERSION, Level};
use aquifer_transactions::{Partitions, TransactionError, Transactions};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::TopicName;

use crate::dispatch::Call;
use crate::errors::{self, Failure};

/// The coordinator of transactions, unless some node may have a release that would take the records of aborted ones for committed.
pub(super) fn transactions(call: &Call) -> Result<&Transactions, Failure> {
    let level = call.context.image().level();
    if level >= Level::TRANSACTIONS {
        return Ok(&call.context.services.transactions);
    }
    // The one error that stops every client's transactional producer instead of making it retry.
    Err(Failure::new(
        Code::TransactionalIdAuthorizationFailed,
        format!(
            "Transactions need {AQUIFER_VERSION}={}, and the cluster is at {}: raise it with kafka-features.sh upgrade.",
            Level::TRANSACTIONS.0,
            level.0
        ),
    ))
}

/// The code of a refusal. Old clients know a fenced producer by another one.
pub(super) fn code(error: TransactionError, knows_fenced: bool) -> i16 {
    match error {
        TransactionError::ProducerFenced if !knows_fenced => Code::InvalidProducerEpoch.code(),
        error => errors::transaction_code(error),
    }
}

/// Partitions of a request, each once.
pub(super) fn partitions<'a>(topics: impl IntoIterator<Item = (&'a TopicName, &'a [i32])>) -> Partitions {
    let mut partitions = Partitions::new();
    for (name, indexes) in topics {
        let known: &mut BTreeSet<i32> = partitions.entry(name.to_string()).or_default();
        known.extend(indexes);
    }
    partitions
}
