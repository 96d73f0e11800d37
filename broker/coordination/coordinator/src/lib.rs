//! A coordinator: state that lives in an internal topic, kept by whoever leads its partitions.
//!
//! Consumer groups, transactions and the like differ in what they decide. How they keep it is the same, and stands here:
//!
//! ```text
//!   callers ──> Coordinator ──hash(key)──> owner task of TOPIC-N
//!                                            │ selects an event
//!                                            ├─> Shard (pure): (state, event, now) -> effects
//!                                            ├─> append to the partition ──> durable ──┐
//!   callers <── replies, never before what they tell of is durable <───────────────────┘
//! ```
//!
//! An owner reads its partition before it serves, and keeps the log short by writing the live state anew (a checkpoint in
//! place). Records of kinds that the shard does not know are kept and written again too: a newer release may have written them.
//!
//! To build one: implement [`Shard`], then [`Coordinator::start`].

mod codec;
mod coordinator;
mod offsets_log;
mod owner;
mod refusal;
mod shard;
mod supervisor;

pub use codec::{Reader, SchemaError, Writer};
pub use coordinator::{Coordinator, Parts, partition_for};
pub use offsets_log::{MarkerWrite, OFFSETS_TOPIC, OffsetsLog};
pub use refusal::Refusal;
pub use shard::{
    Effect, Effects, Event, LogRecord, Now, Replayed, ReplyId, Shard, Slice, TransactionalProducer,
};
