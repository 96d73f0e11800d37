//! The spool: objects on brokers' disks, for the time in which the object store is away.
//!
//! ```text
//!   park(object) ──> this broker's disk and two others' ──> ParkObject ──> its commit, as if the store had it
//!                          │ read(range), from any broker                        │ the store is back
//!                          └── upkeep: copies that are missing are made again    v
//!                                                  load ─> PUT ─> MarkStored ─> the copies are deleted
//! ```
//!
//! It has two kinds of copies. A *parked* object is there whole, the metadata names its holders, and nothing else has its records.
//! An *excerpt* has those bytes of an object that it takes to open partitions. Excerpts are kept at all times, as the store may go away at
//! any moment. They are a cache: the metadata does not know them, and one that is lost is made again.
//!
//! This crate does not know what an object contains, nor the store. Begin with [`SpoolFiles::open`], then [`serve`] and [`Spool::start`].

mod config;
mod content;
mod files;
mod handover;
mod page;
mod placement;
mod remote;
mod spool;
mod status;
mod upkeep;

pub use config::{Quota, SpoolConfig};
pub use content::Excerpt;
pub use files::SpoolFiles;
pub use handover::check_handover;
pub use remote::{CHANNELS, serve};
pub use spool::{MissingCopies, ParkError, Spool, SpoolParts};
pub use status::SpoolStatus;
