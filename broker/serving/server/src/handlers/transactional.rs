//! Helpers for the requests of transactional producers.

use std::collections::BTreeSet;

use aquifer_image::features::{AQUIFER_VERSION, Level};
use aquifer_transactions::{Partitions, TransactionError, Transactions};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::TopicName;

use crate::call::Call;
use crate::context::Context;
use crate::errors::{self, ApiError};

impl Call {
    /// The transaction coordinator. Fails while the feature level allows nodes whose release would treat aborted records as committed.
    pub fn transactions(&self) -> Result<&Transactions, ApiError> {
        self.context.transactions()
    }
}

impl Context {
    /// See [`Call::transactions`].
    pub(crate) fn transactions(&self) -> Result<&Transactions, ApiError> {
        let level = self.image().level();
        if level >= Level::TRANSACTIONS {
            return Ok(&self.services.transactions);
        }
        // The only error that stops the transactional producer of every client instead of making it retry.
        Err(ApiError::new(
            Code::TransactionalIdAuthorizationFailed,
            format!(
                "Transactions need {AQUIFER_VERSION}={}, but the cluster is at level {}. Raise the level with `aquifer feature upgrade --all`.",
                Level::TRANSACTIONS.0,
                level.0
            ),
        ))
    }
}

/// The Kafka error code for `error`. Clients that do not know PRODUCER_FENCED get an older code.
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
