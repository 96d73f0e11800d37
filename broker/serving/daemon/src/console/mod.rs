//! Connects the web console to this node.

mod access;
pub(crate) mod details;
mod host;
mod links;
mod measurements;
mod queries;
mod restores;
mod schemas;
mod tables;

pub(crate) use access::access_mode;
pub(crate) use host::ConsoleHost;
pub(crate) use schemas::schema_registry;

/// The listener name of the console in the audit log.
const LISTENER: &str = "console";
