//! Streams: append, read and trim of opaque batches, over a WAL, two caches and an object store.
//!
//! A partition's records are one stream, its checkpoints another. A batch is durable once the WAL has it. It is read from memory
//! while it is recent, and uploaded to the object store in the background. This crate does not know what a batch contains, who
//! produces or consumes, or which broker leads which partition.
//!
//! ```text
//!   Stream::append ──> log cache ──────────────────────────┐ read
//!        │                 │ cut at a Checkpoint           ├──────> Stream::read
//!        v                 v                               │
//!       WAL            uploader ──> object ──> block cache ┘
//!        ^                 │ PrepareObjects, PUT, CommitObject
//!        └──── trim ───────┘ only from the applied commit
//! ```
//!
//! While the store is away the uploader parks its objects in the spool, on brokers' disks, and commits them all the same. They are read
//! from there, and uploaded when the store is back.
//!
//! With [`Durability::Store`] a record is durable, and can be read, once it is in a committed object. The WAL is only a buffer then.
//!
//! Begin with [`Streams::open`], then [`Streams::stream`] for each partition. Offsets are `u64`, and an `end` is exclusive.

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
mod error;
mod excerpts;
mod failed_mirrors;
mod fence;
pub mod format;
mod generation;
mod log_cache;
mod lost;
mod marker;
mod merge;
mod mirroring;
mod open;
mod outage;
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
pub use generation::accept_store_state;
pub use lost::{Filler, LostRecords, LostSpool};
pub use marker::{until_answered, until_answered_or_missed};
pub use mirroring::{Connect, Mirroring};
pub use open::StreamsParts;
pub use read::{ReadRequest, StreamRange, TimeQuery};
pub use recovery::not_offloaded;
pub use reservation::Reservation;
pub use rewrite::{Rewrite, RewriteError};
pub use stream::{Checkpoint, Lsn, Stream, WalDead};
pub use streams::{Backpressure, StreamStats, Streams};
pub use takeover::{Blocked, Copies, CopyError, GivenUp, Loss, Recoverer, TakeOverError, Taken};
