//! Why a request did not reach the state, or its outcome did not reach the log.

use thiserror::Error;

/// The errors common to all coordinators. The server maps each to the Kafka error code of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Refusal {
    /// Another node leads the key's partition.
    #[error("this node is not the coordinator")]
    NotCoordinator,
    /// The partition is still being read.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// The log is not accepting writes. The outcome of this write is unknown.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// The producer of a transaction was replaced by one with a newer epoch.
    #[error("the producer was fenced by a producer with a newer epoch")]
    ProducerFenced,
    /// The coordinator that ends a transaction was replaced.
    #[error("the transaction coordinator was fenced by a newer coordinator")]
    CoordinatorFenced,
    /// A record does not fit `max.message.bytes` of the internal topic: trying again would not help.
    #[error("a record exceeds max.message.bytes of the coordinator's internal topic")]
    RecordTooLarge,
}
