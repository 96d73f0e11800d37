//! Kafka's log: the partitions that this node leads.
//!
//! A [`Partition`] gives batches their offsets, refuses duplicates, gaps and stale producers, keeps the history of
//! leader epochs, and reads for Fetch, ListOffsets and OffsetForLeaderEpoch. Its bytes are a stream's business.
//! [`Partitions`] follows the metadata image: it opens what this node leads and closes what it does not lead any more.
//!
//! ```text
//!   metadata image ──> Partitions ── opens, closes, configures ──> Partition
//!                                                                   │  config   topic configs, parsed per change
//!     append ── validate (no lock) ──> [ lock: State ── plan, patch │  state    end, epochs, producers (pure)
//!                                        offsets, Stream::append ]  │  watchers long polls, credited per commit
//!     read   ── high watermark ──> log cache | block cache | store ─┘  Stream   WAL, caches, objects
//! ```
//!
//! The state survives restarts: at each offload the stream asks for a checkpoint exactly at the cut; opening is the
//! last checkpoint plus the headers of the batches after it.
//!
//! Way in: [`Partitions::get`], then [`Partition::append`], [`Partition::read`], [`LongPoll`].
//!
//! A transaction begins with its producer's first transactional batch and ends with a marker ([`Partition::end_transaction`]). Until that is
//! durable, read_committed readers stop before it; of an aborted one they are told, so that they skip its records.
//!
//! It does not know: sockets, wire messages, error codes, groups, where bytes are kept, who coordinates transactions.

pub mod config;

mod aborted;
mod checkpoint;
mod compaction;
mod epochs;
mod error;
mod first_batch;
mod follow;
mod gaps;
mod hand_over;
mod lead;
mod moment;
mod offsets;
mod partition;
mod partitions;
mod past;
mod producers;
mod progress;
mod read;
mod refusals;
mod retention;
mod shared;
mod state;
mod ticket;
mod traffic;
mod transactions;
mod watch;

pub use aborted::{AbortedTransaction, MAX_ABORTED_TRANSACTIONS};
pub use compaction::{CompactionConfig, CompactionStats, Uncompacted, filler};
pub use epochs::EpochStart;
pub use error::{
    AppendError, DeleteError, EndError, EpochError, LookupError, OpenError, ReadError, Unsettled,
};
pub use moment::{Admitted, Moment};
pub use offsets::{FoundOffset, OffsetSpec};
pub use partition::{Acks, AppendRequest, Appended, Partition, PartitionId, describe};
pub use partitions::{Partitions, PartitionsConfig, ProducerConfig};
pub use producers::{MAX_PRODUCERS, REMEMBERED_BATCHES};
pub use read::{DivergingEpoch, ReadRequest, ReadResult};
pub use ticket::CommitTicket;
pub use traffic::Traffic;
pub use transactions::ProducerView;
pub use watch::LongPoll;
