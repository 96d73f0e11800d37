//! Automatic partition reassignment when the load is uneven, and when brokers join, shut down, or are drained or decommissioned.
//!
//! ```text
//!   a broker that stops: depart ──> StopBroker ──┐
//!   an operator: DrainBroker, Decommission ──────┤
//!                                                v
//!   the active controller: start ──> MovePartitions, until it leads nothing
//!                               └──> decommissioned: its vote is taken, UnregisterBroker, no learner any more
//!                               └──> polls the brokers (serve) ──> MovePartitions, MarkDegraded, mirror swaps
//! ```
//!
//! `aquifer-controller` decides which partitions move, and the brokers perform the handover.

mod active;
mod departure;
mod handle;
mod port;
mod sampling;
#[cfg(test)]
mod tests;

pub use active::{HandoverCheck, start, voters};
pub use departure::{ForwardingActivity, depart, until_others_have_stopped};
pub use handle::BalancerHandle;
pub use port::serve;
