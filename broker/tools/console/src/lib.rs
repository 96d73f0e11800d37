//! The web console: a cluster as pages for a browser.
//!
//! ```text
//!   browser ── GET, POST ──> Console ──┬── Sessions: who has signed in, and for how long
//!                                      ├── pages ── kafka-client ──> brokers, which know rights, quotas and errors
//!                                      └── Host ──> the node: drain, readiness, its numbers over time
//! ```
//!
//! Every page is whole when it leaves here; the script only keeps it up to date. What comes from the cluster stays text, because
//! templates escape it. The crate does not know: sockets, TLS, where numbers come from.

mod admission;
mod attempts;
mod chart;
mod clients;
mod console;
mod fields;
mod format;
mod history;
mod host;
mod lags;
mod layout;
mod pages;
mod reply;
mod sessions;

pub use admission::{Entrance, Visitor};
pub use attempts::Delay;
pub use console::{Console, PATH};
pub use history::{Counters, History, Point, SAMPLE_EVERY, shown};
pub use host::{Host, NodeChange, NodeReport};
pub use lags::Lags;
