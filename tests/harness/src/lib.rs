//! Starts, stops, kills and restarts real nodes, and runs the scripts that load and verify them.
//!
//! Tests use a node as an operator does: through the binary, a properties file, signals and the HTTP port.
//! This crate depends on no product crate.
//!
//! ```text
//!  tests/*.rs ──> Node ──────> aquifer serve --config … (or Apache Kafka, with Target::Kafka)
//!      ├───────> ClusterBuilder ──> Cluster ──> several Nodes
//!      ├───────> QuickstartCluster ──> aquifer quickstart --nodes …
//!      │                            ▲ Kafka protocol, /readyz, /metrics, signals
//!      └───────> Script ───> scripts/*.py of the test's own crate (confluent-kafka), and kcat
//! ```
//!
//! The entry point is [`Node::start`] or [`ClusterBuilder`]. HTTP requests use [`aquifer_services::http`],
//! and logs are kept by [`aquifer_services::evidence`].

mod artifacts;
mod cluster;
mod namespaces;
mod node;
mod observe;
mod quickstart;
mod script;
mod target;

pub use artifacts::{
    aquifer, java_application, java_program, kafka_classes, log_configuration, released, script,
};
pub use cluster::{Cluster, ClusterBuilder, NodeSpec, Output, Role};
pub use namespaces::in_own_namespaces;
pub use node::{LIMIT, Node, NodeFailed};
pub use observe::{memory_mib, until, until_metric};
pub use quickstart::{QuickstartCluster, follow_quickstart};
pub use script::{Script, kcat, python, run_script};
pub use target::Target;
