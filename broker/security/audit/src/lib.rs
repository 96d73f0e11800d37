//! The audit log: failed logins, denied requests and changes, as JSON lines in a file or in the systemd journal.
//!
//! ```text
//!   changes ───> queued until written ───┬──> writer task ──> file or journal
//!   refusals ──> aggregated per client ──┘         └─ on failure: changes wait, then go to the node's log
//! ```
//!
//! A full or slow disk never delays a request. This crate does not know requests, permissions or client sockets.

mod event;
mod log;
mod queue;
mod refusals;
mod target;

pub use event::{Actor, Event, Kind};
pub use log::{Audit, AuditError, AuditOptions};
