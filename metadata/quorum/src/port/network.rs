//! Calls between members, and the answers.

use std::sync::Arc;
use std::time::Duration;

use aquifer_peer::channels::{RAFT, RAFT_BULK};
use aquifer_peer::codec::{decode_framed, encode_framed};
use aquifer_peer::{Caller, Declined, Listener, Peers};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{DESCRIBE, FORMATION, PROPOSE, READ_INDEX, SMALL_BYTES, feed, formation, remote};
use crate::network::{CallError, Network, Peer, Request, Response};
use crate::quorum::{Quorum, WeakQuorum};

/// A request, and which storage of the node it is for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    /// `None` addresses the node's current storage.
    pub(super) directory: Option<u32>,
    pub(super) request: Request,
}

/// The [`Network`] of real processes.
#[derive(Clone, Debug)]
pub struct PeerNetwork {
    peers: Peers,
}

impl PeerNetwork {
    /// Calls go over `peers`, which learn the members' addresses from the calls.
    pub fn new(peers: Peers) -> Arc<Self> {
        Arc::new(Self { peers })
    }
}

impl Network for PeerNetwork {
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        mut request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>> {
        async move {
            if !peer.address.is_empty() {
                self.peers.set_address(peer.node, &peer.address);
            }
            let anybody = matches!(
                request,
                Request::Join(_)
                    | Request::Propose(_)
                    | Request::ReadIndex
                    | Request::Describe
                    | Request::Observers
            );
            let image = match &mut request {
                Request::Snapshot { image, .. } | Request::SnapshotPart { data: image, .. } => {
                    std::mem::take(image)
                }
                _ => Bytes::new(),
            };
            let directory = (!anybody).then_some(peer.directory);
            let message = encode_framed(&Envelope { directory, request }, &image);
            let channel = if message.len() <= SMALL_BYTES { &RAFT } else { &RAFT_BULK };
            let answer = self.peers.call(peer.node, channel, message, limit).await?;
            let (answer, _): (Result<Response, String>, _) =
                decode_framed(answer).map_err(CallError::NoAnswer)?;
            answer.map_err(CallError::NoAnswer)
        }
        .boxed()
    }
}

impl From<aquifer_peer::CallError> for CallError {
    fn from(error: aquifer_peer::CallError) -> Self {
        match error {
            aquifer_peer::CallError::NotDelivered(reason) => Self::NotDelivered(reason),
            aquifer_peer::CallError::NoAnswer(reason) => Self::NoAnswer(reason),
        }
    }
}

/// Serves the other members, and brokers that are not members, until `quorum` is dropped or stops.
pub fn serve(quorum: &Quorum, listener: &Listener) {
    for channel in [&RAFT, &RAFT_BULK] {
        let quorum = quorum.downgrade();
        listener.serve(channel, move |_: Caller, request: Bytes| answer(quorum.clone(), request));
    }
    let member = || quorum.downgrade();
    FORMATION.serve(listener, member(), |member, _, ()| formation::standing(member));
    PROPOSE
        .serve(listener, member(), |member, caller, command| remote::propose(member, caller.node, command));
    READ_INDEX.serve(listener, member(), |member, caller, ()| remote::read_index(member, caller.node));
    DESCRIBE.serve(listener, member(), |member, _, ()| async move { Ok(upgrade(&member)?.describe().await) });
    feed::serve(quorum, listener);
}

async fn answer(quorum: WeakQuorum, request: Bytes) -> Result<Bytes, Declined> {
    let quorum = upgrade(&quorum)?;
    let (Envelope { directory, mut request }, body) = decode_framed(request).map_err(Declined)?;
    if let Some(wanted) = directory.filter(|wanted| *wanted != quorum.directory()) {
        let (node, found) = (quorum.node(), quorum.directory());
        return Err(Declined(format!(
            "node {node} now has metadata directory id {found:08x}, not {wanted:08x}"
        )));
    }
    if let Request::Snapshot { image, .. } | Request::SnapshotPart { data: image, .. } = &mut request {
        *image = body;
    }
    let answer = match quorum.handle(request).await {
        Ok(response) => Ok(response),
        Err(CallError::NotDelivered(reason)) => return Err(Declined(reason)),
        Err(CallError::NoAnswer(reason)) => Err(reason),
    };
    Ok(encode_framed(&answer, &Bytes::new()))
}

pub(super) fn upgrade(quorum: &WeakQuorum) -> Result<Quorum, Declined> {
    quorum.upgrade().ok_or_else(|| Declined("the quorum member has stopped".to_owned()))
}
