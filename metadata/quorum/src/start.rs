//! Opens the storage and starts a quorum member.

use std::fs;
use std::io;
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
    Formation, MAX_APPEND_ENTRIES, MAX_PENDING_PROPOSALS, NEW_VOTER_LAG, QuorumConfig, START_LIMIT, Storage,
};
use crate::directory::{Directory, Identity, io_error};
use crate::error::{FeedEnded, StartError};
use crate::log::{EntryError, LogBackend, RaftLog, Watched, open_on_disk};
use crate::machine::Machine;
use crate::network::Network;
use crate::observers::Observers;
use crate::quorum::{Inner, Quorum, failure_of};
use crate::retention::{Holds, RetentionPolicy};
use crate::snapshot::{SnapshotFiles, SnapshotPlace, Snapshots};
use crate::transfer::SnapshotSender;
use crate::transport::{Transports, raft_id};

/// If there are other voters, a member stops when a write hangs for this long. It would otherwise appear
/// healthy without replicating.
const SILENT_DISK: Duration = Duration::from_secs(20);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of checks that must find the disk hung. One is not enough, because the whole process may have
/// been paused.
const LOOKS: u32 = 3;

/// What was found in the storage.
struct Opened {
    directory: Option<Directory>,
    /// The path in error messages.
    path: PathBuf,
    backend: Watched,
    log: RaftLog,
    sync: futures::future::BoxFuture<'static, std::io::Result<()>>,
    machine: Machine,
    identity: Identity,
}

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
        // Boxed: otherwise each crate that starts a member has its own copy of raft's code.
        Box::pin(Self::start_member(config, network, random, tasks))
    }

    async fn start_member(
        config: QuorumConfig,
        network: Arc<dyn Network>,
        random: &Random,
        tasks: &TaskGroup,
    ) -> Result<Self, StartError> {
        check_formation(&config)?;
        let settings = raft_config(&config)?;
        // Drawn before the storage is opened, so that the identity can be written with it before raft begins.
        let drawn = config.cluster_id.unwrap_or(ClusterId(random.uuid()));
        let directory = draw_directory(&config.formation, random);
        let opening = config.clone();
        let opened = aquifer_runtime::blocking(move || open(&opening, drawn, directory)).await;
        let opened = opened.unwrap_or_else(|panic| {
            Err(StartError::Raft {
                dir: place(&config.storage),
                reason: format!("the log could not be opened: {panic}"),
            })
        })?;

        let found = LogIndex(opened.log.last_index());
        let group = tasks.child();
        // Its failure reaches raft through the callbacks, and from there the node.
        group.spawn("metadata-log-sync", OnEnd::Continue, opened.sync);
        let member = raft_id(config.node, opened.identity.directory);
        let (log, holds) = (opened.log.view(), Holds::default());
        let snapshot_part_bytes = config.snapshot_part_bytes.max(1);
        let raft = Raft::new(
            member,
            Arc::new(settings),
            Transports::new(
                network.clone(),
                opened.log.term(),
                SnapshotSender::new(holds.clone(), snapshot_part_bytes),
            ),
            opened.log,
            opened.machine.clone(),
        )
        .await;
        let raft = match raft {
            Ok(raft) => raft,
            Err(error) => {
                opened.backend.close();
                return Err(StartError::Raft { dir: opened.path, reason: error.to_string() });
            }
        };
        let quorum = Self::new(Inner {
            node: config.node,
            member,
            raft,
            machine: opened.machine,
            network,
            backend: opened.backend,
            log,
            holds,
            snapshot_part_bytes,
            incoming: Default::default(),
            directory: opened.directory,
            pending: Semaphore::new(MAX_PENDING_PROPOSALS),
            propose_limit: config.propose_limit,
            tasks: group.clone(),
            stopped: CancellationToken::new(),
            full_told: Mutex::default(),
            snapshot_bytes: Default::default(),
            heard: Mutex::new(Instant::now()),
            forgotten: CancellationToken::new(),
            observers: Observers::default(),
        });
        tasks.spawn(
            "metadata-member",
            OnEnd::StopGroup,
            watch_member(quorum.clone(), tasks.stopping().clone()),
        );
        let retention = quorum.clone().enforce_retention(RetentionPolicy::new(&config));
        group.spawn("metadata-retention", OnEnd::Continue, retention);
        tasks.spawn(
            "metadata-bootstrap",
            OnEnd::StopGroup,
            bootstrap(
                quorum.clone(),
                Bootstrap {
                    cluster_id: opened.identity.cluster.unwrap_or(drawn),
                    features: config.features.clone(),
                    credentials: config.credentials.clone(),
                },
            ),
        );

        let formed = quorum.form(&config, &opened.path, found).await;
        let founded = formed.and_then(|()| match &quorum.inner().directory {
            Some(directory) => directory.founded(config.node),
            None => Ok(()),
        });
        if let Err(error) = founded {
            quorum.shutdown().await;
            return Err(error);
        }
        if quorum.inner().directory.is_some() {
            group.spawn("metadata-room", OnEnd::Continue, quorum.clone().lead_with_room_only());
        }
        Ok(quorum)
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
        // Query Raft's core directly, because its metrics may be stale.
        let me = self.inner().member;
        let state = raft.with_raft_state(move |state| {
            let mut voters = state.membership_state.effective().voter_ids();
            (voters.next() == Some(me) && voters.next().is_none(), state.server_state)
        });
        let (alone, role) = state.await.map_err(|error| failed(error.to_string()))?;
        if !alone {
            return Ok(());
        }
        // Nobody else could be leading, so there is no timeout to wait for.
        if role != ServerState::Leader {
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
fn draw_directory(formation: &Formation, random: &Random) -> u32 {
    match formation {
        Formation::Bootstrap(voters) if voters.len() > 1 => 0,
        _ => u32::try_from(1 + random.below(u64::from(u32::MAX))).expect("drawn below 2^32"),
    }
}

/// Opens the storage. Blocks.
fn open(config: &QuorumConfig, drawn: ClusterId, drawn_directory: u32) -> Result<Opened, StartError> {
    let path = place(&config.storage);
    match &config.storage {
        Storage::Directory(dir) => {
            let directory = Directory::open(dir)?;
            let log_path = directory.log_path();
            let mut found = directory.identity(config.node, config.cluster_id)?;
            if found.is_some_and(|identity| identity.founding) {
                // The bootstrap was interrupted before any node could join, so start from scratch.
                fs::remove_dir_all(&log_path).or_else(absent).map_err(io_error("remove", &log_path))?;
                found = None;
            }
            let fresh = !log_path.exists();
            let cluster = found.and_then(|identity| identity.cluster).or(match config.formation {
                // A sole voter chooses the cluster id. With several voters, the first leader chooses it.
                Formation::Bootstrap(ref voters) if fresh && voters.len() == 1 => Some(drawn),
                _ => config.cluster_id,
            });
            // Without a log, the storage is new, regardless of other files. A log without a directory id was
            // written by a release that had no such ids.
            let directory_id = match fresh {
                true => drawn_directory,
                false => found.map_or(0, |identity| identity.directory),
            };
            let mut identity = Identity::new(config.node, cluster, directory_id);
            identity.founding = fresh && matches!(config.formation, Formation::Bootstrap(_));
            if found != Some(identity) {
                directory.set_identity(&identity)?;
            }
            let snapshots: Arc<dyn SnapshotPlace> = Arc::new(SnapshotFiles::new(dir));
            let backend = open_on_disk(&log_path).map_err(|error| match error.kind() {
                std::io::ErrorKind::InvalidData => {
                    StartError::Damaged { path: log_path.clone(), reason: error.to_string() }
                }
                _ => io_error("open the log in", &log_path)(error),
            })?;
            open_log(Some(directory), path, identity, Arc::new(backend), snapshots, config.feed_bytes)
        }
        Storage::Memory(memory) => {
            let opening = Arc::new(memory.open());
            let identity = Identity::new(config.node, config.cluster_id, memory.directory(drawn_directory));
            open_log(None, path, identity, opening.clone(), opening, config.feed_bytes)
        }
    }
}

fn open_log(
    directory: Option<Directory>,
    path: PathBuf,
    identity: Identity,
    backend: Arc<dyn LogBackend>,
    snapshots: Arc<dyn SnapshotPlace>,
    feed_bytes: usize,
) -> Result<Opened, StartError> {
    let log_path = directory.as_ref().map_or_else(|| path.clone(), Directory::log_path);
    let (snapshots, image) = Snapshots::open(snapshots, &path)?;
    if let (Some(expected), Some(found)) =
        (identity.cluster, image.as_ref().and_then(|(_, image)| image.cluster_id()))
        && expected != found
    {
        return Err(StartError::WrongCluster { dir: path, found, expected });
    }
    let backend = Watched::new(backend);
    let (log, sync) = RaftLog::open(Arc::new(backend.clone())).map_err(|error| match error {
        EntryError::LaterFormat { found } => StartError::LaterFormat {
            path: log_path,
            found: found.into(),
            supported: crate::log::FORMAT.into(),
        },
        EntryError::Damaged(reason) => StartError::Damaged { path: log_path, reason },
    })?;
    let machine = Machine::new(snapshots, image, feed_bytes);
    Ok(Opened { directory, path, backend, log, sync: Box::pin(sync), machine, identity })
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
async fn watch_member(quorum: Quorum, stopping: CancellationToken) -> Result<(), String> {
    let inner = quorum.inner();
    let mut metrics = inner.raft.metrics();
    let (mut looks, mut silent) = (interval(LOOK_INTERVAL), 0);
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
    let _ = timeout(LOOK_INTERVAL, inner.raft.shutdown()).await;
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
        election_timeout_max: heartbeat.saturating_mul(8),
        // `RetentionPolicy` decides on snapshots and purges, because Raft's policy counts only entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_every.saturating_add(config.log_keep).min(NEW_VOTER_LAG),
        enable_pre_vote: Some(true),
        // Entries are replicated concurrently with the leader's own sync, so a killed leader may lose entries
        // that followers have. If it continued its term, it would reuse their ids for other entries,
        // undetectably.
        enable_leader_restore: Some(config.leads_on_after_restart),
        // Entries are small on the whole; with the largest ones a batch still fits a frame.
        max_payload_entries: MAX_APPEND_ENTRIES,
        ..Config::default()
    };
    settings.validate().map_err(|error| StartError::Formation(error.to_string()))
}

fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

fn place(storage: &Storage) -> PathBuf {
    match storage {
        Storage::Directory(dir) => dir.clone(),
        Storage::Memory(_) => PathBuf::from("(memory)"),
    }
}
