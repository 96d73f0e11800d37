//! Broker failure detection: heartbeats, tests, probes and fencing.
//!
//! Each broker runs a [`Heart`]. Each controller runs [`start_controller`], which acts only while that controller leads the
//! metadata quorum. [`Port`] is the internal port, which carries all traffic between the nodes of a cluster.
//!
//! ```text
//!   Heart ──> HEARTBEAT ──> active controller: Liveness ── silent for a session ──> FenceBroker
//!     ^                                        Fitness ─── alone fails a test ────> MarkDegraded, FenceBroker
//!     └── results of the tests: ECHO, and those of other layers
//!
//!   Peers::gone ── its connections broke ──> probe: refused, or another process ──> FenceBroker
//! ```
//!
//! Out of scope: the effect of fencing on partitions, and opening the port.

mod active;
mod duplicate;
mod echo;
mod heart;
mod isolation;
mod messages;
mod pending;
mod port;

pub use active::start_controller;
pub use duplicate::{DuplicateNode, until_node_id_is_free};
pub use echo::{serve_echo, until_network_works};
pub use heart::{Heart, Pulse};
pub use port::{Port, address, instance};
