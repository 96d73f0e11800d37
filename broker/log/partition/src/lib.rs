//! The Kafka log of the partitions that this node leads.
//!
//! A [`Partition`] assigns offsets to batches, rejects duplicates, sequence gaps and stale producers, tracks leader epochs, and
//! serves Fetch, ListOffsets and OffsetForLeaderEpoch. It stores its batches in a stream. [`Partitions`] follows the metadata
//! image, and opens and closes partitions as this node gains and loses their leadership.
//!
//! ```text
//!   metadata image ──> Partitions ── opens, closes, configures ──> Partition
//!                                                                   │  config   topic configs, parsed per change
//!     append ── validate (no lock) ──> [ lock: State ── plan, patch │  state    end, epochs, producers (pure)
//!                                        offsets, Stream::append ]  │  watchers long polls, credited per commit
//!     read   ── high watermark ──> log cache | block cache | store ─┘  Stream   WAL, caches, objects
//! ```
//!
//! The state survives restarts: an upload contains a checkpoint at exactly the uploaded offset, if the batches since the previous
//! checkpoint outweigh it. A partition is opened from its last checkpoint plus the headers of the later batches.
//!
//! Entry points: [`Partitions::get`], then [`Partition::append`], [`Partition::read`] and [`LongPoll`].
//!
//! A transaction begins with its producer's first transactional batch and ends with a marker ([`Partition::end_transaction`]).
//! Until the marker is durable, read_committed consumers stop before the transaction. Fetch responses list aborted transactions,
//! so that consumers skip their records.
//!
//! Out of scope: sockets, wire messages, error codes, groups, the storage of bytes, and transaction coordination.

pub mod config;

mod aborted;
mod checkpoint;
mod compaction;
mod epochs;
mod error;
mod expiry;
mod first_batch;
mod follow;
mod forwarding;
mod fresh;
mod gaps;
mod hand_over;
mod handover_barrier;
mod handover_listener;
mod interruptions;
mod lead;
mod linked;
mod next_record;
mod offsets;
mod partition;
mod partitions;
mod producers;
mod progress;
mod read;
mod read_joined;
mod recent_rejections;
mod replay;
mod restored;
mod retention;
mod shared;
mod state;
mod ticket;
mod traffic;
mod transactions;
mod usage;
mod varint;
mod verification;
mod watch;
mod write;

pub use aborted::AbortedTransaction;
pub use aquifer_stream::{FetchDeadline, JoinedLimits};
pub use compaction::{
    Backlog, CompactionConfig, CompactionStats, Obstacle, StartCut, Uncompacted, filler, lost_filler,
};
pub use epochs::EpochStart;
pub use error::{
    AppendError, DeleteError, EndError, EpochError, LookupError, OpenError, ReadError, Unsettled,
};
pub use handover_barrier::{HandoverBarrier, HandoverGuard};
pub use handover_listener::HandoverListener;
pub use linked::LinkedLog;
pub use next_record::NextRecord;
pub use offsets::{FoundOffset, OffsetSpec};
pub use partition::{Acks, AppendRequest, Appended, Partition, PartitionId, describe};
pub use partitions::{Partitions, PartitionsConfig, ProducerConfig};
pub use producers::{MAX_PRODUCERS, REMEMBERED_BATCHES};
pub use read::{DivergingEpoch, ReadRequest, ReadResult};
pub use read_joined::JoinedRead;
pub use restored::{LogEnding, RestoredLog};
pub use ticket::CommitTicket;
pub use traffic::Traffic;
pub use transactions::ProducerView;
pub use usage::PartitionUsage;
pub use verification::{Admitted, VerificationGuard};
pub use watch::{LongPoll, Subscribed, Subscription};
