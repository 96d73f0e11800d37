//! Access to the quorum for a broker that is not a member.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Level, Supported, is_packed};
use aquifer_peer::channels::METADATA_FEED;
use aquifer_peer::codec::encode_framed;
use aquifer_peer::{CallError, Declined, Peers, RpcError};
use aquifer_types::{LogIndex, NodeId};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::controllers::Controllers;
use super::download::{Download, Step};
use super::feed::{FeedRequest, HOLD};
use super::formation::FormationStatus;
use super::network::upgrade;
use super::{DESCRIBE, FORMATION, LeaderQuery, PROPOSE, READ_INDEX};
use crate::describe::Described;
use crate::error::{FeedEnded, ProposeError, ReadIndexError};
use crate::feed::FeedChunk;
use crate::history::Checksums;
use crate::network::Peer;
use crate::quorum::{Committed, WeakQuorum};
use crate::raft::Proposal;

/// How long it may take to find out who listens at an address.
const DISCOVER_LIMIT: Duration = Duration::from_secs(2);
/// Pause when no controller answers.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often a broker compares the controllers, and how long each of them may take to respond.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
const COMPARE_LIMIT: Duration = Duration::from_millis(500);
/// A controller is up to date if it applies an entry at most this long after another controller.
const LAG_LIMIT: Duration = Duration::from_millis(250);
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
    /// The result of each comparison of the controllers.
    selected: watch::Sender<Option<NodeId>>,
    /// The checksums of the last entries that were pulled.
    pulled: Mutex<Option<Checksums>>,
}

impl RemoteQuorum {
    /// `servers` are the internal addresses of some controllers, through which the others are discovered.
    pub fn new(peers: Peers, servers: Vec<String>, propose_limit: Duration) -> Self {
        let (controllers, selected, pulled) = Default::default();
        Self { inner: Arc::new(Inner { peers, servers, propose_limit, controllers, selected, pulled }) }
    }

    /// Keeps this broker on a controller that is up to date, spreads the brokers over these controllers, and discovers new ones. It
    /// must run beside [`pull`](Self::pull).
    pub fn watch_controllers(&self) -> BoxFuture<'_, Infallible> {
        Box::pin(async move {
            loop {
                sleep(COMPARE_INTERVAL).await;
                let up_to_date = self.up_to_date().await;
                let mut controllers = self.lock();
                let previous = controllers.current;
                let selected = controllers.select(self.inner.peers.node(), &up_to_date, Instant::now());
                if let Some(node) = previous.filter(|node| selected.is_some() && !up_to_date.contains(node)) {
                    let reason = "the controller is unavailable or lags behind the quorum";
                    tracing::info!(controller = %node, reason, "switching to another controller");
                }
                self.inner.selected.send_replace(selected);
            }
        })
    }

    /// The controllers that keep up with the most advanced one, ordered by id. Also refreshes the list of controllers.
    async fn up_to_date(&self) -> Vec<NodeId> {
        let nodes = self.controllers();
        let reports = join_all(nodes.iter().map(|node| self.status_of(*node, COMPARE_LIMIT))).await;
        // Among equals, this selects the current controller.
        let Some((newest, members)) = reports.iter().flatten().rev().max_by_key(|(applied, _)| *applied)
        else {
            return Vec::new();
        };
        self.learn(members);
        let checks = nodes.iter().zip(&reports).map(|(&node, report)| async move {
            let mut applied = report.as_ref()?.0?;
            if Some(applied) < *newest {
                sleep(LAG_LIMIT).await;
                applied = self.status_of(node, COMPARE_LIMIT).await?.0?;
            }
            (Some(applied) >= *newest).then_some(node)
        });
        let mut found: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
        found.sort_unstable();
        found
    }

    /// Resolves when a later comparison selects another controller than `node`.
    async fn replaced(&self, node: NodeId) {
        let mut selected = self.inner.selected.subscribe();
        while selected.changed().await.is_ok() && selected.borrow().is_none_or(|next| next == node) {}
    }

    /// As [`crate::Quorum::pull`]. Waits while no controller answers. An image is returned only after the entries that follow the
    /// controller's snapshot have been applied to it.
    ///
    /// # Errors
    /// The cluster is at a level that this release does not support, or the quorum has lost entries that were pulled.
    pub fn pull(&self, after: LogIndex) -> BoxFuture<'_, Result<FeedChunk, FeedEnded>> {
        Box::pin(async move {
            let mut download = Download::default();
            // Whether the last request succeeded and continued a download.
            let mut advancing = false;
            // Only the controller that began a download keeps the snapshot and the entries after it.
            let mut source = None;
            loop {
                let node = if source.is_some() { source } else { self.controller().await };
                let Some(node) = node else {
                    sleep(ASK_AGAIN).await;
                    continue;
                };
                let request = FeedRequest {
                    after: download.position().unwrap_or(after),
                    supported: Supported::here(),
                    accepts_parts: true,
                    resume: download.next_part(),
                    checksums: self.inner.pulled.lock().clone(),
                };
                let request = encode_framed(&request, &Bytes::new());
                let answer = tokio::select! {
                    biased;
                    answer = self.inner.peers.call(node, &METADATA_FEED, request, HOLD + FEED_LIMIT) => answer,
                    () = self.replaced(node), if source.is_none() => continue,
                };
                let step = match answer {
                    Ok(answer) => download.accept(answer).await,
                    Err(error) => Err(error.to_string()),
                };
                match step {
                    Ok(Step::Continue) => {
                        advancing = download.next_part().is_some();
                        source = (advancing || download.position().is_some()).then_some(node);
                    }
                    Ok(Step::Done(chunk)) => {
                        *self.inner.pulled.lock() = download.checksums;
                        return Ok(chunk);
                    }
                    Ok(Step::Refused(reason)) => {
                        return Err(FeedEnded { node: self.inner.peers.node(), reason: reason.to_string() });
                    }
                    // Another controller has another snapshot, so switching would discard the parts received so far.
                    Err(_) if advancing && download.next_part().is_some() => {
                        advancing = false;
                        sleep(ASK_AGAIN).await;
                    }
                    Err(reason) => {
                        source = None;
                        self.give_up(node, &reason).await;
                    }
                }
            }
        })
    }

    /// Like [`crate::Quorum::propose`]. The command takes effect at most once, and an unknown outcome is
    /// reported as such.
    pub fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.inner.propose_limit;
            let (bytes, limit) = (proposal.encoded().len(), crate::MAX_COMMAND_BYTES);
            // The channel would refuse the command too, but that looks like a failed controller.
            if bytes > limit {
                return Err(ProposeError::TooLarge { bytes, limit });
            }
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                let node = match self.controller().await {
                    Some(node) if !left.is_zero() => node,
                    _ => return Err(ProposeError::NoLeader { leader: None }),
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
        self.learn(&self.status_of(node, DISCOVER_LIMIT).await?.1);
        self.lock().current = Some(node);
        Some(())
    }

    /// The position of a controller, if it reports one, and the members that it knows.
    async fn status_of(&self, node: NodeId, limit: Duration) -> Option<(Option<LogIndex>, Vec<Peer>)> {
        match FORMATION.call(&self.inner.peers, node, &(), limit).await.ok()? {
            FormationStatus::Member { cluster: Some(_), members, applied, .. } => Some((applied, members)),
            _ => None,
        }
    }

    fn learn(&self, members: &[Peer]) {
        for member in members {
            self.inner.peers.set_address(member.node, &member.address);
        }
        self.lock().known = members.iter().map(|member| member.node).collect();
    }

    async fn give_up(&self, node: NodeId, reason: &str) {
        tracing::info!(controller = %node, reason, "switching to another controller");
        if !self.leave(node) {
            sleep(ASK_AGAIN).await;
        }
    }

    fn leave(&self, node: NodeId) -> bool {
        self.lock().leave(node, Instant::now())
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
    proposer: NodeId,
    encoded: Bytes,
) -> Result<Result<Committed, ProposeError>, Declined> {
    let quorum = upgrade(&quorum)?;
    let machine = &quorum.inner().machine;
    let mut proposal = Proposal::decode(encoded).map_err(|error| Declined(error.to_string()))?;
    // An entry that a member cannot read would stall the quorum, so the broker's view of the level is not enough.
    if !is_packed(proposal.encoded()) || machine.level() < Level::THROUGHPUT {
        proposal = Proposal::at(proposal.command().clone(), machine.level());
    }
    Ok(quorum.submit(proposal).await.inspect(|(index, _)| machine.pacing().flush_to(proposer, *index)))
}

/// A controller's side of [`RemoteQuorum::read_index`].
pub(super) async fn read_index(
    quorum: WeakQuorum,
    reader: NodeId,
) -> Result<Result<LogIndex, ReadIndexError>, Declined> {
    let quorum = upgrade(&quorum)?;
    Ok(quorum.read_index().await.inspect(|index| quorum.inner().machine.pacing().flush_to(reader, *index)))
}
