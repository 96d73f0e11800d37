//! Notifications of closed connections.

use std::io;

use aquifer_types::NodeId;
use tokio::sync::broadcast;

/// The number of notifications buffered for a slow reader. A reader that lags gets an error, and should check
/// every node.
pub(crate) const NEWS: usize = 1_024;

/// How a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The peer's process died, or closed the connection without a goodbye.
    Reset,
    /// The connection timed out: the host or the network failed, or the process is suspended.
    Silent,
    /// Closed on purpose: the process is stopping, or no longer needs it.
    Goodbye,
}

impl End {
    pub(crate) fn of(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Self::Silent,
            _ => Self::Reset,
        }
    }
}

/// A connection to or from a node has closed. Each connection produces its own notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gone {
    /// The node at the other end.
    pub node: NodeId,
    /// Its process, as [`crate::Probe::Alive`] reports it.
    pub instance: u64,
    /// How it ended.
    pub end: End,
}

/// Reports the end of one connection.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) news: broadcast::Sender<Gone>,
    pub(crate) node: NodeId,
    pub(crate) instance: u64,
}

impl Report {
    pub(crate) fn ended(&self, end: End) {
        tracing::debug!(node = %self.node, ?end, "a connection to another node was closed");
        // There may be no subscribers.
        let _ = self.news.send(Gone { node: self.node, instance: self.instance, end });
    }
}
