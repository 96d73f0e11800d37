//! The metadata quorum: a replicated log of commands, built on openraft and sled.
//!
//! [`Quorum::start`] opens `metadata.dir` and runs one member. [`Quorum::propose`] appends a command to the log and returns the
//! result of applying it. [`Quorum::image_after`] and [`Quorum::pull`] follow the log. A quorum has 1, 3 or 5 voters; brokers are
//! observers, not members.
//!
//! ```text
//!   propose ──> raft ──> log (sled, flush + fdatasync) ──┐ a majority has it
//!                │  └──> Network ──> other members ──────┤
//!                │                                       v
//!                └── snapshot file <── Machine: Image::apply ──> verdict to the proposer
//!                                          │
//!                                          └──> feed ──> brokers (older entries come from the log, after the snapshot file)
//! ```
//!
//! Members in different processes communicate through the internal port: [`PeerNetwork`] sends requests and [`serve`] handles
//! them. [`agree_on_formation`] decides whether a controller with an empty directory bootstraps the cluster or joins it,
//! [`start_or_repair`] replaces a damaged directory, and [`stay_joined`] makes the controller a voter.
//! [`RemoteQuorum`] gives a broker that is not a member access to the quorum.
//!
//! A proposal is acknowledged only after a majority has written it to sled's file and flushed the device's cache. A restart loads
//! the snapshot and replays the log after it. Out of scope: the meaning of commands, Kafka, and the transport (the [`Network`]
//! trait, with [`Router`] for members in one process).
//!
//! Public operations return boxed futures. Otherwise each crate that awaits one would compile its own copy of openraft's code.

mod admission;
mod config;
mod describe;
mod directory;
mod error;
mod exclusion;
mod feed;
mod follow;
mod history;
mod import;
mod lead;
mod level;
mod log;
mod machine;
mod membership;
mod minority;
mod network;
mod observers;
mod open;
mod pacing;
mod port;
mod quorum;
mod raft;
mod read_index;
mod retention;
mod room;
mod router;
#[cfg(test)]
mod samples;
mod silence;
mod snapshot;
mod standing;
mod start;
mod survivor;
mod transfer;
mod transport;
mod wire;
mod witness;

pub use config::{
    DISK_RESERVE_BYTES, FEED_BYTES, FEED_CHUNK, FEED_ENTRIES, Formation, MAX_COMMAND_BYTES,
    MAX_PENDING_PROPOSALS, QuorumConfig, SNAPSHOT_BYTES, Storage,
};
pub use describe::{Described, DescribedMember};
pub use directory::{divergence, has_begun, is_in_use};
pub use error::{Effect, FeedEnded, MembershipError, ProposeError, ReadIndexError, StartError};
pub use exclusion::Exclusion;
pub use feed::FeedChunk;
pub use history::Checksums;
pub use import::{create_from_image, create_in_memory};
pub use log::{MemoryStorage, StorageCopy};
pub use network::{CallError, Joining, Network, NotJoined, Peer, Request, Response};
pub use observers::Observer;
pub use port::{
    PeerNetwork, RemoteQuorum, agree_on_formation, find_duplicate, serve, start_or_repair, stay_joined,
    succeed_dead_leaders,
};
pub use quorum::{Committed, Quorum, QuorumStatus, Role};
pub use raft::{Proposal, Reply, TypeConfig};
pub use router::Router;
pub use survivor::Survivor;
pub use transfer::SnapshotPart;
