//! Why a request about a transaction was refused.

use aquifer_coordinator::Refusal;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Why a request was rejected. The server maps each variant to the Kafka error code of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum TransactionError {
    /// The transactional id is empty, or longer than a record can hold.
    #[error("the transactional id is empty or longer than 16 KiB")]
    InvalidRequest,
    /// The time-out is not positive, or longer than `transaction.max.timeout.ms`.
    #[error("the transaction timeout is not between 1 and transaction.max.timeout.ms")]
    InvalidTimeout,
    /// The previous transaction is still being completed. The client should retry.
    #[error("the previous transaction is still being committed or aborted")]
    ConcurrentTransactions,
    /// A newer producer has this transactional id, or the coordinator has aborted the producer's transaction.
    #[error(
        "the producer was fenced by a newer producer with the same transactional id, or its transaction timed out"
    )]
    ProducerFenced,
    /// The transactional id has another producer id, or none.
    #[error("the producer id does not belong to the transactional id")]
    InvalidProducerIdMapping,
    /// The request is invalid in the transaction's current state.
    #[error("the operation is not allowed in the current state of the transaction")]
    InvalidState,
    /// The partition is not in the transaction: the producer should abort it.
    #[error("the partition is not part of the transaction; abort the transaction")]
    Abortable,
    /// No such transactional id.
    #[error("the transactional id does not exist")]
    NotFound,
    /// Another broker coordinates this transactional id.
    #[error("this broker is not the coordinator of the transactional id")]
    NotCoordinator,
    /// The coordinator is still reading its partition of `__transaction_state`.
    #[error("the transaction coordinator is loading")]
    LoadInProgress,
    /// The coordinator cannot be reached, or its log refuses writes.
    #[error("the transaction coordinator is not available")]
    NotAvailable,
    /// The transaction has more partitions than a record of `__transaction_state` can name.
    #[error(
        "the transaction has too many partitions: its state record exceeds max.message.bytes of __transaction_state"
    )]
    RecordTooLarge,
    /// The cluster may have lost records of this producer's transaction. (UNKNOWN_PRODUCER_ID)
    #[error("the producer id was assigned before the cluster was restored; abort the transaction")]
    FromBeforeRestore,
    /// An undelete has aborted the transaction's records in one topic. (UNKNOWN_PRODUCER_ID)
    #[error("a topic of the transaction was deleted and undeleted; abort the transaction")]
    TopicUndeleted,
}

impl From<Refusal> for TransactionError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotCoordinator => Self::NotCoordinator,
            Refusal::LoadInProgress => Self::LoadInProgress,
            Refusal::NotAvailable => Self::NotAvailable,
            Refusal::RecordTooLarge => Self::RecordTooLarge,
            // This coordinator's own records are never transactional.
            Refusal::ProducerFenced | Refusal::CoordinatorFenced => Self::NotAvailable,
        }
    }
}
