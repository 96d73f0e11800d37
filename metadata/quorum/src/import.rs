//! Creates a `metadata.dir` from an image, for a cluster that is restored or has lost its quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use aquifer_image::{Image, encode_snapshot};
use aquifer_types::NodeId;
use openraft::vote::RaftLeaderId as _;
use openraft::{BasicNode, Membership};

use crate::directory::{Directory, Identity, io_error};
use crate::error::StartError;
use crate::log::{LogBackend as _, MemoryStorage, RaftLog, open_on_disk};
use crate::raft::{LogId, SnapshotMeta, StoredMembership, Vote};
use crate::snapshot::{SnapshotFiles, Snapshots};
use crate::transport::raft_id;

/// More than the number of elections between two recoveries of a cluster.
const TERMS_PER_RECOVERY: u64 = 10_000_000;

/// Writes the directory of a controller that is the only voter, listens at `address`, and has `image` as its snapshot. Returns the
/// size of the encoded image. Blocks.
///
/// The controller then starts like any controller that restarts, and other nodes can join it.
///
/// # Errors
/// The directory has been used before or cannot be written, or the image has no cluster id.
pub fn create_from_image(dir: &Path, node: NodeId, address: &str, image: &Image) -> Result<u64, StartError> {
    write_directory(dir, Founder::new(node, address, image), image)
}

/// Like [`create_from_image`], for the simulation's storage, which must be empty.
///
/// # Errors
/// The storage has crashed.
pub fn create_in_memory(
    storage: &MemoryStorage,
    node: NodeId,
    address: &str,
    image: &Image,
) -> Result<(), StartError> {
    let (path, opening) = (Path::new("(memory)"), Arc::new(storage.open()));
    let first = Founder::new(node, address, image);
    let (vote, meta) = Founder { directory_id: storage.directory(first.directory_id), ..first }.state(image);
    let (snapshots, _) = Snapshots::open(opening.clone(), path)?;
    snapshots.store(&meta, encode_snapshot(image).into()).map_err(io_error("write a snapshot in", path))?;
    let created = RaftLog::create_after(&*opening, &vote, &meta.last_log_id.expect("the state has an entry"));
    opening.close();
    created.map_err(io_error("write the log in", path))
}

/// The only voter of a new quorum.
#[derive(Clone, Copy)]
struct Founder<'a> {
    node: NodeId,
    address: &'a str,
    directory_id: u32,
    term: u64,
}

impl<'a> Founder<'a> {
    /// A controller of the old quorum may return with its disk. With a higher term, it follows the founder. With another directory id,
    /// it cannot count the founder towards a majority of the old quorum.
    fn new(node: NodeId, address: &'a str, image: &Image) -> Self {
        let directory_id = u32::try_from(image.recoveries() + 1).unwrap_or(u32::MAX);
        Self { node, address, directory_id, term: image.recoveries() * TERMS_PER_RECOVERY + 1 }
    }

    fn state(self, image: &Image) -> (Vote, SnapshotMeta) {
        let member = raft_id(self.node, self.directory_id);
        let vote = Vote::new_committed(self.term, member);
        let last = Some(LogId::new(vote.leader_id.to_committed(), image.applied().get()));
        let nodes = BTreeMap::from([(member, BasicNode { addr: self.address.to_owned() })]);
        let voters =
            Membership::new(vec![BTreeSet::from([member])], nodes).expect("the voter has an address");
        (vote, SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, voters) })
    }
}

fn write_directory(dir: &Path, founder: Founder<'_>, image: &Image) -> Result<u64, StartError> {
    let Some(cluster) = image.cluster_id() else {
        return Err(StartError::Formation("the image has no cluster id".to_owned()));
    };
    let directory = Directory::open(dir)?;
    let log_path = directory.log_path();
    let place = SnapshotFiles::new(dir);
    let (snapshots, existing) = Snapshots::open(Arc::new(place), dir)?;
    if log_path.exists() || existing.is_some() {
        return Err(StartError::Formation(format!("{} already contains metadata", dir.display())));
    }
    let (vote, meta) = founder.state(image);
    let stored = snapshots
        .store(&meta, encode_snapshot(image).into())
        .map_err(io_error("write a snapshot in", dir))?;
    directory.set_identity(&Identity::new(founder.node, Some(cluster), founder.directory_id))?;
    let log = open_on_disk(&log_path).map_err(io_error("create the log in", &log_path))?;
    let created = RaftLog::create_after(&log, &vote, &meta.last_log_id.expect("the state has an entry"));
    log.close();
    created.map_err(io_error("write the log in", &log_path))?;
    Ok(stored.bytes)
}
