use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use aquifer_image::{Command, Image, Outcome, Rejection, Supported};
use aquifer_runtime::{CancellationToken, TaskGroup};
use aquifer_types::{LogIndex, NodeId};
use futures::future::BoxFuture;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::{Raft, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::config::{MAX_COMMAND_BYTES, MAX_PENDING_PROPOSALS};
use crate::directory::{Directory, free_bytes};
use crate::error::{FeedEnded, ProposeError};
use crate::exclusion::{Exclusion, ExclusionPlace};
use crate::log::{LogBackend as _, LogView, Watched};
use crate::machine::Machine;
use crate::minority::PausedTerm;
use crate::network::{CallError, Network, NotJoined, Peer, Request, Response};
use crate::observers::Observers;
use crate::raft::{Proposal, Reply, TypeConfig};
use crate::retention::Holds;
use crate::silence::Silences;
use crate::standing::Voting;
use crate::transfer::Assembly;
use crate::transport::{directory_of, node_id, peer, raft_id};

/// How long the tasks of a member may take to end after raft has.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// A committed entry's index, and the result of applying it.
pub type Committed = (LogIndex, Result<Outcome, Rejection>);

/// One member of the metadata quorum. Cheap to clone; [`Quorum::start`] makes it, [`Quorum::shutdown`] ends it.
#[derive(Clone)]
pub struct Quorum {
    inner: Arc<Inner>,
}

/// A [`Quorum`] that does not keep the member alive.
#[derive(Clone)]
pub(crate) struct WeakQuorum(Weak<Inner>);

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    /// Raft's id of this member: its storage and its node.
    pub(crate) member: u64,
    pub(crate) raft: Raft<TypeConfig, Machine>,
    pub(crate) machine: Machine,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) silences: Silences,
    pub(crate) paused: PausedTerm,
    pub(crate) backend: Watched,
    pub(crate) log: LogView,
    pub(crate) holds: Holds,
    pub(crate) snapshot_part_bytes: usize,
    /// The parts of a snapshot that the leader has sent so far. Locked until the complete snapshot is installed.
    pub(crate) incoming: tokio::sync::Mutex<Assembly>,
    /// Absent for storage in memory.
    pub(crate) directory: Option<Arc<Directory>>,
    pub(crate) pending: Semaphore,
    pub(crate) propose_limit: Duration,
    pub(crate) tasks: TaskGroup,
    /// Cancelled when raft has stopped, for whatever reason.
    pub(crate) stopped: CancellationToken,
    /// When the member last logged that its disk is too full to follow.
    pub(crate) full_told: Mutex<Option<Instant>>,
    /// The size of the image that the leader is trying to send, or 0 once it has arrived.
    pub(crate) snapshot_bytes: AtomicU64,
    /// The time of the last contact with a leader, or of the start.
    pub(crate) heard: Mutex<Instant>,
    /// Cancelled when a leader reports that this node was decommissioned.
    pub(crate) forgotten: CancellationToken,
    pub(crate) observers: Observers,
    pub(crate) voting: Mutex<Voting>,
    /// Whether a vote was requested since the start.
    pub(crate) has_candidate: AtomicBool,
    pub(crate) exclusion: OnceLock<Exclusion>,
    pub(crate) exclusions: Arc<dyn ExclusionPlace>,
    /// Notified when the exclusion has been stored.
    pub(crate) excluded: Notify,
}

/// A member's current role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Takes proposals.
    Leader,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Follows without a vote.
    Learner,
    /// Has stopped.
    Stopped,
}

impl Role {
    pub(crate) fn of(state: ServerState) -> Self {
        match state {
            ServerState::Learner => Self::Learner,
            ServerState::Follower => Self::Follower,
            ServerState::Candidate => Self::Candidate,
            ServerState::Leader => Self::Leader,
            ServerState::Shutdown => Self::Stopped,
        }
    }
}

/// What a member knows of itself and the quorum.
#[derive(Clone, Debug)]
pub struct QuorumStatus {
    /// This member.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// The leader, as far as known here.
    pub leader: Option<NodeId>,
    /// Raft's term.
    pub term: u64,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The members without a vote.
    pub learners: Vec<NodeId>,
    /// The last entry in the log here.
    pub last_log: LogIndex,
    /// The last entry in the image here.
    pub applied: LogIndex,
    /// The last entry that the current snapshot covers.
    pub snapshot: Option<LogIndex>,
    /// The size of the encoded image in the current snapshot, or 0 without a snapshot.
    pub snapshot_bytes: u64,
    /// The size of the entries in the log.
    pub log_bytes: u64,
    /// The size of all entries that were in the log at the start or were appended since.
    pub appended_bytes: u64,
    /// The last entry that was purged from the log.
    pub purged: Option<LogIndex>,
    /// Why the member stopped by itself, if it did.
    pub failure: Option<String>,
    /// Bytes free under `metadata.dir`; `None` for storage in memory, or if the query fails.
    pub free_bytes: Option<u64>,
}

impl Quorum {
    pub(crate) fn new(inner: Inner) -> Self {
        Self { inner: Arc::new(inner) }
    }

    pub(crate) fn inner(&self) -> &Inner {
        &self.inner
    }

    pub(crate) fn downgrade(&self) -> WeakQuorum {
        WeakQuorum(Arc::downgrade(&self.inner))
    }

    /// This member's node id.
    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// The random id of this member's storage. A wiped node gets a new id, and returns as a different member.
    pub fn directory(&self) -> u32 {
        directory_of(self.inner.member)
    }

    /// The image as of the last entry applied here. May lag behind the leader's.
    pub fn image(&self) -> Image {
        self.inner.machine.image()
    }

    /// Puts `command` into the log, here or at the leader, and waits until it is applied there.
    ///
    /// The outer error means that there is no outcome; [`ProposeError::effect`] indicates whether the command
    /// may still take effect. The inner result is the image's verdict. Returns within `propose_limit`.
    pub async fn propose(&self, command: impl Into<Arc<Command>>) -> Result<Committed, ProposeError> {
        self.submit(Proposal::at(command.into(), self.inner.machine.level())).await
    }

    /// Boxed: otherwise each crate that proposes something has its own copy of raft's code.
    pub(crate) fn submit(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            match self.propose_here(proposal.clone()).await {
                Err(ProposeError::NoLeader { leader: Some(leader) }) if leader != self.inner.node => {
                    match self.forward(leader, proposal).await {
                        // The stopped leader did not accept the command, and another member will lead.
                        Err(ProposeError::Stopped { .. }) => {
                            Err(ProposeError::NoLeader { leader: Some(leader) })
                        }
                        result => result,
                    }
                }
                result => result,
            }
        })
    }

    /// Answers another member. The network's receiving side calls it.
    ///
    /// # Errors
    /// If this member cannot answer; the sender sees it as its own [`CallError`].
    pub fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response, CallError>> {
        Box::pin(async move {
            let raft = &self.inner.raft;
            if self.inner.exclusion.get().is_some() {
                return Err(refused("the quorum member has stopped"));
            }
            if let Request::Vote(rpc) | Request::PreVote(rpc) = &request {
                self.inner.has_candidate.store(true, Ordering::Relaxed);
                self.check_candidate(rpc.last_log_id.map(Into::into))?;
            }
            match request {
                Request::Append(sent) => self.follow(sent.into()).await.map(Response::Append),
                Request::Vote(rpc) => self.vote(rpc).await.map(Response::Vote),
                Request::PreVote(rpc) => {
                    let response = raft.pre_vote(rpc.overriding(None)).await.map_err(refused)?;
                    Ok(Response::Vote(response.into()))
                }
                Request::Snapshot { vote, meta, image } => {
                    self.receive_snapshot(vote.into(), meta.into(), image).await
                }
                Request::SnapshotPart { vote, meta, part, data } => {
                    self.receive_part(vote.into(), meta.into(), part, data).await
                }
                Request::TransferLeader(request) => {
                    // With a full disk, this member would lead but reject every proposal.
                    if request.to_node_id == self.inner.member {
                        self.check_space().map_err(|full| CallError::NotDelivered(full.to_string()))?;
                    }
                    let result = raft.handle_transfer_leader(request.into()).await.map_err(refused)?;
                    Ok(Response::TransferLeader(result.map_err(Into::into)))
                }
                // A second hop would only chase a leader that is changing.
                Request::Propose(proposal) => Ok(Response::Propose(self.propose_here(proposal).await)),
                Request::ReadIndex => Ok(Response::ReadIndex(self.read_index_here().await)),
                Request::Describe => Ok(Response::Describe(self.describe_here().await)),
                Request::Supported => Ok(Response::Supported(Supported::here())),
                Request::Observers => Ok(Response::Observers(self.inner.observers.list())),
                Request::Compare(checksums) => Ok(Response::Compare(self.compare(&checksums))),
                Request::Lost { member, index } if member == self.inner.member => {
                    self.exclude(Exclusion::lost_entry(index));
                    Ok(Response::Lost)
                }
                Request::Lost { .. } => Err(refused("the node has another metadata directory")),
                Request::Join(joining) => match self.leader() {
                    Some(leader) if leader.node == self.inner.node => {
                        self.admit(joining).await.map(Response::Join)
                    }
                    leader => Ok(Response::Join(Err(NotJoined::Leads(leader)))),
                },
            }
        })
    }

    /// What this member knows of itself and the quorum.
    pub fn status(&self) -> QuorumStatus {
        let snapshot_bytes = self.inner.machine.snapshots().current().map_or(0, |stored| stored.image.bytes);
        let (log_bytes, appended_bytes) =
            self.inner.log.with_sizes(|sizes| (sizes.end() - sizes.start(), sizes.appended()));
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let membership = metrics.membership_config.membership();
        QuorumStatus {
            node: self.inner.node,
            role: Role::of(metrics.state),
            leader: metrics.current_leader.map(node_id),
            term: metrics.current_term,
            voters: in_order(membership.voter_ids()),
            learners: in_order(membership.non_write_voter_ids()),
            last_log: LogIndex(metrics.last_log_index.unwrap_or(0)),
            applied: LogIndex(metrics.last_applied.map_or(0, |last| last.index)),
            snapshot: metrics.snapshot.map(|last| LogIndex(last.index)),
            snapshot_bytes,
            log_bytes,
            appended_bytes,
            purged: metrics.purged.map(|last| LogIndex(last.index)),
            failure: failure_of(&metrics.running_state),
            free_bytes: self.inner.directory.as_ref().and_then(|dir| free_bytes(dir.path()).ok()),
        }
    }

    /// Waits until the cluster has its id in the image here, which is when it can be used.
    ///
    /// # Errors
    /// When the member has stopped before.
    pub async fn ready(&self) -> Result<(), FeedEnded> {
        let mut image = self.image();
        while image.cluster_id().is_none() {
            image = self.image_after(image.applied()).await?;
        }
        Ok(())
    }

    /// The first error of the log's disk, if it has returned one.
    pub fn disk_failure(&self) -> Option<String> {
        self.inner.backend.failure()
    }

    /// When the oldest unfinished write or sync of the log began.
    pub fn disk_pending_since(&self) -> Option<Instant> {
        self.inner.backend.pending_since()
    }

    /// The time since the last contact with a leader or, on the leader, with a majority.
    ///
    /// This reveals isolation: an isolated member still reports its last leader, and an isolated leader still
    /// considers itself the leader.
    pub fn silence(&self) -> Duration {
        let acked = {
            let receiver = self.inner.raft.metrics();
            let metrics = receiver.borrow_watched();
            let mut voters = metrics.membership_config.membership().voter_ids();
            let alone = voters.next() == Some(self.inner.member) && voters.next().is_none();
            match metrics.state {
                ServerState::Leader if alone => Some(Duration::ZERO),
                ServerState::Leader => metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
                _ => None,
            }
        };
        let mut heard = self.inner.heard.lock();
        if let Some(at) = acked.and_then(|acked| Instant::now().checked_sub(acked)) {
            // After this member loses leadership, the silence is measured from this time.
            *heard = at.max(*heard);
        }
        heard.elapsed()
    }

    pub(crate) fn heard(&self) {
        *self.inner.heard.lock() = Instant::now();
    }

    /// The leader, as far as known here.
    pub fn leader(&self) -> Option<Peer> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let id = metrics.current_leader?;
        metrics.membership_config.membership().get_node(&id).map(|node| peer(id, node))
    }

    /// All members, as far as known here: voters and those that are becoming voters.
    pub fn members(&self) -> Vec<Peer> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        metrics.membership_config.membership().nodes().map(|(id, node)| peer(*id, node)).collect()
    }

    /// Resolves when a leader has told this member that its node was decommissioned, and it votes no more.
    pub async fn forgotten(&self) {
        self.inner.forgotten.cancelled().await;
    }

    /// Whether this member is a voter in its latest membership, and no membership change is in progress.
    pub fn is_voter(&self) -> bool {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        matches!(&configs[..], [voters] if voters.contains(&self.inner.member))
    }

    /// The leader and the voters that responded within `silence` and are at most `lag` entries behind. Empty
    /// unless this member leads.
    pub fn current_voters(&self, silence: Duration, lag: u64) -> Vec<NodeId> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let (Some(heard), Some(matched)) = (&metrics.heartbeat, &metrics.replication) else {
            return Vec::new();
        };
        let end = metrics.last_log_index.unwrap_or(0);
        let is_current = |id: &u64| {
            let heard = heard.get(id).copied().flatten().is_some_and(|at| at.elapsed() <= silence);
            let matched = matched.get(id).copied().flatten().map_or(0, |last| last.index);
            *id == self.inner.member || heard && matched.saturating_add(lag) >= end
        };
        in_order(metrics.membership_config.membership().voter_ids().filter(is_current))
    }

    /// The learners that did not respond within `silence`. Empty unless this member leads.
    pub fn silent_learners(&self, silence: Duration) -> Vec<NodeId> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        let Some(heard) = &metrics.heartbeat else { return Vec::new() };
        let is_silent = |id: &u64| heard.get(id).copied().flatten().is_none_or(|at| at.elapsed() > silence);
        in_order(metrics.membership_config.membership().non_write_voter_ids().filter(is_silent))
    }

    /// Begins a snapshot now instead of after `snapshot_every` entries.
    pub fn begin_snapshot(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Fails only if the member has stopped.
            let _ = self.inner.raft.trigger().snapshot().await;
        })
    }

    /// Stops the member and releases its storage: afterwards it can be started again from there.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.inner.raft.shutdown().await {
                tracing::error!(node = %self.inner.node, %error, "Raft did not shut down cleanly");
            }
            self.inner.stopped.cancel();
            if let Err(left) = self.inner.tasks.shutdown(STOP_LIMIT).await {
                tracing::error!(node = %self.inner.node, left, "some tasks of the metadata quorum did not stop in time");
            }
            let (backend, snapshots) = (self.inner.backend.clone(), self.inner.machine.snapshots().clone());
            let closed = aquifer_runtime::blocking(move || {
                snapshots.close();
                backend.close();
            });
            if let Err(error) = closed.await {
                tracing::error!(node = %self.inner.node, %error, "could not close the metadata directory");
            }
            if let Some(directory) = &self.inner.directory {
                directory.release();
            }
        })
    }

    async fn propose_here(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        let inner = &*self.inner;
        let bytes = proposal.encoded().len();
        if bytes > MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes, limit: MAX_COMMAND_BYTES });
        }
        if let Some(reason) = self.failure() {
            return Err(ProposeError::Stopped { node: inner.node, reason });
        }
        if inner.stopped.is_cancelled() {
            return Err(ProposeError::Stopped { node: inner.node, reason: "it was shut down".to_owned() });
        }
        let Ok(_permit) = inner.pending.try_acquire() else {
            return Err(ProposeError::Busy { node: inner.node, limit: MAX_PENDING_PROPOSALS });
        };
        // If another member leads, it may have free space.
        if self.role() == Role::Leader {
            self.check_space()?;
            if let Err(refused) = self.check_level(proposal.command()).await {
                return Ok((self.status().applied, Err(refused)));
            }
        }
        let unknown = |reason: String| ProposeError::Unknown { reason };
        let written = tokio::time::timeout(inner.propose_limit, inner.raft.client_write(proposal)).await;
        let Ok(written) = written else {
            return Err(unknown(format!("the change was not committed within {:?}", inner.propose_limit)));
        };
        match written {
            Ok(response) => {
                let Reply(verdict) = response.data;
                Ok((LogIndex(response.log_id.index), verdict.expect("a command always has a verdict")))
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Err(ProposeError::NoLeader { leader: to.leader_id.map(node_id) })
            }
            Err(error) => Err(unknown(error.to_string())),
        }
    }

    async fn forward(&self, leader: NodeId, proposal: Proposal) -> Result<Committed, ProposeError> {
        let no_leader = ProposeError::NoLeader { leader: Some(leader) };
        let Some(peer) = self.leader().filter(|peer| peer.node == leader) else { return Err(no_leader) };
        let asked = self.inner.network.call(&peer, Request::Propose(proposal), self.inner.propose_limit);
        let answer = tokio::select! {
            answer = asked => answer,
            // A call to a dead host hangs for seconds, so stop waiting once there is a new leader.
            other = self.other_leader(leader) => {
                let reason = format!("the quorum leader changed from node {leader} to node {other} before a response arrived");
                return Err(ProposeError::Unknown { reason });
            }
        };
        match answer {
            Ok(Response::Propose(result)) => result,
            Ok(_) => Err(ProposeError::Unknown {
                reason: format!("node {leader} returned an unexpected response type"),
            }),
            Err(CallError::NotDelivered(_)) => Err(no_leader),
            Err(CallError::NoAnswer(reason)) => Err(ProposeError::Unknown { reason }),
        }
    }

    pub(crate) fn ended(&self) -> FeedEnded {
        let reason = self.failure().unwrap_or_else(|| "it was shut down".to_owned());
        FeedEnded { node: self.inner.node, reason }
    }

    fn failure(&self) -> Option<String> {
        failure_of(&self.inner.raft.metrics().borrow_watched().running_state)
    }
}

impl WeakQuorum {
    pub(crate) fn upgrade(&self) -> Option<Quorum> {
        self.0.upgrade().map(|inner| Quorum { inner })
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum").field("node", &self.inner.node).finish_non_exhaustive()
    }
}

/// Raft orders members by storage first.
fn in_order(ids: impl Iterator<Item = u64>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = ids.map(node_id).collect();
    nodes.sort_unstable();
    nodes
}

pub(crate) fn raft_id_of(peer: &Peer) -> u64 {
    raft_id(peer.node, peer.directory)
}

/// Why raft has stopped, if it has.
pub(crate) fn failure_of(running: &Result<(), Fatal<TypeConfig>>) -> Option<String> {
    running.as_ref().err().map(ToString::to_string)
}

pub(crate) fn refused(error: impl fmt::Display) -> CallError {
    // Raft did not process the request: it has stopped, or the request came from a former leader.
    CallError::NotDelivered(error.to_string())
}
