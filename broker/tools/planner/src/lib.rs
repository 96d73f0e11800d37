//! Sizes a cluster for a load, and sizes Apache Kafka for the same load. Pure.
//!
//! ```text
//!   Site ──> Flow: uploads, merges, requests and objects on N brokers ──┐
//!     │      Limits: the share of each resource that the flow uses  <───┴── the smallest N that fits ──> Plan
//!     └────> the same load on Kafka, with and without tiered storage, and the cost of all three
//! ```
//!
//! Sizes are in bytes, rates are per second and times are in seconds. `docs/start/sizing.md` has the formulas and their accuracy.

mod broker;
mod cache;
mod comparison;
mod flow;
mod limits;
mod memory;
mod metadata;
mod plan;
mod site;
#[cfg(test)]
mod tests;
pub mod units;

pub use cache::{CacheConflict, DiskCache};
pub use comparison::{Alternative, System};
pub use flow::{Flow, Requests};
pub use limits::{Limit, Resource};
pub use memory::Memory;
pub use metadata::Metadata;
pub use plan::{NameNode, Plan, Setting};
pub use site::{Host, Kafka, Load, Prices, Site, Store, StoreKind, Tuning};
