//! Before the first batch of a transaction is appended to a partition, the leader verifies with the coordinator that the partition is
//! part of the transaction. Otherwise the batch might never be committed or aborted.

use aquifer_partition::VerificationGuard;
use aquifer_transactions::{Partitions, Producer, TransactionError};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;

use crate::call::Call;
use crate::context::Context;
use crate::errors::{self, ApiError};

/// How partition verification works for one version of an API.
#[derive(Clone, Copy, Debug)]
pub struct VerifyOptions {
    /// Partitions are added to the transaction with their first batch (KIP-890).
    pub join: bool,
    /// The client understands TRANSACTION_ABORTABLE.
    pub knows_abortable: bool,
    /// The error code that makes the client retry.
    pub retry: Code,
}

impl Call {
    /// Verifies that `partitions`, where the producer has no open transaction yet, are part of its transaction, or adds them.
    /// The result must be passed to the append, which fails if the transaction has ended in the meantime.
    pub fn verify_partitions<'a>(
        &'a self,
        transactional_id: &'a str,
        producer: Producer,
        partitions: Partitions,
        options: VerifyOptions,
    ) -> BoxFuture<'a, Result<VerificationGuard, ApiError>> {
        Box::pin(self.context.verify_partitions(transactional_id, producer, partitions, options))
    }
}

impl Context {
    /// See [`Call::verify_partitions`].
    pub(crate) async fn verify_partitions(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: Partitions,
        options: VerifyOptions,
    ) -> Result<VerificationGuard, ApiError> {
        let transactions = self.transactions()?;
        if partitions.is_empty() || !(options.join || transactions.verifies_partitions()) {
            self.services.partitions.wait_for_cut().await;
            return Ok(self.services.partitions.verification_guard());
        }
        let admitted = transactions.admit(transactional_id, producer, partitions, options.join).await;
        admitted.map_err(|error| {
            let code = match error {
                TransactionError::ProducerFenced => Code::InvalidProducerEpoch.code(),
                TransactionError::Abortable | TransactionError::FromBeforeRestore
                    if !options.knows_abortable =>
                {
                    Code::InvalidTxnState.code()
                }
                // Java clients would resend a batch for ever after UNKNOWN_PRODUCER_ID.
                TransactionError::FromBeforeRestore => Code::TransactionAbortable.code(),
                TransactionError::ConcurrentTransactions
                | TransactionError::NotCoordinator
                | TransactionError::LoadInProgress
                | TransactionError::NotAvailable => options.retry.code(),
                error => errors::transaction_code(error),
            };
            ApiError { code, message: error.to_string() }
        })
    }
}
