//! Creates a `metadata.dir` from an image, so that benchmarks and tests can start a cluster with a long history.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use aquifer_image::{Image, encode_snapshot};
use aquifer_types::NodeId;
use openraft::vote::RaftLeaderId as _;
use openraft::{BasicNode, Membership};

use crate::directory::{Directory, Identity, io_error};
use crate::error::StartError;
use crate::log::{LogBackend as _, RaftLog, SledLog};
use crate::raft::{LogId, SnapshotMeta, StoredMembership, Vote};
use crate::snapshot::{SnapshotFiles, Snapshots};
use crate::transport::raft_id;

/// The directory id of the only voter. Members that join later draw their own.
const DIRECTORY_ID: u32 = 1;

/// Writes the directory of a controller that is the only voter, listens at `address`, and has `image` as its snapshot. Returns the
/// size of the encoded image. Blocks.
///
/// The controller then starts like any controller that restarts, and other nodes can join it.
///
/// # Errors
/// The directory has been used before or cannot be written, or the image has no cluster id.
pub fn create_from_image(dir: &Path, node: NodeId, address: &str, image: &Image) -> Result<u64, StartError> {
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
    let member = raft_id(node, DIRECTORY_ID);
    let vote = Vote::new_committed(1, member);
    let last = LogId::new(vote.leader_id.to_committed(), image.applied().get());
    let nodes = BTreeMap::from([(member, BasicNode { addr: address.to_owned() })]);
    let voters = Membership::new(vec![BTreeSet::from([member])], nodes).expect("the voter has an address");
    let meta =
        SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::new(Some(last), voters) };
    let stored = snapshots
        .store(&meta, encode_snapshot(image).into())
        .map_err(io_error("write a snapshot in", dir))?;
    directory.set_identity(&Identity::new(node, Some(cluster), DIRECTORY_ID))?;
    let log = SledLog::open(&log_path).map_err(io_error("create the log in", &log_path))?;
    let created = RaftLog::create_after(&log, &vote, &last);
    log.close();
    created.map_err(io_error("write the log in", &log_path))?;
    Ok(stored.bytes)
}
