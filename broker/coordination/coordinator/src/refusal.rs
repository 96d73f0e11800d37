//! Why a request did not reach the state, or its outcome did not reach the log.

use thiserror::Error;

/// What any coordinator may answer. The server maps each to the Kafka error code of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Refusal {
    /// Another node leads the key's partition.
    #[error("this node does not coordinate it")]
    NotCoordinator,
    /// The partition is still being read.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// The log takes no writes now; whether this one was taken is unknown.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// The producer of a transaction was replaced by one with a newer epoch.
    #[error("the producer was replaced by one with a newer epoch")]
    ProducerFenced,
    /// The coordinator that ends a transaction was replaced.
    #[error("the coordinator of the transaction was replaced")]
    CoordinatorFenced,
    /// A record does not fit `max.message.bytes` of the internal topic: trying again would not help.
    #[error("a record does not fit max.message.bytes of the coordinator's topic")]
    RecordTooLarge,
}
