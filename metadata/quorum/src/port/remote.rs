//! Access to the quorum for a broker that is not a member.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Command, Supported};
use aquifer_peer::channels::METADATA_FEED;
use aquifer_peer::codec::encode_framed;
use aquifer_peer::{CallError, Declined, Peers, RpcError};
use aquifer_types::{LogIndex, NodeId};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::download::{Download, Step};
use super::feed::{FeedRequest, HOLD};
use super::formation::FormationStatus;
use super::network::upgrade;
use super::{DESCRIBE, FORMATION, LeaderQuery, PROPOSE, READ_INDEX};
use crate::describe::Described;
use crate::error::{FeedEnded, ProposeError, ReadIndexError};
use crate::feed::FeedChunk;
use crate::quorum::{Committed, WeakQuorum};
use crate::raft::Proposal;

/// How long it may take to find out who listens at an address.
const DISCOVER_LIMIT: Duration = Duration::from_secs(2);
/// Pause when no controller answers.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often the list of controllers is refreshed, so that new controllers are known before the current one
/// fails.
const ASK_FOR_OTHERS: Duration = Duration::from_secs(5);
/// How long one answer of the feed may take to arrive, beyond the time that a request is held.
const FEED_LIMIT: Duration = Duration::from_secs(60);
/// How long a controller may take to ask the leader.
const LEADER_LIMIT: Duration = Duration::from_millis(900);

/// A client that reaches the quorum through any responsive controller. Cheap to clone.
#[derive(Clone)]
pub struct RemoteQuorum {
    inner: Arc<Inner>,
}

struct Inner {
    peers: Peers,
    servers: Vec<String>,
    propose_limit: Duration,
    controllers: Mutex<Controllers>,
}

/// The known controllers.
#[derive(Default)]
struct Controllers {
    known: BTreeSet<NodeId>,
    /// The controller that responded last.
    current: Option<NodeId>,
    /// The controller that failed last. Other controllers are tried before it.
    given_up: Option<NodeId>,
    /// When the list of controllers was last refreshed.
    introduced: Option<Instant>,
}

impl RemoteQuorum {
    /// `servers` are the internal addresses of some controllers, through which the others are discovered.
    pub fn new(peers: Peers, servers: Vec<String>, propose_limit: Duration) -> Self {
        let controllers = Mutex::default();
        Self { inner: Arc::new(Inner { peers, servers, propose_limit, controllers }) }
    }

    /// As [`crate::Quorum::pull`]. Waits while no controller answers. An image is returned only after the entries that follow the
    /// controller's snapshot have been applied to it.
    ///
    /// # Errors
    /// The cluster is at a level that this release does not support.
    pub fn pull(&self, after: LogIndex) -> BoxFuture<'_, Result<FeedChunk, FeedEnded>> {
        Box::pin(async move {
            let mut download = Download::default();
            // Whether the last request succeeded and continued a download.
            let mut advancing = false;
            loop {
                let Some(node) = self.controller().await else {
                    sleep(ASK_AGAIN).await;
                    continue;
                };
                let introduced = self.lock().introduced;
                if introduced.is_none_or(|at| at.elapsed() >= ASK_FOR_OTHERS)
                    && self.introduce(node).await.is_none()
                {
                    self.give_up(node, "the controller did not return the list of controllers").await;
                    continue;
                }
                let request = FeedRequest {
                    after: download.position().unwrap_or(after),
                    supported: Supported::here(),
                    accepts_parts: true,
                    resume: download.next_part(),
                };
                let request = encode_framed(&request, &Bytes::new());
                let answer = self.inner.peers.call(node, &METADATA_FEED, request, HOLD + FEED_LIMIT).await;
                let step = match answer {
                    Ok(answer) => download.accept(answer).await,
                    Err(error) => Err(error.to_string()),
                };
                match step {
                    Ok(Step::Continue) => advancing = download.next_part().is_some(),
                    Ok(Step::Done(chunk)) => return Ok(chunk),
                    Ok(Step::Refused(reason)) => {
                        return Err(FeedEnded { node: self.inner.peers.node(), reason: reason.to_string() });
                    }
                    // Another controller has another snapshot, so switching would discard the parts received so far.
                    Err(_) if advancing && download.next_part().is_some() => {
                        advancing = false;
                        sleep(ASK_AGAIN).await;
                    }
                    Err(reason) => self.give_up(node, &reason).await,
                }
            }
        })
    }

    /// Like [`crate::Quorum::propose`]. The command takes effect at most once, and an unknown outcome is
    /// reported as such.
    pub fn propose(&self, command: Arc<Command>) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.inner.propose_limit;
            let proposal = Proposal::new(command);
            let (bytes, limit) = (proposal.encoded().len(), crate::MAX_COMMAND_BYTES);
            // The channel would refuse the command too, but that looks like a failed controller.
            if bytes > limit {
                return Err(ProposeError::TooLarge { bytes, limit });
            }
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                let Some(node) = self.controller().await.filter(|_| !left.is_zero()) else {
                    return Err(ProposeError::NoLeader { leader: None });
                };
                match PROPOSE.call(&self.inner.peers, node, proposal.encoded(), left).await {
                    Ok(Err(error @ ProposeError::Stopped { .. })) => {
                        self.give_up(node, &error.to_string()).await;
                    }
                    // The controller may be isolated, while this broker can still reach the others.
                    Ok(Err(error @ (ProposeError::NoLeader { .. } | ProposeError::Unknown { .. }))) => {
                        self.leave(node);
                        return Err(error);
                    }
                    Ok(result) => return result,
                    Err(RpcError::InvalidResponse(reason)) => {
                        self.leave(node);
                        return Err(ProposeError::Unknown { reason });
                    }
                    Err(RpcError::Call(CallError::NoAnswer(reason))) => {
                        self.give_up(node, &reason).await;
                        return Err(ProposeError::Unknown { reason });
                    }
                    Err(RpcError::Call(CallError::NotDelivered(reason))) => self.give_up(node, &reason).await,
                }
            }
        })
    }

    /// As [`crate::Quorum::read_index`].
    pub fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, ReadIndexError>> {
        Box::pin(async move {
            let (node, index) = self.ask_leader(&READ_INDEX).await;
            if let (Some(node), Err(_)) = (node, &index) {
                // The controller may be isolated, while this broker can still reach the others.
                self.leave(node);
            }
            index
        })
    }

    /// As [`crate::Quorum::describe`].
    pub fn describe(&self) -> BoxFuture<'_, Result<Described, ReadIndexError>> {
        Box::pin(async move { self.ask_leader(&DESCRIBE).await.1 })
    }

    /// Queries the leader through a controller. Returns that controller and the response.
    async fn ask_leader<T: Serialize + DeserializeOwned + 'static>(
        &self,
        query: &LeaderQuery<T>,
    ) -> (Option<NodeId>, Result<T, ReadIndexError>) {
        let Some(node) = self.controller().await else {
            return (None, Err(ReadIndexError("no controller is responding".to_owned())));
        };
        let answer = query.call(&self.inner.peers, node, &(), LEADER_LIMIT).await;
        (Some(node), answer.unwrap_or_else(|error| Err(ReadIndexError(error.to_string()))))
    }

    /// The controllers that are known, the one that answered last first.
    pub fn controllers(&self) -> Vec<NodeId> {
        let controllers = self.lock();
        let current = controllers.current;
        current
            .into_iter()
            .chain(controllers.known.iter().copied().filter(|node| Some(*node) != current))
            .collect()
    }

    /// The controller to ask: the one that answered last, or else the first that can be found.
    async fn controller(&self) -> Option<NodeId> {
        if let Some(current) = self.lock().current {
            return Some(current);
        }
        let (known, last) = {
            let controllers = self.lock();
            (controllers.known.clone(), controllers.given_up)
        };
        // Rotate through all controllers, instead of alternating between the first two.
        let others = known.into_iter().filter(|node| Some(*node) != last);
        let (after, before): (Vec<_>, Vec<_>) = others.partition(|node| Some(*node) > last);
        for node in after.into_iter().chain(before) {
            if self.introduce(node).await.is_some() {
                return Some(node);
            }
        }
        for server in &self.inner.servers {
            let Ok(node) = self.inner.peers.discover(server, DISCOVER_LIMIT).await else { continue };
            if Some(node) != last && self.introduce(node).await.is_some() {
                return Some(node);
            }
        }
        let last = last?;
        self.introduce(last).await.map(|()| last)
    }

    /// Requests the list of controllers from `node`, which becomes the current controller if it responds.
    async fn introduce(&self, node: NodeId) -> Option<()> {
        let status = FORMATION.call(&self.inner.peers, node, &(), DISCOVER_LIMIT).await.ok()?;
        let FormationStatus::Member { cluster: Some(_), members } = status else {
            return None;
        };
        for member in &members {
            self.inner.peers.set_address(member.node, &member.address);
        }
        let mut controllers = self.lock();
        controllers.known = members.iter().map(|member| member.node).collect();
        controllers.current = Some(node);
        controllers.introduced = Some(Instant::now());
        Some(())
    }

    async fn give_up(&self, node: NodeId, reason: &str) {
        tracing::info!(controller = %node, reason, "switching to another controller");
        self.leave(node);
        sleep(ASK_AGAIN).await;
    }

    fn leave(&self, node: NodeId) {
        let mut controllers = self.lock();
        // Another task may have found a better one already.
        if controllers.current == Some(node) {
            controllers.current = None;
            controllers.given_up = Some(node);
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Controllers> {
        self.inner.controllers.lock()
    }
}

impl fmt::Debug for RemoteQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteQuorum").field("servers", &self.inner.servers).finish_non_exhaustive()
    }
}

/// A controller's side of [`RemoteQuorum::propose`].
pub(super) async fn propose(
    quorum: WeakQuorum,
    encoded: Bytes,
) -> Result<Result<Committed, ProposeError>, Declined> {
    let quorum = upgrade(&quorum)?;
    let proposal = Proposal::decode(encoded).map_err(|error| Declined(error.to_string()))?;
    Ok(quorum.propose(proposal.command().clone()).await)
}
