//! The controller's decisions: pure functions of (image, policy, now).
//!
//! The caller runs [`due`] for every new image and every few seconds, and performs each [`Duty`]. No state is kept between calls:
//! a duty that was not performed, or not recorded, is due again, so another controller can take over at any point. [`place`]
//! chooses leaders for new partitions, [`successors`] for those of a failed broker, and [`mirrors`] chooses the mirrors of a WAL
//! segment. [`Liveness`] tracks heartbeats on the active controller and decides which brokers to fence, and [`Fitness`]
//! finds those that send heartbeats but cannot work. [`Balancer`] tracks the brokers' load and health, and decides when partitions
//! move. [`stop_hazards`] lists the reasons why a node is not safe to stop.
//!
//! This crate does not perform duties: it uses no Raft, object store, clock or tasks.
//!
//! ```text
//!   Image, now ──> due() ──> ExpirePrepared ────────────────────────────> propose
//!                       └──> DeleteObjects ──> delete from the store ──> propose RemoveObjects
//! ```

mod balance;
mod digest;
mod duties;
mod evacuation;
mod fitness;
mod health;
mod liveness;
mod mirrors;
mod placement;
mod probation;
mod receivers;
mod report;
mod spread;
mod stopping;

pub use balance::{Balancer, MirrorSwap, Round, SAMPLE_INTERVAL_MS};
pub use digest::LoadDigest;
pub use duties::{Duty, MAX_DELETES_PER_ROUND, Policy, due, folders_to_search, next_due_ms};
pub use evacuation::successors;
pub use fitness::{Fitness, Ruling, TestResult, WorkReport, allows_takeover};
pub use health::Health;
pub use liveness::Liveness;
pub use mirrors::{MIRROR_SLOTS, may_mirror, mirror_brokers, mirrors, mirrors_at_least, racks};
pub use placement::{PlaceError, place, place_more};
pub use report::{CopyDelay, LoadReport, Usage, Vitals};
pub use stopping::{Hazard, Voters, stop_hazards};

/// A partition, by topic and index.
type PartitionKey = (aquifer_types::TopicId, i32);
