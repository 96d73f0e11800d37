//! Hides partition moves from clients.
//!
//! ```text
//!   client ──Produce──> former leader: divert ─> the connection's queue ─> Forwarder ──> leader: append
//!   client ──Fetch──> former leader: relay ─> Forwarder ──> leader: read
//!   client ──Produce, Fetch, ListOffsets──> next leader: holds the request until the partition is open
//! ```
//!
//! Only the broker that a client talks to forwards. A broker that receives a forwarded batch either appends it or returns it, so a
//! batch cannot travel in a loop.

pub(crate) mod codec;
mod history;
pub(crate) mod hold;
pub(crate) mod queue;

use std::time::Duration;

use aquifer_image::{Broker, Image, Level};
use aquifer_types::{NodeId, TopicId};
use bytes::Bytes;
use futures::future::BoxFuture;

pub(crate) use history::{MoveHistory, RecentMoves};
pub(crate) use queue::{ForwardQueue, PendingResult};

/// A topic id and a partition index.
pub(crate) type Key = (TopicId, i32);

/// How long after a move the former leader forwards batches without a producer id. Many clients refresh their metadata only every 5
/// or 10 minutes, and an error before that could fail or reorder their writes.
pub(crate) const FORWARDING_PERIOD: Duration = Duration::from_secs(15 * 60);

/// The forwarding period of idempotent and transactional batches. Their producers retry safely and in order, so the period only
/// has to cover the clients that refresh their metadata on a short timer.
pub(crate) const IDEMPOTENT_FORWARDING_PERIOD: Duration = Duration::from_secs(30);

/// The forwarding period of all batches with acknowledgements while this broker is degraded. One retriable error costs their
/// producers less than minutes of slow writes. The period covers kafka-go, which refreshes its metadata within 6 s but retries
/// slowly.
pub(crate) const DEGRADED_FORWARDING_PERIOD: Duration = Duration::from_secs(10);

/// Carries produced batches and fetches to other brokers.
pub trait Forwarder: Send + Sync {
    /// Passes `request` to [`Server::append_forwarded`](crate::Server::append_forwarded) on `leader`, and returns its result.
    fn send(
        &self,
        leader: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>>;

    /// Passes `request` to [`Server::read_relayed`](crate::Server::read_relayed) on `leader`, and returns its result.
    fn fetch(
        &self,
        leader: NodeId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ForwardError>>;

    /// Reports that a client still sends this broker records for another leader, and could lose them if this broker stopped now.
    fn note_dependent_client(&self);
}

/// Why a forwarded request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The leader has not appended any batch of the request, and will not.
    #[error("{0}")]
    NotDelivered(String),
    /// The leader may have appended the batches, or may still append them.
    #[error("{0}")]
    Unknown(String),
}

/// Whether the release of a broker accepts forwarded batches.
pub(crate) fn accepts_forwarding(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.supports(Level::BALANCING))
}

/// Whether a broker is registered and not fenced.
pub(crate) fn is_live(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(Broker::is_live)
}
