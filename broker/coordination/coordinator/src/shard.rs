//! [`Shard`]: what a coordinator of some kind decides, and what flows between it and its owner task.

use std::sync::Arc;

use aquifer_image::Image;
use aquifer_partition::VerificationGuard;
use aquifer_record::EndMarker;
use bytes::Bytes;
use uuid::Uuid;

use crate::{Refusal, SchemaError};

/// The pure state of one partition of an internal topic: (state, event, now) -> effects. The owner task calls it for one event at a
/// time and carries the effects out in order, before the next event.
pub trait Shard: Sized + Send + 'static {
    /// What callers want done, or to be told once it is durable.
    type Request: Send;
    /// The answer in kind.
    type Response: Send;
    /// What callers only look at.
    type Query: Send;
    /// What they see.
    type View: Send;
    /// What the state wants to do once the log took its records, or refused them.
    type After: Send;

    /// Takes in one record of the log, in order. An error ends the load.
    fn replay(&mut self, record: &LogRecord, now: Now) -> Result<Replayed, SchemaError>;

    /// Takes in one record of a producer's open transaction: it counts if that is committed.
    fn replay_open(
        &mut self,
        _producer_id: i64,
        _record: &LogRecord,
        _now: Now,
    ) -> Result<Replayed, SchemaError> {
        Ok(Replayed::Unknown)
    }

    /// The log has the end of a producer's transaction. It may have none of its records any more.
    fn replay_end(&mut self, _producer_id: i64, _commit: bool, _now: Now) {}

    /// The whole log was read: time begins to count. `topics` is the metadata from before that.
    fn loaded(&mut self, topics: &Arc<Image>, now: Now) -> Effects<Self>;

    /// Topics, partitions, features, configs or ACLs have changed: `topics` replaces `before`.
    fn topics_changed(&mut self, before: &Arc<Image>, topics: &Arc<Image>, now: Now) -> Effects<Self>;

    /// Decides on one request.
    fn apply(&mut self, event: Event<Self::Request>, now: Now) -> Effects<Self>;

    /// Answers at once, also while the log takes nothing: nothing is written for it, and nothing waited for.
    fn look(&self, query: Self::Query, now: Now) -> Self::View;

    /// Whether the records of this request may share a batch with those of other such requests. It is then decided before
    /// [`written`](Self::written) was called for them.
    fn shares_batch(_request: &Self::Request) -> bool {
        false
    }

    /// The log took the records of an earlier [`Effect::Write`], which end at an offset, or refused them.
    fn written(&mut self, after: Self::After, taken: Result<i64, Refusal>, now: Now) -> Effects<Self>;

    /// When [`tick`](Self::tick) is due next, by [`Now::timer_ms`].
    fn next_ms(&self) -> Option<i64>;

    /// What is due. Called again after its effects were carried out, until it returns none.
    fn tick(&mut self, now: Now) -> Effects<Self>;

    /// About how many bytes the records of [`slice`](Self::slice) have in all.
    fn live_bytes(&self) -> usize;

    /// The present state as records: some whole keys after `after`, until `max_bytes` are reached; one key at least.
    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice;
}

/// The effects of a shard's decision.
pub type Effects<S> = Vec<Effect<<S as Shard>::After, <S as Shard>::Response>>;

/// What the owner is to do.
#[derive(Debug, PartialEq)]
pub enum Effect<After, Response> {
    /// Append the records as one batch, then tell the state through `after` whether the log took them.
    Write {
        /// In this order.
        records: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// The same in a transaction, which begins if the producer has none open here.
    WriteOpen {
        /// Whose.
        producer: TransactionalProducer,
        /// In this order.
        records: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// Append the end of a producer's transaction, then tell the state through `after` whether the log took it.
    End {
        /// What to write.
        marker: EndMarker,
        /// The level of `transaction.version` that it was decided by.
        transaction_version: i16,
        /// Records that count with the transaction: they go before its end, and only if the log takes that.
        before: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// Answer, but not before everything written so far is durable.
    Reply {
        /// Whom.
        to: ReplyId,
        /// With what.
        response: Response,
    },
}

/// The producer of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// Its id.
    pub id: i64,
    /// Its epoch: an older one is refused.
    pub epoch: i16,
    /// When the coordinator of the transaction was asked, which said that it is open. If it has ended since, no other one begins.
    pub admitted: VerificationGuard,
}

/// A request with what the pure state may not make itself.
#[derive(Debug)]
pub struct Event<Request> {
    /// What is asked.
    pub request: Request,
    /// Where the answer goes.
    pub reply: ReplyId,
    /// Fresh randomness, for a new id.
    pub uuid: Uuid,
}

/// Stands for a waiting caller inside the pure state; the owner maps it to the channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyId(pub u64);

/// What it is like outside of the pure state. `wall_ms` goes into records, `timer_ms` drives timeouts and never jumps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// Milliseconds since the owner began.
    pub timer_ms: i64,
    /// All records below this offset are durable.
    pub durable: i64,
    /// Grows when a checkpoint begins and when it ends: it is odd while old records are being written anew.
    pub checkpoint: u64,
}

/// A record of the internal topic; no value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// Its first two bytes are a version that says of what kind the record is.
    pub key: Bytes,
    /// Begins with the version of its own format.
    pub value: Option<Bytes>,
}

impl LogRecord {
    /// About what it takes in a batch.
    pub fn size(&self) -> usize {
        /// Lengths and deltas of a record, at most.
        const OVERHEAD: usize = 24;
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + OVERHEAD
    }
}

/// What became of a record that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replayed {
    /// It is in the state.
    Known,
    /// Its key is of a kind that this release does not know. The owner keeps the record as it is.
    Unknown,
}

/// A part of the state as records, and where to go on.
#[derive(Debug)]
pub struct Slice {
    /// The records.
    pub records: Vec<LogRecord>,
    /// The last key in the slice; `None` if there was nothing left.
    pub last: Option<String>,
}
