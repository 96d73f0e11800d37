//! The common part of all coordinators: state that is stored in an internal topic and served by the leaders of its partitions.
//!
//! The group and transaction coordinators differ in their logic, but store their state in the same way:
//!
//! ```text
//!   callers ──> Coordinator ──hash(key)──> owner task of TOPIC-N
//!                                            │ selects an event
//!                                            ├─> Shard (pure): (state, event, now) -> effects
//!                                            ├─> append to the partition ──> durable ──┐
//!   callers <── responses, only after the state that they report is durable <──────────┘
//! ```
//!
//! An owner task loads its partition before it serves requests. It keeps the log short with checkpoints: it appends the live state
//! again and deletes the records before it. Records of unknown types are preserved, because a newer release may have written them.
//!
//! To add a coordinator, implement [`Shard`] and call [`Coordinator::start`].

mod codec;
mod coordinator;
mod gateway;
mod offsets_log;
mod owner;
mod refusal;
mod shard;
mod supervisor;
#[cfg(test)]
mod tests;

pub use codec::{Reader, SchemaError, Writer};
pub use coordinator::{Coordinator, Parts, partition_for};
pub use gateway::{
    CreationMode, Forwarded, ForwardedBatch, LinkGateway, OffsetQuery, SourceCreations, SourceOffset,
    SourceRefusal, SourceTransaction, TopicCreation,
};
pub use offsets_log::{MarkerWrite, OFFSETS_TOPIC, OffsetsLog};
pub use refusal::Refusal;
pub use shard::{
    Effect, Effects, Event, LogRecord, Now, Replayed, ReplyId, Shard, Slice, TransactionalProducer,
};
