//! Connects the web console to this node.

mod access;
mod host;

pub(crate) use host::{ConsoleHost, HISTORY, LAGS};

/// The console among the audit log's listeners.
const LISTENER: &str = "console";
