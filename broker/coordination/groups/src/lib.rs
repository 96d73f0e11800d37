//! The group coordinator: Kafka's group protocols and committed offsets, stored in `__consumer_offsets`.
//!
//! The logic is a pure [`Shard`](aquifer_coordinator::Shard) for each partition of that topic, which `aquifer-coordinator` loads and
//! persists. This crate knows nothing of sockets, wire versions or streams: requests arrive as its own structs through [`Groups`].
//! The stored records have Kafka's format.
//!
//! ```text
//!   handlers ──> Groups ──> Coordinator ──> GroupShard ──┬─> GroupState  classic groups: members, generations, timers
//!                                                        ├─> EpochGroup  consumer, share and streams groups
//!                                                        └─> Offsets     committed offsets
//! ```

mod config;
mod consumer;
mod epochs;
mod error;
mod event;
mod group;
mod groups;
mod leaving;
mod offsets;
mod rebalances;
mod request;
mod retained;
mod schema;
mod shard;
mod share;
pub mod streams;
mod timers;

pub use aquifer_coordinator::OFFSETS_TOPIC;
pub use config::GroupConfig;
pub use consumer::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, ConsumerMemberDescription, PartitionId,
};
pub use error::{DetailedError, GroupError};
pub use groups::Groups;
pub use rebalances::{Rebalance, RebalanceHistory};
pub use request::{
    CommitRequest, CommitResponse, CommitResult, CommittedOffset, DeleteOffsetsRequest,
    DeleteOffsetsResponse, DescribeResponse, FetchOffsetsRequest, FetchOffsetsResponse, FetchedOffset,
    FetchingMember, GroupDescription, GroupKind, GroupPhase, GroupProgress, HeartbeatRequest, JoinRefused,
    JoinRequest, JoinResponse, Joined, JoinedMember, LeaveHeartbeat, LeaveRequest, LeaveResponse,
    LeavingMember, ListedGroup, MemberDescription, MemberLeft, OffsetToCommit, Progress, Protocol,
    SyncRequest, SyncResponse, Synced, TopicPartition,
};
pub use share::{
    ShareDescription, ShareGroupProgress, ShareHeartbeat, ShareHeartbeatResponse, ShareMemberDescription,
    ShareOffset, ShareProgress,
};
