//! The node's health check, which DescribeCluster returns to Aquifer's own tools.

use bytes::Bytes;
use futures::future::BoxFuture;

/// Checks the node that the server runs in.
pub trait HealthCheck: Send + Sync + 'static {
    /// Returns the encoded result within a few seconds. The server passes it on without reading it.
    fn run(&self) -> BoxFuture<'_, Bytes>;
}
