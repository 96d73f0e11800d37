//! The audit log: who was refused, and who changed what, as lines of JSON in a file or in the journal.
//!
//! ```text
//!   changes ───> kept until they are written ──┬──> one task ──> file or journal
//!   refusals ──> folded by client ─────────────┘        └─ unwritable: changes wait, then go to the node's log
//! ```
//!
//! A full disk or a slow one holds up no request. The crate does not know: requests, rights, sockets of clients.

mod event;
mod log;
mod queue;
mod refusals;
mod target;

pub use event::{Actor, Event, Kind};
pub use log::{Audit, AuditError, AuditOptions};
