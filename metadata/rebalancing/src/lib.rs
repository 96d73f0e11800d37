//! Automatic partition reassignment when brokers join, shut down, or are drained or decommissioned.
//!
//! ```text
//!   a broker that stops: depart ──> StopBroker ──┐
//!   an operator: DrainBroker, Decommission ──────┤
//!                                                v
//!   the active controller: start ──> MovePartitions, until it leads nothing
//!                               └──> decommissioned: its vote is taken, UnregisterBroker, no learner any more
//! ```
//!
//! `aquifer-controller` decides which partitions move, and the brokers perform the handover.

mod active;
mod departure;

pub use active::{HandoverCheck, start, voters};
pub use departure::{ForwardingActivity, depart, until_others_have_stopped};
