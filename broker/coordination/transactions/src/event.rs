//! The messages between the handle, the owner task and the shard.

use aquifer_coordinator::ReplyId;

use crate::{
    TransactionError,
    transaction::{Partitions, Phase, Producer, Protocol, Transaction},
};

/// A result that may first require a new producer id, which the shard cannot allocate itself.
pub(crate) type Answer<T> = Result<ProducerOutcome<T>, TransactionError>;

#[derive(Debug, PartialEq)]
pub(crate) enum ProducerOutcome<T> {
    Done(T),
    /// Repeat the request with a new producer id.
    NeedsId,
}

/// A request to one owner.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// A producer begins to use the transactional id.
    Init { id: String, expected: Option<Producer>, timeout_ms: i32, new_id: Option<i64> },
    /// Partitions join the transaction.
    Join { id: String, producer: Producer, partitions: Partitions, protocol: Protocol },
    /// Checks that the partitions are in the transaction. Answered once the transaction's state is durable.
    Verify { id: String, producer: Producer, partitions: Partitions },
    /// The producer commits or aborts.
    End { id: String, producer: Producer, commit: bool, protocol: Protocol, new_id: Option<i64> },
    /// Returns the ended transactions that need markers, as soon as there are any. One caller at a time.
    Endings,
    /// All partitions of a transaction have their markers.
    MarkersWritten(Ending),
    /// The markers were rejected under this coordinator epoch, so the transaction must be handed out again.
    RetryMarkers(Ending),
}

impl Request {
    /// The transactional id whose previous transaction must complete before this request can run.
    pub(crate) fn waits_for(&self) -> Option<&str> {
        match self {
            Self::Init { id, .. } | Self::Join { id, .. } => Some(id),
            Self::Verify { .. }
            | Self::End { .. }
            | Self::Endings
            | Self::MarkersWritten(_)
            | Self::RetryMarkers(_) => None,
        }
    }
}

/// The response to a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    Init(Answer<Producer>),
    Join(Result<(), TransactionError>),
    Verify(Result<(), TransactionError>),
    End(Answer<Producer>),
    Endings(Vec<Ending>),
    /// The response to [`Request::MarkersWritten`] and [`Request::RetryMarkers`].
    Noted(Result<(), TransactionError>),
}

/// An ended transaction whose partitions need markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ending {
    /// The transactional id.
    pub(crate) id: String,
    /// The producer id and epoch for the markers.
    pub(crate) producer: Producer,
    pub(crate) commit: bool,
    pub(crate) protocol: Protocol,
    pub(crate) partitions: Partitions,
}

/// A read-only query.
#[derive(Debug)]
pub(crate) enum Query {
    /// As [`Request::Verify`].
    Verify {
        id: String,
        producer: Producer,
        partitions: Partitions,
    },
    Describe(String),
    List,
}

/// The result of a query.
#[derive(Debug, PartialEq)]
pub(crate) enum View {
    /// `None` if the result depends on state that is not durable yet.
    Verify(Option<Result<(), TransactionError>>),
    Describe(Option<Box<Transaction>>),
    List(Vec<ListedTransaction>),
}

/// An entry of a ListTransactions response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: String,
    /// Its producer id.
    pub producer_id: i64,
    /// The transaction's phase.
    pub phase: Phase,
    /// When it began; -1 if there was none.
    pub started_ms: i64,
}

/// An action for the owner task.
pub(crate) type Effect = aquifer_coordinator::Effect<After, Response>;

/// The action that the shard takes after the log has accepted or rejected its records.
#[derive(Debug, PartialEq)]
pub(crate) enum After {
    /// The new state of a transactional id, and the response if a caller is waiting.
    Changed { id: String, next: Box<Transaction>, reply: Option<(ReplyId, Response)> },
    /// Transactional ids that have expired.
    Expired(Vec<String>),
}
