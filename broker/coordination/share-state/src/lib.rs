//! The share coordinator: the durable delivery state of share partitions, stored in `__share_group_state` (KIP-932).
//!
//! A share partition is one partition as one share group consumes it. Its state is a start offset, and the delivery state of the
//! offsets after it. Acquisition locks are not stored.
//!
//! ```text
//!   group coordinator ── create, initialize, summary, delete ──┐
//!                                                              ├─> ShareStates ──hash(key)──> shard, here or on another broker
//!   partition leader ─── read, write ──────────────────────────┘
//! ```
//!
//! A write only moves the state forward, and writes commute. A call can therefore be repeated, delayed or reordered without undoing an
//! acknowledgement. Two epochs fence writers: `read` raises the leader epoch, and `initialize` raises the state epoch.

mod batches;
mod calls;
mod error;
mod key;
mod operation;
mod progress;
mod shard;
mod share_states;
mod state;
mod topic;

pub use batches::{DeliveryState, MAX_BATCHES, StateBatch};
pub use error::ShareStateError;
pub use key::{MAX_GROUP_ID_BYTES, ShareKey};
pub use operation::{ShareState, StateSummary, StateWrite};
pub use progress::PartitionProgress;
pub use share_states::ShareStates;
pub use topic::{SHARE_STATE_TOPIC, state_topic_configs};
