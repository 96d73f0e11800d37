//! Recovery from the object store alone: the journal of restore points, the restore of a cluster, the
//! verification of a store, and the change to another store.
//!
//! ```text
//!   running cluster ── Recovery ──> store:  cluster-journal/  data/ ──> RestorePlan ──> the first image of a new cluster
//!                         ├── verify
//!                         └── add, switch, copy, detach ──> another store
//! ```
//!
//! [`Recovery`] runs in every broker. [`RestorePlan`] and [`ForcePlan`] need only the store. Out of scope: the metadata quorum's
//! files, Kafka's protocol, and how results are displayed.

mod change;
mod config;
mod damage;
mod error;
mod inventory;
mod journal;
mod restore;
mod service;
mod sources;
mod survivor;
#[cfg(test)]
mod tests;
mod verify;

pub use change::{CopyProgress, DETACHED, StoreStatus};
pub use config::JournalConfig;
pub use damage::AffectedRange;
pub use error::RecoveryError;
pub use journal::{check_journal_secret, writer_of};
pub use restore::{RestoreOptions, RestorePlan, RestoreTarget, SkippedPoint};
pub use service::{Recovery, RecoveryParts};
pub use sources::{OtherPoint, newer_points};
pub use survivor::{Comparison, ForcePlan};
pub use verify::{BadObject, VerifyOptions, VerifyProgress, VerifyReport};
