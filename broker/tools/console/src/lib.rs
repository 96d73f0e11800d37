//! The web console, whose HTML pages show and manage a cluster, and the Iceberg [`Catalog`], which has the same users.
//!
//! ```text
//!   browser ── GET, POST ──> Console ──┬── Sessions: signed-in users and their expiry
//!                                      ├── pages ── kafka-client ──> brokers, which enforce ACLs and quotas
//!                                      └── Host ──> the local node: draining, balancing, readiness, metrics history
//! ```
//!
//! Pages are rendered on the server; the script only refreshes them. The templates escape all data from the cluster.
//! The crate does not accept connections, and does not collect metrics.

mod admission;
mod assets;
mod catalog;
mod chart;
mod clients;
mod console;
mod credentials;
mod fields;
mod format;
mod history;
mod host;
mod lags;
mod layout;
mod pages;
mod quantity;
mod reply;
mod sessions;
mod sign_in_limiter;
mod sorting;

pub use admission::{
    AccessMode, HttpPeer, KerberosSignIn, OAuthSignIn, OpenAccess, PasswordSignIn, SignInMethods,
};
pub use aquifer_schema_registry::{Registry, RegistryConfig};
pub use catalog::Catalog;
pub use console::{Console, PATH};
pub use history::topics::{TopicCounters, TopicHistory, TopicPoint, TopicTraffic};
pub use history::{Counters, History, Point, SAMPLE_EVERY, shown};
pub use host::consumers::{GroupActivity, Progress, ReadConditions, ReadQuery, Rebalance, Throttled, Unread};
pub use host::restores::Restores;
pub use host::tables::Tables;
pub use host::{Gathered, NodeAddress, NodeCache, NodeDetails, NodeDisk, TopicRate, TopicRates};
pub use host::{Host, LegacyClient, LegacyClients, LinkView, LinkedTopic, NodeChange, NodeReport};
pub use lags::Lags;
pub use sign_in_limiter::Delay;
