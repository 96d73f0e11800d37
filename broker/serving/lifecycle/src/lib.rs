//! The order in which the layers of a node start and stop.
//!
//! That order is a safety rule, so it exists once: the daemon runs it on real disks and sockets, and the simulation runs it on
//! simulated ones. A [`Host`] supplies what differs between the two.
//!
//! ```text
//!   quorum::start_member ──> open_broker ──> OpenBroker::announce ──> Layers::stop
//! ```

pub mod clocks;
mod config;
mod host;
mod load_meter;
mod mirrors;
mod progress;
pub mod quorum;
mod repair;
mod restored;
mod self_test;
mod spool;
mod start;
mod stop;
mod tails;
mod tasks;
mod unmirrored;

pub use aquifer_spool::{CacheDirectory, CacheFiles, DiskCache, SpoolConfig};
pub use config::{BrokerConfig, SpoolSettings, WalMode};
pub use host::{Directory, Host, Opened, identity};
pub use load_meter::LoadMeter;
pub use progress::logging_waits;
pub use start::{Broker, BrokerDeps, OpenBroker, open_broker};
pub use stop::{Layers, Stop};
pub use tasks::Tasks;

/// The result of a step of a start or a stop. The error is that of the layer that failed, and it is meant for the operator.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
