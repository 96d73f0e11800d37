//! The operations on a share partition, and their results. They are also the messages between brokers.

use serde::{Deserialize, Serialize};

use crate::{MAX_BATCHES, ShareKey, ShareStateError, StateBatch};

/// A write with at most this many batches travels and is appended together with other calls.
const SMALL_WRITE_BATCHES: usize = 32;

/// The stored state of a share partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareState {
    /// Must be passed to every write.
    pub state_epoch: i32,
    /// All earlier offsets are finished. It is -1 until a leader has applied `share.auto.offset.reset` and written the result.
    pub start_offset: i64,
    /// The number of acknowledged or archived offsets from the start offset on, or -1 if it is unknown.
    pub delivery_complete_count: i32,
    /// The batches from the start offset on, in order and without overlaps. An offset in no batch is available.
    pub batches: Vec<StateBatch>,
}

/// The state of a share partition without its batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSummary {
    /// See [`ShareState::state_epoch`].
    pub state_epoch: i32,
    /// The leader epoch of the last read, or -1 if no leader has read the state since it was initialized.
    pub leader_epoch: i32,
    /// See [`ShareState::start_offset`].
    pub start_offset: i64,
    /// See [`ShareState::delivery_complete_count`].
    pub delivery_complete_count: i32,
}

impl StateSummary {
    /// The number of offsets before `end_offset` that are not finished yet, if the start offset and the count are known.
    pub fn lag(&self, end_offset: i64) -> Option<i64> {
        let known = self.start_offset >= 0 && self.delivery_complete_count >= 0;
        known.then(|| {
            (end_offset - self.start_offset).saturating_sub(self.delivery_complete_count.into()).max(0)
        })
    }
}

/// A change of a share partition's state by the partition's leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateWrite {
    /// The state epoch that the leader has read.
    pub state_epoch: i32,
    /// The leader epoch with which the leader has read the state.
    pub leader_epoch: i32,
    /// The new start offset. A value below the stored start offset, such as -1, leaves it unchanged.
    pub start_offset: i64,
    /// The number of acknowledged or archived offsets from `start_offset` on. It never decreases for the same start offset.
    pub delivery_complete_count: i32,
    /// The offsets that have changed, in any order. An acknowledged or archived offset never becomes available again, and otherwise
    /// the higher delivery count wins.
    pub batches: Vec<StateBatch>,
}

/// What a caller does to one share partition. Every operation is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Create {
        state_epoch: i32,
        start_offset: i64,
    },
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    Read {
        leader_epoch: i32,
    },
    Write(StateWrite),
    /// A write with Kafka's weaker fencing, for WriteShareGroupState.
    WriteExternal(StateWrite),
    Summary,
    Delete,
}

/// An operation and its share partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) key: ShareKey,
    pub(crate) operation: Operation,
}

impl Request {
    pub(crate) fn is_valid(&self) -> bool {
        self.key.is_valid()
            && match &self.operation {
                Operation::Create { state_epoch, start_offset }
                | Operation::Initialize { state_epoch, start_offset } => {
                    *state_epoch >= 0 && *start_offset >= -1
                }
                Operation::Read { leader_epoch } => *leader_epoch >= 0,
                Operation::Write(write) | Operation::WriteExternal(write) => {
                    write.state_epoch >= 0
                        && write.leader_epoch >= 0
                        && write.batches.len() <= MAX_BATCHES
                        && write.batches.iter().all(StateBatch::is_valid)
                }
                Operation::Summary | Operation::Delete => true,
            }
    }

    /// Whether both the request and its response are small.
    pub(crate) fn is_small(&self) -> bool {
        match &self.operation {
            Operation::Read { .. } => false,
            Operation::Write(write) | Operation::WriteExternal(write) => {
                write.batches.len() <= SMALL_WRITE_BATCHES
            }
            Operation::Create { .. }
            | Operation::Initialize { .. }
            | Operation::Summary
            | Operation::Delete => true,
        }
    }
}

/// The result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done,
    State(ShareState),
    Summary(Option<StateSummary>),
}

pub(crate) type Response = Result<Outcome, ShareStateError>;
