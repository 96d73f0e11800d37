//! What flows between the handle, the coordinator's owner task and the pure state.

use aquifer_coordinator::ReplyId;

use crate::{
    TransactionError,
    transaction::{Partitions, Phase, Producer, Protocol, Transaction},
};

/// An answer that may first need a producer id, which the pure state cannot make.
pub(crate) type Answer<T> = Result<ProducerOutcome<T>, TransactionError>;

#[derive(Debug, PartialEq)]
pub(crate) enum ProducerOutcome<T> {
    Done(T),
    /// Ask again, with a new producer id.
    NeedsId,
}

/// A request to one owner.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// A producer begins to use the transactional id.
    Init { id: String, expected: Option<Producer>, timeout_ms: i32, new_id: Option<i64> },
    /// Partitions join the transaction.
    Join { id: String, producer: Producer, partitions: Partitions, protocol: Protocol },
    /// Are the partitions in the transaction? Answered when the log has what the answer rests on.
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
    /// The transactional id whose transaction has to be ended before this can be done.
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

/// The answer in kind.
#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    Init(Answer<Producer>),
    Join(Result<(), TransactionError>),
    Verify(Result<(), TransactionError>),
    End(Answer<Producer>),
    Endings(Vec<Ending>),
    /// To [`Request::MarkersWritten`] and [`Request::RetryMarkers`].
    Noted(Result<(), TransactionError>),
}

/// An ended transaction whose partitions need markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ending {
    /// The transactional id.
    pub(crate) id: String,
    /// As the markers name it.
    pub(crate) producer: Producer,
    pub(crate) commit: bool,
    pub(crate) protocol: Protocol,
    pub(crate) partitions: Partitions,
}

/// What is only looked at.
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

/// What is seen.
#[derive(Debug, PartialEq)]
pub(crate) enum View {
    /// `None` if the answer rests on what is on its way to the disk.
    Verify(Option<Result<(), TransactionError>>),
    Describe(Option<Box<Transaction>>),
    List(Vec<ListedTransaction>),
}

/// One line of ListTransactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: String,
    /// Its producer id.
    pub producer_id: i64,
    /// Where the transaction stands.
    pub phase: Phase,
    /// When it began; -1 if there was none.
    pub started_ms: i64,
}

/// What the owner is to do.
pub(crate) type Effect = aquifer_coordinator::Effect<After, Response>;

/// What the state wants to do once the log took its records, or refused them.
#[derive(Debug, PartialEq)]
pub(crate) enum After {
    /// The new state of a transactional id, and the answer if somebody waits for one.
    Changed { id: String, next: Box<Transaction>, reply: Option<(ReplyId, Response)> },
    /// Transactional ids that nobody uses any more.
    Expired(Vec<String>),
}
