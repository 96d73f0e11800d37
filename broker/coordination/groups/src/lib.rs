//! Consumer groups and committed offsets: Kafka's classic group protocol on `__consumer_offsets`.
//!
//! What groups decide stands here, as a pure [`Shard`](aquifer_coordinator::Shard) per partition of that topic; the coordinator
//! under it keeps it. Knows nothing of sockets, wire versions and streams: requests come as its own structs through [`Groups`], and
//! records have the bytes that Kafka writes.
//!
//! ```text
//!   handlers ──> Groups ──> Coordinator ──> GroupShard ──┬─> GroupState  members, generations, timers
//!                                                        └─> Offsets     what was committed
//! ```

mod config;
mod error;
mod event;
mod group;
mod groups;
mod leaving;
mod offsets;
mod request;
mod schema;
mod shard;

pub use aquifer_coordinator::OFFSETS_TOPIC;
pub use config::GroupConfig;
pub use error::GroupError;
pub use groups::Groups;
pub use leaving::CHANNELS;
pub use request::{
    CommitRequest, CommitResponse, CommitResult, CommittedOffset, DeleteOffsetsRequest,
    DeleteOffsetsResponse, DescribeResponse, FetchOffsetsRequest, FetchOffsetsResponse, FetchedOffset,
    GroupDescription, GroupPhase, GroupProgress, HeartbeatRequest, JoinRefused, JoinRequest, JoinResponse,
    Joined, JoinedMember, LeaveRequest, LeaveResponse, LeavingMember, ListedGroup, MemberDescription,
    MemberLeft, OffsetToCommit, Progress, Protocol, SyncRequest, SyncResponse, Synced, TopicPartition,
};
