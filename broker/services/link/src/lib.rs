//! Links: copies of another cluster's topics at the same offsets, the cut-over to this cluster, and the way back.
//!
//! ```text
//!   every broker                                                    the source
//!     copy        leaders fetch their partitions            <────── Fetch
//!     forward     the batches of moved producers            ──────> Produce
//!     changes     new topics and purges of Streams          ──────> CreateTopics, DeleteRecords
//!     ends        the end offsets that clients query        <────── ListOffsets
//!     groups      coordinators copy positions, both ways    <─────> OffsetFetch, OffsetCommit
//!     give_back   leaders append the records of promoted topics ──> Produce, WriteTxnMarkers
//!   the first broker
//!     catalog     topics, partitions and configs            <────── Metadata, DescribeConfigs
//!     access      ACLs, quotas and group configs            <────── DescribeAcls, DescribeClientQuotas
//!                 the SCRAM users of a standby              <────── the admin API
//!     transitions promotions and reverts                    ──────> CreateAcls, ListOffsets
//!     failover    the fence of a source that was lost       ──────> CreateAcls
//!     switch      the exchange of roles with a primary      <─────> the admin API
//! ```
//!
//! Each task receives a `Context` with the link's name, the broker, the source and the failure report, and keeps its own state in its
//! module. `Worker` only creates these parts and starts the tasks. No two modules depend on each other.
//!
//! All durable state is in the metadata image and in the two logs, so every task continues on any broker after a crash. The [`tools`]
//! run in the command line, and need no broker.

mod access;
mod assignment;
mod broker;
mod catalog;
mod changes;
mod context;
mod copy;
mod delay;
mod ends;
mod error;
mod failover;
mod failures;
mod fence;
mod forward;
mod gateway;
mod give_back;
mod groups;
mod links;
mod metrics;
mod operations;
mod problem;
mod producer_ids;
mod progress;
mod remote;
mod reply;
mod source;
mod source_config;
mod status;
mod stops;
mod switch;
mod text;
pub mod tools;
mod topic_configs;
mod topics;
mod tracked;
mod transitions;
mod view;
mod worker;
mod writers;

pub use access::export::{EXPORT_USERS, ExportPage, ExportRequest};
pub use broker::{LinkConfig, LinkParts};
pub use error::{ErrorKind, LinkError};
pub use failover::MAX_OFFSET_GAP;
pub use groups::{GroupState, GroupStatus};
pub use links::Links;
pub use metrics::LinkMetrics;
pub use operations::Operation;
pub use problem::Problem;
pub use reply::{DoubtfulTransaction, FailoverReport, PartitionLoss, PositionAhead, Reply};
pub use source_config::{ConfigDirectory, SourceConfigs};
pub use status::{LinkStatus, TopicStatus};
pub use switch::role::{DEMOTE, DemoteRequest, LINK_ROLE, Role};
pub use tools::ScramUser;
pub use writers::Writer;

use crate::error::other;

type Result<T> = std::result::Result<T, LinkError>;

/// A partition of this cluster.
type Key = (aquifer_types::TopicId, i32);
