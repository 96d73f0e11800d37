//! The replaceable interface for byte streams between nodes.
//!
//! Everything above (handshake, frames, limits, streams, notifications of closed connections) is the same
//! code over real TCP and over the simulated network.

use std::io;
use std::net::IpAddr;

use aquifer_types::NodeId;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::DialError;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// One open connection.
pub struct Wire {
    /// The byte stream.
    pub io: Box<dyn Io>,
    /// The peer's node id from its certificate. With `None`, the id that the peer claims is trusted (loopback
    /// only).
    pub proven: Option<NodeId>,
    /// The bytes are protected against damage, so that frames need no checksum.
    pub sealed: bool,
}

/// An accepted connection whose handshake is pending.
pub type Arrival = BoxFuture<'static, io::Result<Wire>>;

/// Makes and accepts connections.
///
/// A connection delivers bytes in order and without gaps. It breaks immediately when a process dies, and goes
/// silent when a host or the network fails.
pub trait Transport: Send + Sync + 'static {
    /// Connects to `address`. May hang when the host is silent; the caller limits it.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Wire, DialError>>;

    /// Resolves the name in `address` in the background, so that a later dial does not depend on the name servers.
    fn prefetch(&self, _address: &str) {}

    /// Accepts the next connection, with the peer's address if the network has addresses. The handshake runs
    /// in the returned future, so a slow handshake does not delay other connections.
    ///
    /// # Errors
    /// This one connection failed; the next call may succeed.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Option<IpAddr>, Arrival)>>;
}
