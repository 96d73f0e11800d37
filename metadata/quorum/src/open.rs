//! Opens and checks a member's storage, or sets it aside.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{DamageReport, in_place, is_drive_fault};
use aquifer_types::{ClusterId, NodeId};
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::config::{Formation, QuorumConfig, Storage};
use crate::directory::{Directory, IDENTITY, Identity, absent, io_error, read_error};
use crate::error::StartError;
use crate::exclusion::ExclusionPlace;
use crate::log::{EntryError, LogBackend, MemoryStorage, PAGES, RaftLog, Watched, open_on_disk};
use crate::machine::Machine;
use crate::snapshot::{SnapshotFiles, SnapshotPlace, Snapshots};
use crate::transport::raft_id;
use crate::witness::{Position, WITNESS, WitnessFile};

/// sled retries some failed lookups without a limit. The log must be read within this many seconds, plus one for each MiB.
const READ_SECONDS: u64 = 20;

/// What was found in the storage.
pub(crate) struct Opened {
    pub(crate) directory: Option<Arc<Directory>>,
    pub(crate) witness: Option<Arc<WitnessFile>>,
    pub(crate) exclusions: Arc<dyn ExclusionPlace>,
    pub(crate) log: OpenLog,
    pub(crate) machine: Machine,
    pub(crate) identity: Identity,
}

pub(crate) struct OpenLog {
    pub(crate) backend: Watched,
    pub(crate) log: RaftLog,
    pub(crate) sync: BoxFuture<'static, io::Result<()>>,
}

/// Opens the storage. An empty storage adopts the ids that were drawn.
pub(crate) async fn open(config: &QuorumConfig, drawn: (ClusterId, u32)) -> Result<Opened, StartError> {
    let path = config.storage.path();
    let Storage::Memory(memory) = &config.storage else { return open_directory(config, path, drawn).await };
    let opening = Arc::new(memory.open());
    memory.exclusion().map_or(Ok(()), |exclusion| Err(exclusion.into_error(path)))?;
    let identity = Identity::new(config.node, config.cluster_id, memory.directory(drawn.1));
    let machine = load_snapshot(opening.clone(), config, identity.cluster)?;
    let log = OpenLog::read(opening.clone(), path)?.checked(&machine, memory.witnessed(), path)?;
    log.log.set_witness(opening.clone());
    Ok(Opened { directory: None, witness: None, exclusions: opening, log, machine, identity })
}

async fn open_directory(
    config: &QuorumConfig,
    dir: &Path,
    drawn: (ClusterId, u32),
) -> Result<Opened, StartError> {
    let owned = config.clone();
    let prepared = aquifer_runtime::blocking(move || prepare(&owned, drawn)).await;
    let (directory, identity, machine, witnessed) =
        prepared.map_err(|panic| StartError::Raft { dir: dir.to_owned(), reason: panic.to_string() })??;
    let log = OpenLog::on_disk(directory.log_path()).await?;
    in_place(|| {
        let log = log.checked(&machine, witnessed, dir)?;
        let member = raft_id(config.node, identity.directory);
        let witness = WitnessFile::open(dir, member, log.log.view().position());
        let witness = Arc::new(witness.map_err(io_error("write", &dir.join(WITNESS)))?);
        log.log.set_witness(witness.clone());
        directory.seal(identity)?;
        let directory = Arc::new(directory);
        let exclusions = directory.clone();
        Ok(Opened { directory: Some(directory), witness: Some(witness), exclusions, log, machine, identity })
    })
}

/// Locks the directory, and reads everything except the log. Blocks.
fn prepare(
    config: &QuorumConfig,
    (drawn_cluster, drawn_directory): (ClusterId, u32),
) -> Result<(Directory, Identity, Machine, Position), StartError> {
    let dir = config.storage.path();
    let directory = Directory::open(dir)?;
    let log_path = directory.log_path();
    let found = directory.identity(config.node, config.cluster_id);
    // An exclusion takes precedence over damage, but not over a configuration error.
    if let (Ok(_) | Err(StartError::Damaged { .. }), Some(exclusion)) = (&found, directory.exclusion()?) {
        return Err(exclusion.into_error(dir));
    }
    let mut found = found?;
    if found.is_some_and(|identity| identity.founding) {
        // The bootstrap was interrupted before any node could join, so start from scratch.
        fs::remove_dir_all(&log_path).or_else(absent).map_err(io_error("remove", &log_path))?;
        fs::remove_file(dir.join(WITNESS)).or_else(absent).map_err(io_error("remove the witness in", dir))?;
        found = None;
    }
    let cluster = found.and_then(|identity| identity.cluster).or(config.cluster_id);
    let machine = load_snapshot(Arc::new(SnapshotFiles::new(dir)), config, cluster)?;
    let missing = |path| Err(StartError::Damaged { path, reason: "it is missing".to_owned() });
    let was_used = found.is_some_and(Identity::is_sealed) || dir.join(WITNESS).exists();
    let identity = match (found, log_path.try_exists().map_err(read_error(&log_path))?) {
        (Some(found), true) => found.with_cluster(cluster),
        (None, true) => return missing(dir.join(IDENTITY)),
        (_, false) if was_used => return missing(log_path),
        (_, false) => {
            // A sole voter chooses the cluster id. With several voters, the first leader chooses it.
            let is_alone = matches!(&config.formation, Formation::Bootstrap(voters) if voters.len() == 1);
            let cluster = cluster.or(is_alone.then_some(drawn_cluster));
            let mut identity = Identity::new(config.node, cluster, drawn_directory);
            identity.founding = matches!(config.formation, Formation::Bootstrap(_));
            identity
        }
    };
    if found != Some(identity) {
        directory.set_identity(&identity)?;
    }
    let witnessed = directory.witnessed(identity)?;
    Ok((directory, identity, machine, witnessed))
}

fn load_snapshot(
    place: Arc<dyn SnapshotPlace>,
    config: &QuorumConfig,
    cluster: Option<ClusterId>,
) -> Result<Machine, StartError> {
    let dir = config.storage.path();
    let (snapshots, image) = Snapshots::open(place, dir)?;
    match (cluster, image.as_ref().and_then(|(_, image)| image.cluster_id())) {
        (Some(expected), Some(found)) if expected != found => {
            Err(StartError::WrongCluster { dir: dir.to_owned(), found, expected })
        }
        _ => Ok(Machine::new(snapshots, image, config.feed_bytes)),
    }
}

impl OpenLog {
    /// Reads the log on another thread, because sled may panic or hang on damaged files.
    async fn on_disk(path: PathBuf) -> Result<Self, StartError> {
        let files = [path.clone(), path.join("large")].into_iter().flat_map(fs::read_dir).flatten().flatten();
        let bytes: u64 = files.flat_map(|file| file.metadata()).map(|file| file.len()).sum();
        let dir = path.clone();
        let mut reading = pin!(aquifer_runtime::blocking(move || {
            report_unreadable_pages(&dir);
            Self::read(Arc::new(open_on_disk(&dir).map_err(read_error(&dir))?), &dir)
        }));
        // A pause of the whole process counts as one second.
        for _ in 0..READ_SECONDS + (bytes >> 20) {
            if let Ok(result) = timeout(Duration::from_secs(1), &mut reading).await {
                let reason = "it cannot be read".to_owned();
                return result.unwrap_or_else(|_| Err(StartError::Damaged { path, reason }));
            }
        }
        Err(StartError::ReadTimedOut { path })
    }

    fn read(backend: Arc<dyn LogBackend>, path: &Path) -> Result<Self, StartError> {
        let (backend, path) = (Watched::new(backend), path.to_owned());
        let error = match RaftLog::open(Arc::new(backend.clone())) {
            Ok((log, sync)) => return Ok(Self { backend, log, sync: Box::pin(sync) }),
            Err(error) => error,
        };
        backend.close();
        Err(match error {
            EntryError::LaterFormat { found } => {
                StartError::LaterFormat { path, found: found.into(), supported: crate::log::FORMAT.into() }
            }
            EntryError::Undecodable(reason) => StartError::Undecodable { path, reason },
            EntryError::Damaged(reason) => StartError::Damaged { path, reason },
            EntryError::Io(error) => read_error(&path)(error),
        })
    }

    /// Compares the log with its witness and with the snapshot.
    fn checked(self, machine: &Machine, witnessed: Position, dir: &Path) -> Result<Self, StartError> {
        let loss = self.log.view().position().loss_since(witnessed);
        let Some(reason) = loss.or_else(|| self.log.mismatch_with(machine.last_applied())) else {
            return Ok(self);
        };
        self.backend.close();
        Err(StartError::Damaged { path: dir.to_owned(), reason })
    }
}

/// Marks the disk as suspect if sled's file in `log` has an unreadable sector, which sled would skip silently. The whole log is read
/// next, so this read only fills the page cache earlier. Blocks.
fn report_unreadable_pages(log: &Path) {
    let path = log.join(PAGES);
    let read = fs::File::open(&path).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
    if let (Err(error), Some(dir)) = (read, log.parent())
        && is_drive_fault(&error)
    {
        add_finding(dir, &format!("{} is unreadable: {error}", path.display()));
    }
}

fn add_finding(dir: &Path, finding: &str) {
    if let Err(error) = DamageReport::of(dir).add(finding) {
        tracing::warn!(%error, finding, "could not write the damage report in metadata.dir");
    }
}

/// Marks the disk as suspect if `error` is damage.
pub(crate) fn report(storage: &Storage, error: &StartError) {
    if let Storage::Directory(dir) = storage
        && let Some((_, finding)) = error.damage()
    {
        add_finding(dir, &finding);
    }
}

/// A damaged storage, which stays locked until it is set aside. Its methods block.
pub(crate) enum Unusable {
    Directory(Directory, NodeId, Option<ClusterId>),
    Memory(MemoryStorage),
}

impl Unusable {
    pub(crate) fn lock(config: &QuorumConfig) -> Result<Self, StartError> {
        let directory = match &config.storage {
            Storage::Directory(dir) => Directory::open(dir)?,
            Storage::Memory(memory) => return Ok(Self::Memory(memory.clone())),
        };
        let stored = directory.identity(config.node, None).ok().flatten().and_then(|it| it.cluster);
        Ok(Self::Directory(directory, config.node, stored.or(config.cluster_id)))
    }

    pub(crate) fn may_belong_to(&self, cluster: ClusterId) -> bool {
        !matches!(self, Self::Directory(_, _, Some(own)) if *own != cluster)
    }

    /// Leaves the storage of a new member of `cluster`, with the id `directory_id`.
    pub(crate) fn set_aside(self, cluster: ClusterId, directory_id: u32) -> Result<(), StartError> {
        match self {
            Self::Directory(directory, node, _) => {
                directory.set_aside(&Identity::new(node, Some(cluster), directory_id))
            }
            Self::Memory(memory) => {
                memory.set_aside(directory_id);
                Ok(())
            }
        }
    }
}
