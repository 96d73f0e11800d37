//! The data path of share groups (KIP-932): the leader of a partition hands out its records to the members of a group, locks them,
//! and stores their acknowledgements.
//!
//! ```text
//!   Shares ── one for each group and partition ──> SharePartition ──> Window (pure: ranges of offsets and their states)
//!                                                        │ owner task: loads, stores, expires locks, writes dead letters
//!                                                        v
//!                                                   ShareStates (the share coordinator, on any broker)
//! ```
//!
//! Every record is delivered at least once, and never again after an answered acknowledgement. Entry points: [`Shares::open`], then
//! [`SharePartition::fetch`] and [`SharePartition::acknowledge`]. A request that spans partitions uses the steps of a fetch
//! separately, so that it acquires records only when nothing can keep it from sending them.
//!
//! Out of scope: sockets, wire messages, share sessions, and the membership of groups.

mod dead_letters;
mod error;
mod fetch;
mod metrics;
mod missing_state;
mod owner;
mod scan;
mod share_partition;
mod shares;
mod window;

pub use aquifer_share_state::MAX_GROUP_ID_BYTES;
pub use error::ShareError;
pub use fetch::{Delivered, Offer, Position};
pub use metrics::ShareStats;
pub use share_partition::{AckTicket, SharePartition};
pub use shares::{Shares, SharesConfig};
pub use window::{AckType, Acknowledgement, AcquireLimits, AcquireMode, AcquiredRange, DeliveryRules};
