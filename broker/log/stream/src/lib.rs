//! Streams: append, read and trim of opaque batches, over a WAL, two caches and an object store.
//!
//! A partition's records form one stream, and its checkpoints another. A batch is durable once it is in the WAL. It is read from
//! memory while it is recent, and uploaded to the object store in the background. This crate is independent of the contents of
//! batches, of producers and consumers, and of partition leadership.
//!
//! ```text
//!   Stream::append ──> log cache ──────────────────────────┐ read
//!        │                 │ cut at a checkpoint           ├──────> Stream::read
//!        v                 v                               │
//!       WAL            uploader ──> object ──> block cache ┘
//!        ^                 │ PrepareObjects, PUT, CommitObject
//!        └──── trim ───────┘ only from the applied commit
//! ```
//!
//! While the object store is unavailable, the uploader writes its objects to the spool on the brokers' disks and commits them as
//! usual. They are read from the spool, and uploaded when the object store is available again.
//!
//! With [`Durability::Store`], a record is durable and readable once it is in a committed object, and the WAL is only a buffer.
//!
//! `aquifer-tier` writes and reads the objects, and `aquifer-maintenance` merges and deletes them.
//!
//! Entry points: [`Streams::open`], then [`Streams::stream`] for each partition. Offsets are `u64`, and an `end` is exclusive.

/// A point at which a test can stop the uploader permanently, as a kill would.
macro_rules! fault {
    ($shared:expr, $stage:ident) => {
        #[cfg(test)]
        $shared.faults.reached(crate::tests::Stage::$stage).await;
    };
}

mod catch_up;
mod cold;
mod description;
mod error;
mod excerpts;
mod failed_mirrors;
mod gauges;
mod growth_delay;
mod log_cache;
mod lost;
mod mirror_replacement;
mod mirroring;
mod moved_tails;
mod open;
mod points;
mod progress;
mod read;
mod readiness;
mod recovery;
mod reservation;
mod retiring;
mod rewrite;
mod roll_backoff;
mod scrub;
mod segment;
mod shared;
mod signals;
mod state_index;
mod stream;
mod streams;
mod takeover;
#[cfg(test)]
mod tests;
mod trim;
mod trim_sealed;
mod upload;
mod upload_rate;

// These types are part of the signatures of this crate, so its users need no further dependency.
pub use aquifer_format::{Batch, Header};
pub use aquifer_tier::{Durability, MergePolicy, ReadError, StoreSet, StreamsConfig, object_key};

pub use cold::deadline::FetchDeadline;
pub use cold::joined::{JoinedLimits, Portion};
pub use cold::scan::Scan;
pub use description::{Describe, Description};
pub use error::{AppendError, OpenError, ShutdownError, TrimError};
pub use gauges::Backpressure;
pub use growth_delay::Responds;
pub use lost::{Filler, LostRecords, LostSpool};
pub use mirroring::{Connect, Mirroring};
pub use moved_tails::CallFormerLeader;
pub use moved_tails::exchange::TailServer;
pub use open::StreamsParts;
pub use progress::{check_metadata_age, wal_config};
pub use read::{ReadRequest, StreamRange, TimeQuery};
pub use readiness::CommitProgress;
pub use recovery::not_offloaded;
pub use reservation::Reservation;
pub use rewrite::{Rewrite, RewriteError};
pub use stream::{CheckpointReply, CheckpointRequest, Lsn, NewCheckpoint, Stream, StreamOwner, WalDead};
pub use streams::{StreamStats, Streams};
pub use takeover::{
    Blocked, Copies, CopyError, DiscardedTail, Loss, Recoverer, TakeOverError, TakeoverOutcome,
};
