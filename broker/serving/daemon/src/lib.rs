//! A running node: its start and shutdown, listeners, health checks, metrics and HTTP port.
//!
//! This crate decides nothing about records or metadata. It opens the backends that the settings name, gives each layer the
//! layers below it, and stops them in the opposite order.
//!
//! ```text
//!   settings ──> quorum, metadata client, store, WAL, streams, partitions, coordinators, server ──> HTTP, console
//! ```

mod application_port;
mod conditions;
mod console;
mod disk_id;
mod disks;
pub mod file_modes;
mod forwarding;
mod health;
mod host;
mod http;
mod internal_certificate;
pub mod keys;
mod lag;
mod listeners;
mod log_levels;
pub mod logging;
mod logins;
pub mod memory;
mod metrics;
mod node;
pub mod notify;
mod port;
pub mod process;
pub mod process_use;
mod readiness;
mod resources;
mod sampling;
mod set_aside;
mod tables;

pub use aquifer_heartbeat::DuplicateNode;
pub use aquifer_lifecycle::Stop;
pub use disk_id::JoinedCluster;
pub use host::open_stores;
pub use log_levels::LogLevels;
pub use node::Node;
pub use process::{node_runtime, runtime};
pub use resources::fit_defaults;
