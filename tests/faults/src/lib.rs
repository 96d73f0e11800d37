//! Fault tests, which check nodes against a history of acknowledged records.
//!
//! Each test injects real faults (signals, mounts, a proxy in front of a real store, a changed clock) while
//! clients record their acknowledgements. All records are then read back and compared.
//!
//! ```text
//!   Load ── scripts/produce.py ──> node under fire ──> scripts/read.py
//!             │ "acknowledged"                              │ "there"
//!             └──────────────> History::check <─────────────┘
//! ```
//!
//! A cluster has a network of its own, whose hosts are namespaces: [`HostCluster`], [`Network`], [`ClusterFault`].
//!
//! The short form runs in CI. `AQUIFER_FAULTS=full` selects the full form: `tests/run faults --full`.

mod cgroup;
mod cluster_fault;
mod disk;
mod drive;
mod faulty;
mod history;
mod host_cluster;
mod hostile;
mod latency;
mod load;
mod network;
mod scale;
mod steady;
mod stored_metadata;
mod write_log;

pub use cgroup::Cgroup;
pub use cluster_fault::{ClusterFault, Faults};
pub use disk::{Failing, FailingDisk, SmallDisk};
pub use drive::FaultyDrive;
pub use faulty::{FalseClock, NO_SPOOL, OFFLOADING, make_store_unavailable, settled};
pub use history::{Expected, History, Kept, Loss};
pub use host_cluster::HostCluster;
pub use hostile::{Hostile, fetch, framed};
pub use latency::Latency;
pub use load::{Load, read};
pub use network::{Network, Place};
pub use scale::{Scale, asked, measured, rounds, seed};
pub use steady::{Flow, Steady, Times};
pub use stored_metadata::stored_metadata;
pub use write_log::WriteLog;
