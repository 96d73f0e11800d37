//! Starts a quorum member.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Bootstrap;
use aquifer_runtime::{CancellationToken, OnEnd, Random, TaskGroup};
use aquifer_types::{ClusterId, LogIndex};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{InitializeError, RaftError};
use openraft::{BasicNode, Config, Raft, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::config::{
    Formation, LEASE_HEARTBEATS, MAX_APPEND_ENTRIES, MAX_PENDING_PROPOSALS, NEW_VOTER_LAG, QuorumConfig,
    START_LIMIT,
};
use crate::error::{FeedEnded, StartError};
use crate::exclusion::Exclusion;
use crate::log::LogBackend as _;
use crate::minority::PausedTerm;
use crate::network::Network;
use crate::observers::Observers;
use crate::open::{OpenLog, Opened, open, report};
use crate::quorum::{Inner, Quorum, failure_of};
use crate::retention::{Holds, RetentionPolicy};
use crate::silence::Silences;
use crate::standing::{Standing, Voting};
use crate::transfer::SnapshotSender;
use crate::transport::{Transports, raft_id};

/// If there are other voters, a member stops when a write hangs for this long. It would otherwise appear
/// healthy without replicating.
const SILENT_DISK: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of checks that must find the disk hung. One is not enough, because the whole process may have
/// been paused.
const LOOKS: u32 = 3;

/// Requests the standings of the other controllers, each with its cluster.
pub(crate) type Survey<'a> = BoxFuture<'a, Vec<(ClusterId, Standing)>>;

impl Quorum {
    /// Opens the storage and starts the member.
    ///
    /// On return, a sole voter leads a bootstrapped cluster, and its image contains every acknowledged entry.
    /// With several voters, wait for [`Quorum::ready`]; the image is up to date after the next successful
    /// proposal.
    ///
    /// If the member fails, for example because of its disk, it stops `tasks` with the reason. Stopping
    /// `tasks` stops the member; call [`Quorum::shutdown`] to stop it separately.
    ///
    /// # Errors
    /// See [`StartError`]. No tasks are left running.
    pub fn start<'a>(
        config: QuorumConfig,
        network: Arc<dyn Network>,
        random: &'a Random,
        tasks: &'a TaskGroup,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Self::start_member(config, network, None, random, tasks)
    }

    /// With a `survey`, a member that has a log is compared with the others, and does not vote before [`Self::set_voting`].
    pub(crate) fn start_member<'a>(
        config: QuorumConfig,
        network: Arc<dyn Network>,
        survey: Option<Survey<'a>>,
        random: &'a Random,
        tasks: &'a TaskGroup,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        // Boxed: otherwise each crate that starts a member has its own copy of raft's code.
        Box::pin(async move {
            let report = |error: &StartError| aquifer_runtime::in_place(|| report(&config.storage, error));
            check_formation(&config)?;
            let settings = raft_config(&config)?;
            // Drawn before the storage is opened, so that the identity can be written with it before raft begins.
            let drawn = config.cluster_id.unwrap_or(ClusterId(random.uuid()));
            let directory = draw_directory(&config.formation, random);
            let opened = open(&config, (drawn, directory)).await.inspect_err(report)?;
            let cluster = opened.identity.cluster.unwrap_or(drawn);
            let quorum = Self::assemble(&config, settings, opened, network, tasks).await?;
            if let Err(error) = quorum.begin(&config, survey, cluster, tasks).await.inspect_err(report) {
                quorum.shutdown().await;
                return Err(error);
            }
            Ok(quorum)
        })
    }

    /// Starts Raft without elections.
    async fn assemble(
        config: &QuorumConfig,
        settings: Config,
        opened: Opened,
        network: Arc<dyn Network>,
        tasks: &TaskGroup,
    ) -> Result<Self, StartError> {
        let OpenLog { backend, log: raft_log, sync } = opened.log;
        let group = tasks.child();
        // Its failure reaches raft through the callbacks, and from there the node.
        group.spawn("metadata-log-sync", OnEnd::Continue, sync);
        let member = raft_id(config.node, opened.identity.directory);
        let (log, holds) = (raft_log.view(), Holds::default());
        let snapshot_part_bytes = config.snapshot_part_bytes.max(1);
        let (silences, paused) = (Silences::default(), PausedTerm::default());
        let stopped = CancellationToken::new();
        let transports = Transports {
            network: network.clone(),
            silences: silences.clone(),
            paused: paused.clone(),
            snapshots: SnapshotSender::new(holds.clone(), snapshot_part_bytes),
            acknowledged: Arc::default(),
            stopped: stopped.clone(),
        };
        let raft = Raft::new(member, Arc::new(settings), transports, raft_log, opened.machine.clone()).await;
        let raft = match raft {
            Ok(raft) => raft,
            Err(error) => {
                backend.close();
                return Err(StartError::Raft {
                    dir: config.storage.path().to_owned(),
                    reason: error.to_string(),
                });
            }
        };
        if let Some(witness) = opened.witness {
            group.spawn("metadata-witness", OnEnd::Continue, witness.keep_synced(group.stopping().clone()));
        }
        Ok(Self::new(Inner {
            node: config.node,
            member,
            raft,
            machine: opened.machine,
            network,
            silences,
            paused,
            backend,
            log,
            holds,
            snapshot_part_bytes,
            incoming: Default::default(),
            directory: opened.directory,
            pending: Semaphore::new(MAX_PENDING_PROPOSALS),
            propose_limit: config.propose_limit,
            tasks: group,
            stopped,
            full_told: Mutex::default(),
            snapshot_bytes: Default::default(),
            heard: Mutex::new(Instant::now()),
            forgotten: CancellationToken::new(),
            observers: Observers::default(),
            voting: Mutex::new(Voting::Suspended),
            has_candidate: Default::default(),
            exclusion: Default::default(),
            exclusions: opened.exclusions,
            excluded: Default::default(),
        }))
    }

    /// Checks the member against the others, and starts its tasks.
    async fn begin(
        &self,
        config: &QuorumConfig,
        survey: Option<Survey<'_>>,
        cluster_id: ClusterId,
        tasks: &TaskGroup,
    ) -> Result<(), StartError> {
        let (inner, path) = (self.inner(), config.storage.path());
        let found = inner.log.last();
        // A member without a log has acknowledged nothing that it could have lost.
        let has_log = found.is_some();
        match survey {
            Some(survey) if has_log => self.check_against(survey.await, path).await?,
            _ => self.set_voting(Voting::Confirmed),
        }
        let watch = watch_member(self.clone(), path.to_owned(), tasks.stopping().clone());
        tasks.spawn("metadata-member", OnEnd::StopGroup, watch);
        let retention = self.clone().enforce_retention(RetentionPolicy::new(config));
        inner.tasks.spawn("metadata-retention", OnEnd::Continue, retention);
        inner.tasks.spawn("metadata-comparison", OnEnd::Continue, self.clone().compare_with_leader());
        let minority = self.clone().pause_without_majority(config.heartbeat);
        inner.tasks.spawn("metadata-majority", OnEnd::Continue, minority);
        let first = Bootstrap {
            cluster_id,
            features: config.features.clone(),
            credentials: config.credentials.clone(),
        };
        tasks.spawn("metadata-bootstrap", OnEnd::StopGroup, bootstrap(self.clone(), first));

        self.form(config, path, LogIndex(found.map_or(0, |last| last.index))).await?;
        if let Some(directory) = &inner.directory {
            directory.founded(config.node)?;
            inner.tasks.spawn("metadata-room", OnEnd::Continue, self.clone().resign_on_full_disk());
        }
        Ok(())
    }

    async fn check_against(&self, others: Vec<(ClusterId, Standing)>, path: &Path) -> Result<(), StartError> {
        let (alone, _) = self.is_only_voter(path).await?;
        let (own, cluster) = (self.standing(), self.image().cluster_id());
        let mut others = others.iter().filter(|(theirs, _)| cluster.is_none_or(|own| own == *theirs));
        match others.find_map(|(_, other)| own.check(self.inner().member, alone, other)) {
            Some(exclusion) => {
                self.exclude(exclusion.clone());
                Err(exclusion.into_error(path))
            }
            None => Ok(()),
        }
    }

    /// Also returns the member's role. Queries Raft's core directly, because its metrics are empty until the core runs.
    async fn is_only_voter(&self, path: &Path) -> Result<(bool, ServerState), StartError> {
        let me = self.inner().member;
        let state = self.inner().raft.with_raft_state(move |state| {
            (state.membership_state.effective().voter_ids().eq([me]), state.server_state)
        });
        state.await.map_err(|error| StartError::Raft { dir: path.to_owned(), reason: error.to_string() })
    }

    fn has_silent_disk(&self) -> bool {
        let metrics = self.inner().raft.metrics();
        let voters = || metrics.borrow_watched().membership_config.membership().voter_ids().count();
        self.inner().backend.silence() >= SILENT_DISK && voters() > 1
    }

    /// Initializes an empty member. A sole voter also elects itself and applies the log up to `found`, so
    /// that all acknowledged entries are in the image when startup returns.
    async fn form(&self, config: &QuorumConfig, path: &Path, found: LogIndex) -> Result<(), StartError> {
        let raft = &self.inner().raft;
        let failed = |reason: String| StartError::Raft { dir: path.to_owned(), reason };
        if let Formation::Bootstrap(voters) = &config.formation {
            let directory = self.directory();
            let members = voters
                .iter()
                .map(|(node, address)| (raft_id(*node, directory), BasicNode { addr: address.clone() }));
            let members: std::collections::BTreeMap<_, _> = members.collect();
            match raft.initialize(members).await {
                // Not allowed: there is a log already, and it knows the voters.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        let me = self.inner().member;
        let (alone, role) = self.is_only_voter(path).await?;
        if !alone {
            return Ok(());
        }
        // Nobody else could be leading, so there is no timeout to wait for.
        if !matches!(role, ServerState::Leader | ServerState::Candidate) {
            raft.trigger().elect(false).await.map_err(|error| failed(error.to_string()))?;
        }
        let recovered = async {
            self.ready().await?;
            let mut applied = self.inner().machine.applied();
            let complete = async {
                // The sender lives in the machine that we hold.
                let _ = applied.wait_for(|applied| *applied >= found).await;
                // The image may be complete before the election is over. Fails only with raft's core, which stops the member.
                let _ = raft.wait(None).current_leader(me, "the only voter leads").await;
            };
            tokio::select! {
                () = self.inner().stopped.cancelled() => Err(self.ended()),
                () = complete => Ok(()),
            }
        };
        let mut recovered = pin!(recovered);
        loop {
            let before = self.inner().machine.last_applied();
            match timeout(START_LIMIT, &mut recovered).await {
                Ok(result) => return result.map_err(|ended: FeedEnded| failed(ended.reason)),
                // A long log is still being applied.
                Err(_) if self.inner().machine.last_applied() > before => {}
                Err(_) => {
                    let reason = format!("status {:?}", self.status());
                    return Err(StartError::NotReady { waited: START_LIMIT, reason });
                }
            }
        }
    }
}

/// Generates the id that distinguishes this storage from its replacement after a wipe. Several initial voters
/// must know each other's ids in advance, so their caller must guarantee that all their storages are empty.
pub(crate) fn draw_directory(formation: &Formation, random: &Random) -> u32 {
    match formation {
        Formation::Bootstrap(voters) if voters.len() > 1 => 0,
        _ => u32::try_from(1 + random.below(u64::from(u32::MAX))).expect("drawn below 2^32"),
    }
}

/// The first leader gives the cluster its id; every member writes down the id that it learns.
async fn bootstrap(quorum: Quorum, mine: Bootstrap) -> Result<(), String> {
    let inner = quorum.inner();
    let mut applied = inner.machine.applied();
    let mut metrics = inner.raft.server_metrics();
    let cluster = loop {
        applied.mark_unchanged();
        if let Some(cluster) = quorum.image().cluster_id() {
            break cluster;
        }
        if metrics.borrow_and_update().state == ServerState::Leader {
            // A rejection means that another leader bootstrapped the cluster first. The image then shows its
            // id.
            if let Err(error) = quorum.propose(aquifer_image::Command::from(mine.clone())).await {
                tracing::debug!(%error, "could not set the cluster id yet");
            }
        }
        tokio::select! {
            () = inner.stopped.cancelled() => return Ok(()),
            _ = applied.changed() => {}
            changed = metrics.changed() => if changed.is_err() { return Ok(()) },
        }
    };
    let Some(directory) = &inner.directory else { return Ok(()) };
    directory.joined(inner.node, cluster, quorum.directory()).map_err(|error| error.to_string())?;
    directory.write_meta_properties(inner.node, cluster, quorum.directory());
    Ok(())
}

/// Shuts raft down with the node, and fails when raft stops by itself.
async fn watch_member(quorum: Quorum, dir: PathBuf, stopping: CancellationToken) -> Result<(), String> {
    let inner = quorum.inner();
    let mut metrics = inner.raft.metrics();
    let (mut looks, mut silent) = (interval(CHECK_INTERVAL), 0);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let failure = loop {
        if let Some(failure) = failure_of(&metrics.borrow_and_update().running_state) {
            break failure;
        }
        tokio::select! {
            () = stopping.cancelled() => {
                quorum.shutdown().await;
                return Ok(());
            }
            () = inner.stopped.cancelled() => return Ok(()),
            () = inner.excluded.notified() => break match inner.exclusion.get().expect("it is set first") {
                Exclusion::Damaged(reason) => {
                    format!("{} is damaged: {reason}; the node repairs itself at its next start", dir.display())
                }
                diverged => diverged.clone().into_error(&dir).to_string(),
            },
            _ = looks.tick() => {
                silent = if quorum.has_silent_disk() { silent + 1 } else { 0 };
                if silent < LOOKS {
                    continue;
                }
                break format!("a disk write has not completed for {SILENT_DISK:?}; check the disk of metadata.dir");
            },
            changed = metrics.changed() => if changed.is_err() { break "Raft has stopped".to_owned() },
        }
    };
    inner.stopped.cancel();
    // With a hung disk, the member would otherwise keep leading until the process exits.
    let _ = timeout(CHECK_INTERVAL, inner.raft.shutdown()).await;
    Err(format!("the metadata quorum member on node {} has stopped: {failure}", inner.node))
}

fn check_formation(config: &QuorumConfig) -> Result<(), StartError> {
    if let Formation::Bootstrap(voters) = &config.formation
        && !voters.contains_key(&config.node)
    {
        let reason = format!("node {} is not among the first voters {:?}", config.node, voters.keys());
        return Err(StartError::Formation(reason));
    }
    Ok(())
}

fn raft_config(config: &QuorumConfig) -> Result<Config, StartError> {
    let heartbeat = u64::try_from(config.heartbeat.as_millis()).unwrap_or(u64::MAX).max(1);
    let settings = Config {
        cluster_name: "metadata".to_owned(),
        heartbeat_interval: heartbeat,
        election_timeout_min: heartbeat.saturating_mul(5),
        election_timeout_max: heartbeat.saturating_mul(LEASE_HEARTBEATS.into()),
        // `RetentionPolicy` decides on snapshots and purges, because Raft's policy counts only entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_every.saturating_add(config.log_keep).min(NEW_VOTER_LAG),
        enable_elect: false,
        // `Transport` excludes a member that has lost entries. If its release is too old for that, the leader must continue.
        allow_log_reversion: Some(true),
        enable_pre_vote: Some(true),
        // A restarted leader would otherwise campaign immediately, before it was compared with the other voters, and without a pre-vote.
        enable_leader_restore: Some(false),
        // Entries are small on the whole; with the largest ones a batch still fits a frame.
        max_payload_entries: MAX_APPEND_ENTRIES,
        ..Config::default()
    };
    settings.validate().map_err(|error| StartError::Formation(error.to_string()))
}
