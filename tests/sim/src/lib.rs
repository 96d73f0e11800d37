//! A deterministic simulation of a whole cluster in one thread.
//!
//! The real metadata quorum, heartbeats, WALs, streams, partitions and group coordinators run on simulated
//! disks, network, store and clocks. The seed determines the cluster's shape, the clients' actions and the
//! faults, so the same seed always produces the same trace.
//!
//! ```text
//!   seed ──> Scenario ──> World: machines ── supervisor ──> Process (quorum, WAL, spool, streams, partitions, groups)
//!                           │       disk, metadata, clock        │
//!                           ├── SimulatedNetwork <──────────────>┤
//!                           ├── SimulatedStore   <──────────────>┘
//!                           ├── nemesis: kills, cuts, outages, moves …
//!                           ├── damage: one node's files are damaged or reverted, also while all nodes are down
//!                           ├── caches: disk caches are damaged, outdated, full or slow, and are scrubbed
//!                           ├── outage: the store is unavailable for most of a run, and the cluster must keep serving
//!                           ├── operator: drains, joins, replaces, decommissions; upgrade: a new release, node by node
//!                           ├── balancing: in runs of their own, the traffic changes and the load must follow
//!                           ├── restore: in runs of their own, all disks are lost and a new cluster starts from the store
//!                           ├── lagging: such runs with a slow broker among up to 100
//!                           ├── undo: in runs of their own, topics are restored from kept points
//!                           ├── tables: in runs of their own, a table's owner is killed and frozen
//!                           ├── links: in runs of their own, a topic moves between two clusters and back
//!                           ├── forwarding: in some runs, Kafka servers and producers that stay with former leaders
//!                           ├── groups: in some runs, the members of a consumer, streams or share group
//!                           └── producers, consumers, groups ──> Checkers: one file per invariant ──> Trace, its hash
//! ```
//!
//! Entry points: a constructor of [`Scenario`], and then [`run`]. The binary runs many seeds, each in its own
//! process (`runner`).

mod balancing;
mod caches;
mod checkers;
mod clients;
mod damage;
mod damaged_metadata;
mod drills;
mod forwarding;
mod groups;
mod host;
mod idle_compaction;
mod inventory;
mod journal;
mod lagging;
mod late_epochs;
mod links;
mod liveness;
mod losses;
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
mod tables;
mod tiers;
mod trace;
mod undo;
mod upgrade;
mod world;

pub use aquifer_lifecycle::WalMode;
pub use balancing::{NetworkFault, Pattern};
pub use groups::{GroupPlan, GroupType};
pub use lagging::Lag;
pub use planted::Planted;
pub use restore::Disaster;
pub use scenario::{Away, Fault, Scenario};
pub use simulation::{Outcome, run};
pub use tiers::Tier;
pub use trace::Trace;
