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
//! Entry points: [`Streams::open`], then [`Streams::stream`] for each partition. Offsets are `u64`, and an `end` is exclusive.

/// A point where a test can stop the uploader for good, as a kill would.
macro_rules! fault {
    ($shared:expr, $stage:ident) => {
        #[cfg(test)]
        $shared.faults.reached(crate::tests::Stage::$stage).await;
    };
}

mod batch;
mod catch_up;
mod cold;
mod config;
mod deleted;
mod error;
mod excerpts;
mod failed_mirrors;
mod fence;
pub mod format;
mod generation;
mod log_cache;
mod lost;
mod manifest;
mod marker;
mod merge;
mod mirror_replacement;
mod mirroring;
mod moved_tails;
mod open;
mod outage;
mod points;
mod read;
mod readiness;
mod reclaim;
mod recovery;
mod replace;
mod reservation;
mod rewrite;
mod roll_backoff;
mod segment;
mod shared;
mod sized_cache;
mod state_index;
mod store_set;
mod stream;
mod streams;
mod sweep;
mod takeover;
#[cfg(test)]
mod tests;
mod trim;
mod upload;
mod upload_rate;

pub use batch::{Batch, Describe, Description};
pub use cold::Scan;
pub use config::{Durability, StreamsConfig};
pub use error::{AppendError, DamagedObject, OpenError, ReadError, ShutdownError, TrimError};
pub use generation::{accept_store_state, fence_other_clusters, newest_generation, write_generation};
pub use lost::{Filler, LostRecords, LostSpool};
pub use manifest::{UnsealError, decode_manifest};
pub use marker::{Marker, until_answered, until_answered_or_missed};
pub use merge::MergePolicy;
pub use mirroring::{Connect, Mirroring};
pub use moved_tails::{CallFormerLeader, TailServer};
pub use open::StreamsParts;
pub use read::{ReadRequest, StreamRange, TimeQuery};
pub use recovery::not_offloaded;
pub use reservation::Reservation;
pub use rewrite::{Rewrite, RewriteError};
pub use shared::{JOURNAL_FOLDER, OBJECTS_PER_FOLDER, is_responsible, object_folder, object_key, object_of};
pub use store_set::StoreSet;
pub use stream::{CheckpointReply, CheckpointRequest, Lsn, NewCheckpoint, Stream, StreamOwner, WalDead};
pub use streams::{Backpressure, StreamStats, Streams};
pub use takeover::{
    Blocked, Copies, CopyError, DiscardedTail, Loss, Recoverer, TakeOverError, TakeoverOutcome,
};
