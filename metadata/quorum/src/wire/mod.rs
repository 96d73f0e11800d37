//! The forms in which Raft's values are sent and stored.
//!
//! openraft may change its types in any version, but nodes of different releases must read each other's bytes. Its types are therefore
//! never serialized, and its `serde` feature is off. The names and the order of all fields and variants here are part of the format,
//! which `port/released.rs` and `log/released.rs` pin.

mod messages;
mod values;

pub(crate) use messages::{
    AppendRequest, AppendResponse, SnapshotResponse, TransferError, TransferRequest, VoteRequest,
    VoteResponse,
};
pub(crate) use values::{LogId, Membership, SnapshotMeta, Vote};
