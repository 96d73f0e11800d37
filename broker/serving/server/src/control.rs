//! Interfaces through which admin requests change log levels and remove nodes. The daemon implements them.

use std::collections::BTreeMap;

use aquifer_types::NodeId;
use futures::future::BoxFuture;
use tracing::level_filters::LevelFilter;

/// The logger whose level applies wherever no other logger has one.
pub const ROOT_LOGGER: &str = "root";

/// The log levels of this process. Changes last until it exits.
pub trait Loggers: Send + Sync {
    /// The effective level of each logger, including [`ROOT_LOGGER`]. A module below a listed logger (`logger::module`) can be set too.
    fn levels(&self) -> BTreeMap<String, LevelFilter>;

    /// Sets the level of a logger. `None` restores the level that it had at startup.
    fn set(&self, logger: &str, level: Option<LevelFilter>);
}

/// Removes nodes from the cluster.
pub trait Decommissioner: Send + Sync {
    /// Starts to decommission a node, with the checks of `aquifer node decommission`. Repeating it has no further effect.
    ///
    /// # Errors
    /// Why the active controller refused, or could not be reached.
    fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>>;
}
