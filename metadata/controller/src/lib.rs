//! The controller's decisions: pure functions of (image, policy, now).
//!
//! The caller runs [`due`] for every new image and every few seconds, and performs each [`Duty`]. No state is kept between calls:
//! a duty that was not performed, or not recorded, is due again, so another controller can take over at any point. [`place`]
//! chooses leaders for new partitions, [`evacuate`] for the partitions of a draining broker, and [`successors`] for those of a
//! failed broker. [`balance`] chooses moves that even out leadership, and [`mirrors`] chooses the mirrors of a WAL segment.
//! [`Liveness`] tracks heartbeats on the active controller and decides which brokers to fence. [`Rebalance`] tracks how long the
//! cluster has been stable and decides when partitions move. [`stop_hazards`] lists the reasons why a node is not safe to stop.
//!
//! This crate does not perform duties: it uses no Raft, object store, clock or tasks.
//!
//! ```text
//!   Image, now ──> due() ──> ExpirePrepared ────────────────────────────> propose
//!                       └──> DeleteObjects ──> delete from the store ──> propose RemoveObjects
//! ```

mod balance;
mod duties;
mod evacuation;
mod health;
mod liveness;
mod mirrors;
mod placement;
mod rebalance;
mod report;
mod status;
mod stopping;

pub use balance::{MAX_MOVES_PER_ROUND, balance};
pub use duties::{Duty, MAX_DELETES_PER_ROUND, Policy, due, folders_to_search, next_due_ms};
pub use evacuation::evacuate;
pub use health::Health;
pub use liveness::Liveness;
pub use mirrors::{MIRROR_SLOTS, may_mirror, mirror_brokers, mirrors, mirrors_at_least, racks, successors};
pub use placement::{PlaceError, place};
pub use rebalance::Rebalance;
pub use report::{LoadReport, Usage, Vitals};
pub use status::*;
pub use stopping::{Hazard, Voters, stop_hazards};
