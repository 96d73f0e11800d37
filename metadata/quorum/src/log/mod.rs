//! Raft's log: one adaptor to openraft's contract over two backends, sled and memory.
//!
//! ```text
//!   openraft ── append(entries, callback) ──> RaftLog ── write (visible, ordered) ──> LogBackend
//!                                                │                                      ▲
//!                                                └─ callbacks ─> sync task ── sync ─────┘
//!                                  one sync answers every callback that waits when it begins
//! ```

mod backend;
mod entry;
mod large;
mod memory;
mod sizes;
mod sled;
mod store;
mod sync;
mod view;
mod watched;

pub(crate) use self::sled::PAGES;
pub(crate) use backend::LogBackend;
pub(crate) use entry::{EntryError, FORMAT};
pub(crate) use large::open_on_disk;
pub use memory::{MemoryStorage, StorageCopy};
pub(crate) use sizes::EntrySizes;
pub(crate) use store::RaftLog;
pub(crate) use view::LogView;
pub(crate) use watched::Watched;

#[cfg(test)]
mod history;
#[cfg(test)]
mod released;
#[cfg(test)]
mod tests;
