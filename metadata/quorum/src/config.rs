//! A member's configuration, and the fixed limits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_image::ScramChange;
use aquifer_image::features::newest_levels;
use aquifer_types::{ClusterId, NodeId};

use crate::log::MemoryStorage;

/// Largest encoded command. A commit of 20 000 ranges is about half of it.
pub const MAX_COMMAND_BYTES: usize = aquifer_image::MAX_COMMAND_BYTES;
/// Proposals that may wait on one member; more are refused with [`crate::ProposeError::Busy`].
pub const MAX_PENDING_PROPOSALS: usize = 16_384;
/// Commands kept in memory for the feed. A broker that is further behind is served from the log or the snapshot.
pub const FEED_ENTRIES: usize = 8_192;
/// The default of [`QuorumConfig::feed_bytes`].
pub const FEED_BYTES: usize = 32 << 20;
/// Commands in one answer of the feed.
pub const FEED_CHUNK: usize = 1_024;
/// Encoded bytes of the commands in one answer of the feed. The last command may exceed the limit.
pub(crate) const FEED_CHUNK_BYTES: usize = 4 << 20;
/// Bytes of log after which a snapshot is written, unless the last snapshot is larger.
pub const SNAPSHOT_BYTES: usize = 64 << 20;
/// Proposals are rejected below this much free space, which is reserved for elections, snapshots and
/// restarts.
pub const DISK_RESERVE_BYTES: u64 = 16 << 20;
/// Entries that a new member may still lack when it becomes a voter. Commits may have to wait for these entries.
pub(crate) const NEW_VOTER_LAG: u64 = 500;
/// Maximum number of entries in one append request.
pub(crate) const MAX_APPEND_ENTRIES: u64 = 64;
/// The leader's lease, in heartbeat intervals. It is also the longest election timeout.
pub(crate) const LEASE_HEARTBEATS: u32 = 8;
/// How long the start of a single voter may make no progress before it is an error.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(30);

/// Where a member keeps its log and snapshots.
#[derive(Clone, Debug)]
pub enum Storage {
    /// `metadata.dir`: sled and files, durable.
    Directory(PathBuf),
    /// In-memory storage for the simulator. A crash discards unsynced writes.
    Memory(MemoryStorage),
}

impl Storage {
    /// The path in error messages.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Directory(dir) => dir,
            Self::Memory(_) => Path::new("(memory)"),
        }
    }
}

/// How a member with an empty directory enters a cluster. Ignored if the member already has a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formation {
    /// Forms a new cluster of these voters (node -> address of the internal port), which must contain the
    /// member itself. All first voters are given the same map.
    Bootstrap(BTreeMap<NodeId, String>),
    /// Waits to be added to an existing cluster.
    Join,
}

/// Settings of one quorum member.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// `node.id`.
    pub node: NodeId,
    /// Where the log and the snapshots are.
    pub storage: Storage,
    /// The cluster that this node must belong to. `None` accepts the stored id, or generates an id at
    /// bootstrap.
    pub cluster_id: Option<ClusterId>,
    /// Applies only if the storage is empty.
    pub formation: Formation,
    /// A snapshot is written after this many entries, or after [`SNAPSHOT_BYTES`]. Both intervals grow with
    /// large snapshots.
    pub snapshot_every: u64,
    /// Entries kept behind the latest snapshot, so that a voter that was briefly unavailable needs no
    /// snapshot.
    pub log_keep: u64,
    /// Bytes of a snapshot in one message to another node.
    pub snapshot_part_bytes: usize,
    /// Encoded bytes of the commands kept in memory for the feed.
    pub feed_bytes: usize,
    /// Time limit of a proposal, from its submission until it is applied.
    pub propose_limit: Duration,
    /// The leader's heartbeat interval, which is also the timeout for a follower's response.
    ///
    /// An election starts after 13 to 16 silent intervals: 8 for the leader's lease, and a random 5 to 8
    /// more.
    pub heartbeat: Duration,
    /// The levels of features that a cluster begins with if it is founded here.
    pub features: Vec<(String, i16)>,
    /// The SCRAM credentials of the initial users, if this member bootstraps the cluster.
    pub credentials: Vec<ScramChange>,
}

impl QuorumConfig {
    /// The settings of the only voter of a cluster.
    pub fn single(node: NodeId, dir: impl Into<PathBuf>) -> Self {
        Self::new(
            node,
            Storage::Directory(dir.into()),
            Formation::Bootstrap(BTreeMap::from([(node, String::new())])),
        )
    }

    /// Creates a configuration with defaults for all other settings.
    pub fn new(node: NodeId, storage: Storage, formation: Formation) -> Self {
        Self {
            node,
            storage,
            cluster_id: None,
            formation,
            snapshot_every: 10_000,
            log_keep: 2_000,
            snapshot_part_bytes: 4 << 20,
            feed_bytes: FEED_BYTES,
            propose_limit: Duration::from_secs(10),
            heartbeat: Duration::from_millis(150),
            features: newest_levels(),
            credentials: Vec::new(),
        }
    }
}
