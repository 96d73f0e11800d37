//! Tracks the release of each node, and checks that older nodes receive only messages that they can read.
//!
//! The older release is simulated by omission: it registers no features, does not advertise its supported
//! levels, and cannot read anything above its level.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Level, decode_snapshot};
use aquifer_peer::{Caller, Declined, Listener, channels};
use aquifer_quorum::{CallError, Network, Peer, PeerNetwork, Request, Response};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::trace::Trace;

const READS_WHAT_IT_IS_SENT: &str = "an older release is sent only what it can read";
/// The peer channels from this id on need [`Level::BALANCING`] or a later level.
const FIRST_BALANCING_CHANNEL: u8 = 41;

/// The nodes whose process is of the first release. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Releases {
    first: Arc<Mutex<BTreeSet<NodeId>>>,
    /// The nodes that have ever run the new release.
    upgraded: Arc<Mutex<BTreeSet<NodeId>>>,
    trace: Trace,
}

impl Releases {
    pub(crate) fn new(trace: Trace) -> Self {
        Self { first: Arc::default(), upgraded: Arc::default(), trace }
    }

    /// Records the release of a starting process.
    pub(crate) fn started(&self, node: NodeId, first: bool) {
        let mut nodes = self.first.lock();
        match first {
            true => nodes.insert(node),
            false => nodes.remove(&node),
        };
        if !first {
            self.upgraded.lock().insert(node);
        }
    }

    /// Replaces the handlers of the channels that the first release lacks. A request on them is a violation, unless the node was
    /// rolled back: the sender may then still have the registration of its previous process.
    pub(crate) fn decline_newer_channels(&self, node: NodeId, listener: &Listener) {
        for channel in channels::ALL.iter().filter(|it| it.id >= FIRST_BALANCING_CHANNEL) {
            let releases = self.clone();
            listener.serve(channel, move |_: Caller, _: Bytes| {
                if !releases.upgraded.lock().contains(&node) {
                    let text = format_args!("node {node} is called on the channel {channel}");
                    releases.trace.violation(READS_WHAT_IT_IS_SENT, text);
                }
                std::future::ready(Err::<Bytes, _>(Declined("it does not know the channel".to_owned())))
            });
        }
    }

    pub(crate) fn is_first(&self, node: NodeId) -> bool {
        self.first.lock().contains(&node)
    }

    /// The network between one quorum member and the others.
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
            Request::Supported | Request::Observers | Request::Compare(_) | Request::Lost { .. } => {
                return Some("it does not know the question".to_owned());
            }
            Request::Propose(proposal) => {
                return (proposal.command().level() > Level::FIRST)
                    .then(|| "it does not know the command".to_owned());
            }
            Request::Append(append) => append.proposals().map(|proposal| proposal.command().level()).max(),
            Request::SnapshotPart { .. } => Some(Level::SCALE),
            Request::Snapshot { image, .. } => decode_snapshot(image).ok().map(|image| image.level()),
            _ => None,
        };
        let level = level.filter(|level| *level > Level::FIRST)?;
        self.releases.trace.violation(
            READS_WHAT_IT_IS_SENT,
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
