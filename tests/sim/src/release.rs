//! Which release each node runs, and what nobody may send to one that runs an older one.
//!
//! The older release is simulated by what it does not do: it registers no features, does not say what it supports, and cannot read what
//! its level does not have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Level, decode_snapshot};
use aquifer_quorum::{CallError, Network, Peer, PeerNetwork, Request, Response};
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::trace::Trace;

/// The nodes whose process is of the first release. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Releases {
    first: Arc<Mutex<BTreeSet<NodeId>>>,
    trace: Trace,
}

impl Releases {
    pub(crate) fn new(trace: Trace) -> Self {
        Self { first: Arc::default(), trace }
    }

    /// A process starts.
    pub(crate) fn started(&self, node: NodeId, first: bool) {
        let mut nodes = self.first.lock();
        match first {
            true => nodes.insert(node),
            false => nodes.remove(&node),
        };
    }

    pub(crate) fn is_first(&self, node: NodeId) -> bool {
        self.first.lock().contains(&node)
    }

    /// The way from one member of the quorum to the others.
    pub(crate) fn watch(&self, network: Arc<PeerNetwork>) -> Arc<dyn Network> {
        Arc::new(Watched { releases: self.clone(), network })
    }
}

struct Watched {
    releases: Releases,
    network: Arc<PeerNetwork>,
}

impl Watched {
    /// Why the first release cannot read a request.
    fn refusal(&self, peer: &Peer, request: &Request) -> Option<String> {
        let level = match request {
            Request::Supported | Request::Observers => {
                return Some("it does not know the question".to_owned());
            }
            Request::Propose(proposal) => {
                return (proposal.command().level() > Level::FIRST)
                    .then(|| "it does not know the command".to_owned());
            }
            Request::Append(append) => {
                let commands = append.entries.iter().filter_map(|entry| match &entry.payload {
                    EntryPayload::Normal(proposal) => Some(proposal.command().level()),
                    _ => None,
                });
                commands.max()
            }
            Request::SnapshotPart { .. } => Some(Level::SCALE),
            Request::Snapshot { image, .. } => decode_snapshot(image).ok().map(|image| image.level()),
            _ => None,
        };
        let level = level.filter(|level| *level > Level::FIRST)?;
        self.releases.trace.violation(
            "an older release is sent only what it can read",
            format_args!("node {} is sent something of {level:?}", peer.node),
        );
        Some("it cannot read it".to_owned())
    }
}

impl Network for Watched {
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>> {
        if self.releases.is_first(peer.node)
            && let Some(refusal) = self.refusal(peer, &request)
        {
            return Box::pin(async move { Err(CallError::NotDelivered(refusal)) });
        }
        self.network.call(peer, request, limit)
    }
}
