//! The state of the running node, which the daemon provides.

use std::sync::Arc;

use aquifer_image::Image;
use aquifer_kafka_client::Finding;
use aquifer_server::LegacyClient;
use aquifer_types::NodeId;
use futures::future::BoxFuture;

use crate::BuildInfo;

/// The node's readiness and metrics.
pub trait Health: Send + Sync + 'static {
    /// Whether the node serves clients. The error states why it does not.
    fn ready(&self) -> Result<(), String>;
    /// All metrics in Prometheus' text format.
    fn metrics(&self) -> String;
    /// The metrics of kafka_exporter with timestamps, in the same format. The error states why they are unavailable.
    fn kafka_exporter_metrics(&self) -> BoxFuture<'_, Result<String, &'static str>>;
}

/// The details that health reports and support bundles add to [`Health`].
pub trait Diagnostics: Health {
    /// The version of the running binary.
    fn build(&self) -> BuildInfo;
    /// The conditions that this node has observed for longer than their delay.
    fn findings(&self) -> Vec<Finding>;
    /// The conditions that forbid the stop of `node`, however briefly they have held.
    fn stop_obstacles(&self, node: NodeId) -> Vec<Finding>;
    /// The metadata, if this node is a broker and has started.
    fn image(&self) -> Option<Arc<Image>>;
    /// The clients that have sent legacy versions to this broker.
    fn legacy_clients(&self) -> Vec<LegacyClient>;
}

/// Returns the newest log lines of this process, oldest first.
pub type RecentLog = Box<dyn Fn() -> String + Send + Sync>;
