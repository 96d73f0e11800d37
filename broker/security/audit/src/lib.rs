//! The audit log: logins, accesses, denied requests and changes, as JSON lines in a file or in the systemd journal.
//!
//! ```text
//!   changes ───> queued until written ───┬──> writer task ──> chain of MACs ──> file or journal
//!   accesses ──> counted per client ─────┤         └─ on failure: changes and accesses wait, then go to the node's log
//!   refusals ──> aggregated per client ──┘
//! ```
//!
//! A full or slow disk never delays a request. This crate does not know requests, permissions or client sockets.

mod access;
mod chain;
mod event;
mod log;
mod options;
mod queue;
mod refusals;
mod target;
mod usage;

pub use access::{ConnectionCounters, Direction};
pub use chain::{ChainKey, Verification, Verifier};
pub use event::{Actor, Event, Kind};
pub use log::Audit;
pub use options::{AuditError, AuditOptions};
pub use usage::Access;
