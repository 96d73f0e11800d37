//! [`Shard`], the logic of a coordinator, and the types that it exchanges with its owner task.

use std::sync::Arc;

use aquifer_image::Image;
use aquifer_partition::VerificationGuard;
use aquifer_record::EndMarker;
use aquifer_types::TopicId;
use bytes::Bytes;
use uuid::Uuid;

use crate::{Refusal, SchemaError};

/// The pure state of one partition of an internal topic: (state, event, now) -> effects. The owner task calls it for one event at a
/// time and carries the effects out in order, before the next event.
pub trait Shard: Sized + Send + 'static {
    /// An operation whose response waits until the state is durable.
    type Request: Send;
    /// The response to a request.
    type Response: Send;
    /// A read-only query.
    type Query: Send;
    /// The result of a query.
    type View: Send;
    /// The action that the shard takes after the log has accepted or rejected its records.
    type After: Send;

    /// Replays one record, in log order. An error aborts the load.
    fn replay(&mut self, record: &LogRecord, now: Now) -> Result<Replayed, SchemaError>;

    /// Replays a record of an open transaction. It takes effect if the transaction commits.
    fn replay_open(
        &mut self,
        _producer_id: i64,
        _record: &LogRecord,
        _now: Now,
    ) -> Result<Replayed, SchemaError> {
        Ok(Replayed::Unknown)
    }

    /// Replays a transaction marker. The transaction's records may no longer be in the log.
    fn replay_end(&mut self, _producer_id: i64, _commit: bool, _now: Now) {}

    /// A restore or a forced quorum followed the records replayed so far, and may have lost writes that clients know. Every load calls
    /// this at the same position, until a checkpoint has replaced these records.
    fn replay_recovery(&mut self, _now: Now) {}

    /// Called after the whole log has been read, to start the timers. `topics` is the image from before the
    /// load.
    fn loaded(&mut self, topics: &Arc<Image>, now: Now) -> Effects<Self>;

    /// Topics, partitions, features, configs or ACLs have changed: `topics` replaces `before`.
    fn topics_changed(&mut self, before: &Arc<Image>, topics: &Arc<Image>, now: Now) -> Effects<Self>;

    /// Applies one request, and returns its effects.
    fn apply(&mut self, event: Event<Self::Request>, now: Now) -> Effects<Self>;

    /// Answers a query immediately, even while the log is stalled. A query neither writes nor waits.
    fn run_query(&self, query: Self::Query, now: Now) -> Self::View;

    /// Whether this request's records may share a batch with those of similar requests. If so, it is applied
    /// before [`written`](Self::written) has been called for the earlier requests.
    fn shares_batch(_request: &Self::Request) -> bool {
        false
    }

    /// Reports the result of an earlier [`Effect::Write`]: the end offset of its records, or their rejection.
    fn written(&mut self, after: Self::After, taken: Result<i64, Refusal>, now: Now) -> Effects<Self>;

    /// When [`tick`](Self::tick) is due next, by [`Now::timer_ms`].
    fn next_ms(&self) -> Option<i64>;

    /// Handles expired timers. The owner executes the effects and calls it again, until it returns none.
    fn tick(&mut self, now: Now) -> Effects<Self>;

    /// About how many bytes the records of [`slice`](Self::slice) have in all.
    fn live_bytes(&self) -> usize;

    /// Encodes a part of the current state as records: at least one whole key after `after`, and further keys
    /// until `max_bytes` is reached.
    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice;
}

/// The effects of a shard's decision.
pub type Effects<S> = Vec<Effect<<S as Shard>::After, <S as Shard>::Response>>;

/// An action for the owner task.
#[derive(Debug, PartialEq)]
pub enum Effect<After, Response> {
    /// Append the records as one batch, and report the result to the shard with `after`.
    Write {
        /// The records, in order.
        records: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// Append the records in a transaction, which begins if the producer has none open here.
    WriteOpen {
        /// The transaction's producer.
        producer: TransactionalProducer,
        /// The records, in order.
        records: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// Append a transaction marker, and report the result to the shard with `after`.
    End {
        /// The marker.
        marker: EndMarker,
        /// The `transaction.version` under which the transaction ended.
        transaction_version: i16,
        /// Records that take effect with the transaction. They are written before the marker, and only if the
        /// marker is acceptable.
        before: Vec<LogRecord>,
        /// Handed back to [`Shard::written`].
        after: After,
    },
    /// Send a reply once all records written so far are durable.
    Reply {
        /// The waiting caller.
        to: ReplyId,
        /// The response.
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
    /// The guard under which the transaction was verified as open. If it has ended since, the write cannot
    /// begin a new transaction.
    pub admitted: VerificationGuard,
}

/// A request, with the inputs that a pure state machine cannot generate itself.
#[derive(Debug)]
pub struct Event<Request> {
    /// The request.
    pub request: Request,
    /// Identifies the caller for the response.
    pub reply: ReplyId,
    /// Fresh randomness, for a new id.
    pub uuid: Uuid,
}

/// Stands for a waiting caller inside the pure state; the owner maps it to the channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyId(pub u64);

/// The time and the log's progress, as inputs to the pure state. `wall_ms` is stored in records; `timer_ms`
/// drives timeouts and never jumps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// The time by which state may be deleted. It is before `wall_ms` while the time is uncertain.
    pub expiry_ms: i64,
    /// Milliseconds since the owner began.
    pub timer_ms: i64,
    /// All records below this offset are durable.
    pub durable: i64,
    /// Incremented when a checkpoint begins and when it ends, so it is odd while records are being rewritten.
    pub checkpoint: u64,
}

/// A record of the internal topic. A record without a value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// The key, whose first two bytes identify the record's type.
    pub key: Bytes,
    /// Begins with the version of its own format.
    pub value: Option<Bytes>,
    /// The id of the topic that the key names. It is stored in a record header, which Kafka's tools ignore.
    pub topic_id: Option<TopicId>,
}

impl LogRecord {
    /// The name of the header with the 16 bytes of [`Self::topic_id`].
    pub(crate) const TOPIC_ID_HEADER: &str = "topic_id";

    /// A record without a header.
    pub fn new(key: Bytes, value: Option<Bytes>) -> Self {
        Self { key, value, topic_id: None }
    }

    /// The record's approximate size in a batch.
    pub fn size(&self) -> usize {
        /// An upper bound for a record's length and delta fields.
        const OVERHEAD: usize = 24;
        let header = self.topic_id.map_or(0, |id| 2 + Self::TOPIC_ID_HEADER.len() + id.0.as_bytes().len());
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + header + OVERHEAD
    }
}

/// The result of replaying a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replayed {
    /// The record was applied to the state.
    Known,
    /// Its key is of a kind that this release does not know. The owner keeps the record as it is.
    Unknown,
}

/// A part of the state as records, and the position at which to continue.
#[derive(Debug)]
pub struct Slice {
    /// The records.
    pub records: Vec<LogRecord>,
    /// The last key in the slice; `None` if there was nothing left.
    pub last: Option<String>,
}
