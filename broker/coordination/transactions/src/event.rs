//! What flows between the handle, the coordinator's owner task and the pure state.

use aquifer_coordinator::ReplyId;

use crate::{
    TransactionError,
    transaction::{Partitions, Phase, Producer, Protocol, Transaction},
};

/// An answer that may first need a producer id, which the pure state cannot make.
pub(crate) type Answer<T> = Result<Answered<T>, TransactionError>;

#[derive(Debug, PartialEq)]
pub(crate) enum Answered<T> {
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
    /// Which transactions have ended whose partitions are to be told? Answered when there are any. One caller at a time.
    Endings,
    /// The partitions of a transaction were told.
    Told(Ending),
    /// They could not be told under this coordinator epoch: the transaction is to be handed out again.
    TellAgain(Ending),
}

impl Request {
    /// The transactional id whose transaction has to be ended before this can be done.
    pub(crate) fn waits_for(&self) -> Option<&str> {
        match self {
            Self::Init { id, .. } | Self::Join { id, .. } => Some(id),
            Self::Verify { .. } | Self::End { .. } | Self::Endings | Self::Told(_) | Self::TellAgain(_) => {
                None
            }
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
    /// To [`Request::Told`] and [`Request::TellAgain`].
    Noted(Result<(), TransactionError>),
}

/// A transaction whose partitions are to be told that it ended.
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
