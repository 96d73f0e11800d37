//! The ids and epochs of an Aquifer cluster. Each is a distinct type, so that they cannot be confused.
//!
//! This crate has no I/O, no async code and no rules about the entities that the ids identify. All ids are small, `Copy`, ordered
//! and hashable. They are serialized as plain numbers, and displayed in the format that users and Kafka's tools expect.
//!
//! ```text
//!   raft log index ──> LogIndex ──┬─> BrokerEpoch   the entry that registered the broker
//!                                 └─> SegmentId     the entry that opened the WAL segment
//!   counters in the image ────────┬─> StreamId, ObjectId, ProducerId
//!                                 └─> LeaderEpoch   per partition
//!   chosen by the operator ────────── NodeId
//!   drawn at random ───────────────── ClusterId, TopicId, DiskId, StoreId   (128 bit, base64 as Kafka shows them)
//! ```
//!
//! The reports of the balancer, such as [`BalanceStatus`], are defined here so that tools do not depend on the metadata image.

mod balance;
mod base64_uuid;
mod counted;
mod escape;
mod number;
mod pattern;
pub mod restores;
pub mod tables;
mod time;

pub use balance::{
    BalancePlan, BalanceState, BalanceStatus, BrokerLoad, BrokerVitals, Exclusion, LoadSample, Move,
    MoveReason, MoveSubject, PartitionLoad, PlannedBroker, Rates, RecentMove, Symptom,
};
pub use base64_uuid::{ClusterId, DiskId, InvalidId, StoreId, TopicId};
pub use counted::Counted;
pub use escape::{printable, single_line};
pub use number::{BrokerEpoch, LeaderEpoch, LogIndex, NodeId, ObjectId, ProducerId, SegmentId, StreamId};
pub use pattern::matches_pattern;
pub use time::time_text;
