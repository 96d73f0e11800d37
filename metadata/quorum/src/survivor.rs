//! Makes a stopped controller the only voter of its cluster, after a majority of the voters was lost.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aquifer_image::Image;
use aquifer_types::{LogIndex, NodeId};
use openraft::EntryPayload;

use crate::directory::{Directory, LOG, io_error, metadata_files, read_error, sync_directory};
use crate::error::StartError;
use crate::exclusion::Exclusion;
use crate::import::create_from_image;
use crate::log::{LogBackend as _, RaftLog, open_on_disk};
use crate::snapshot::{SnapshotFiles, Snapshots};
use crate::transport::node_id;

/// The subdirectory in which the new files are prepared.
const STAGED: &str = "forced.unfinished";
/// The same once they are complete. From then on, they replace the old files even if the process is interrupted.
pub(crate) const READY: &str = "forced.ready";
/// The subdirectory that keeps the old files.
const BACKUP: &str = "before-force";

/// The `metadata.dir` of a stopped controller. It stays locked while this exists.
#[derive(Debug)]
pub struct Survivor {
    directory: Directory,
    node: NodeId,
    /// The metadata after all entries of the log, including those that are not known to be committed.
    pub image: Image,
    /// The voters according to the log.
    pub voters: Vec<NodeId>,
    /// Why the log may lack entries that this controller had acknowledged.
    pub damage: Option<String>,
}

impl Survivor {
    /// Reads the snapshot and the whole log. Changes nothing. Blocks.
    ///
    /// # Errors
    /// The directory is in use, unreadable, empty or another node's.
    pub fn open(dir: &Path, node: NodeId) -> Result<Self, StartError> {
        // sled panics on some damage.
        std::panic::catch_unwind(|| Self::read(dir, node)).unwrap_or_else(|_| {
            Err(StartError::Damaged { path: dir.join(LOG), reason: "it cannot be read".to_owned() })
        })
    }

    fn read(dir: &Path, node: NodeId) -> Result<Self, StartError> {
        let empty = || {
            StartError::Formation(format!(
                "metadata.dir {} has no metadata of a controller; if no controller has any, use `aquifer restore`",
                dir.display()
            ))
        };
        if !dir.is_dir() {
            return Err(empty());
        }
        let directory = Directory::open(dir)?;
        let log_path = directory.log_path();
        let witnessed = match directory
            .identity(node, None)
            .and_then(|it| it.map(|it| directory.witnessed(it)).transpose())
        {
            Ok(position) => position.ok_or_else(|| "identity.json is missing".to_owned()),
            Err(StartError::Damaged { path, reason }) => Err(format!("{}: {reason}", path.display())),
            Err(error) => return Err(error),
        };
        if !log_path.exists() {
            return Err(empty());
        }
        let (_, snapshot) = Snapshots::open(Arc::new(SnapshotFiles::new(dir)), dir)?;
        let (meta, mut image) = snapshot.unwrap_or_default();
        let mut voters: Vec<_> = meta.last_membership.voter_ids().map(node_id).collect();

        let backend = Arc::new(open_on_disk(&log_path).map_err(read_error(&log_path))?);
        let after = meta.last_log_id.map(|last| last.index);
        let replayed = RaftLog::replay(backend.clone(), after, |entry| match entry.payload {
            EntryPayload::Normal(proposal) => {
                drop(image.apply(LogIndex(entry.log_id.index), proposal.command()));
            }
            EntryPayload::Membership(membership) => voters = membership.voter_ids().map(node_id).collect(),
            EntryPayload::Blank => {}
        });
        backend.close();
        let position =
            replayed.map_err(|error| StartError::Damaged { path: log_path, reason: error.to_string() })?;
        if image.cluster_id().is_none() {
            return Err(empty());
        }
        voters.sort_unstable();
        let damage = match directory.exclusion()? {
            Some(Exclusion::Damaged(reason)) => Some(reason),
            _ => witnessed.map_or_else(Some, |witnessed| position.loss_since(witnessed)),
        };
        Ok(Self { directory, node, image, voters, damage })
    }

    /// Replaces the log with [`image`](Self::image), after [`Image::survive`], and makes this controller at `address` the only voter.
    /// Returns the directory that keeps the old files. Blocks.
    ///
    /// # Errors
    /// The directory cannot be written. It then has either the old or the new state.
    pub fn force(self, address: &str) -> Result<PathBuf, StartError> {
        let dir = self.directory.path();
        let (staged, backup) = (dir.join(STAGED), dir.join(BACKUP));
        if staged.exists() {
            fs::remove_dir_all(&staged).map_err(io_error("remove", &staged))?;
        }
        if backup.exists() {
            let earlier = dir.join(format!("{BACKUP}.{}", self.image.recoveries().saturating_sub(1)));
            fs::rename(&backup, earlier).map_err(io_error("rename", &backup))?;
        }
        create_from_image(&staged, self.node, address, &self.image)?;
        let ready = fs::rename(&staged, dir.join(READY)).and_then(|()| sync_directory(dir));
        ready.and_then(|()| complete_force(dir)).map_err(io_error("replace the metadata in", dir))?;
        Ok(backup)
    }
}

/// Moves the files that [`Survivor::force`] has prepared into place, if there are any. Every step can be repeated.
pub(crate) fn complete_force(dir: &Path) -> io::Result<()> {
    let (ready, backup) = (dir.join(READY), dir.join(BACKUP));
    if !ready.exists() {
        return Ok(());
    }
    // The log moves first. As long as the new log has not moved, all files in `dir` are therefore old ones.
    if ready.join(LOG).exists() {
        fs::create_dir_all(&backup)?;
        move_metadata(dir, &backup)?;
        fs::rename(ready.join(LOG), dir.join(LOG))?;
        sync_directory(dir)?;
    }
    move_metadata(&ready, dir)?;
    fs::remove_dir_all(&ready)?;
    sync_directory(dir)
}

fn move_metadata(from: &Path, to: &Path) -> io::Result<()> {
    for name in metadata_files(from)? {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    sync_directory(to)?;
    sync_directory(from)
}
