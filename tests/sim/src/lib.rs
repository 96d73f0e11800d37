//! A whole cluster in one thread, from one seed.
//!
//! Metadata quorum, heartbeats, brokers with their WAL, streams, partitions and group coordinators run as they are, on simulated
//! disks, network, store and clocks. From the seed follow the cluster's shape, what clients do, what goes wrong and when: the same seed gives
//! the same run, to the last line of its trace.
//!
//! ```text
//!   seed ──> Scenario ──> World: machines ── supervisor ──> Process (quorum, WAL, spool, streams, partitions, groups)
//!                           │       disk, metadata, clock        │
//!                           ├── SimulatedNetwork <──────────────>┤
//!                           ├── SimulatedStore   <──────────────>┘
//!                           ├── nemesis: kills, cuts, outages, moves …
//!                           ├── outage: the store is away for most of a run, and all must go on
//!                           ├── operator: drains, joins, replaces, takes out for good; upgrade: a new release, node by node
//!                           ├── balancing: in runs of their own, the traffic changes and the load must follow
//!                           ├── restore: in runs of their own, all disks are lost and a new cluster starts from the store
//!                           ├── groups: in some runs, the members of a consumer, streams or share group
//!                           └── producers, consumers, groups ──> Checkers: one file per invariant ──> Trace, its hash
//! ```
//!
//! Way in: [`Scenario::new`], [`Scenario::balancing`] or [`Scenario::restore`], and [`run`]; the binary runs many seeds, each in a process
//! of its own (`runner`).

mod balancing;
mod checkers;
mod clients;
mod groups;
mod host;
mod idle_compaction;
mod inventory;
mod journal;
mod late_epochs;
mod liveness;
mod machine;
mod nemesis;
mod operator;
mod outage;
mod planted;
mod planted_manifests;
mod planted_points;
mod process;
mod racks;
mod release;
mod restore;
mod scenario;
mod simulation;
mod spools;
mod steering;
mod substitute;
mod supervisor;
mod tiers;
mod trace;
mod upgrade;
mod world;

pub use aquifer_lifecycle::WalMode;
pub use balancing::Pattern;
pub use groups::{GroupPlan, GroupType};
pub use planted::Planted;
pub use restore::Disaster;
pub use scenario::{Away, Fault, Scenario};
pub use simulation::{Outcome, run};
pub use tiers::Tier;
pub use trace::Trace;
