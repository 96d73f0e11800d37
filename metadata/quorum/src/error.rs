//! Errors of startup, proposals and the feed.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

const DAMAGE_REMEDY: &str = "a controller can repair itself only from a majority of other voters; without them, keep the files, and use `aquifer quorum force`, or `aquifer restore` if that command cannot read them; see docs/operate/recovery.md#damaged-metadata";
const READ_TIMED_OUT: &str = "reading it does not finish";

/// Why a quorum member could not start. Nothing runs, and `metadata.dir` can be opened again.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory or one of its files cannot be created, read or written.
    #[error(
        "cannot {action} {}: {source}; check that metadata.dir exists, is writable by this user and is on a local file system",
        path.display()
    )]
    Io {
        /// What was tried.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process holds the directory.
    #[error(
        "metadata.dir {} is in use by another process; stop that process, or give this node its own metadata.dir",
        dir.display()
    )]
    Locked {
        /// `metadata.dir`.
        dir: PathBuf,
    },
    /// Too little free space to work safely.
    #[error(
        "metadata.dir {} has {free} bytes free and needs at least {needed}; free some space or move it to a larger file system",
        dir.display()
    )]
    DiskFull {
        /// `metadata.dir`.
        dir: PathBuf,
        /// Bytes available to this user.
        free: u64,
        /// The free bytes that a member needs at startup.
        needed: u64,
    },
    /// The directory belongs to another cluster.
    #[error(
        "metadata.dir {} belongs to cluster {found}, but this node is configured for cluster {expected}; point metadata.dir at this cluster's directory, or at an empty one",
        dir.display()
    )]
    WrongCluster {
        /// `metadata.dir`.
        dir: PathBuf,
        /// The id written in the directory.
        found: ClusterId,
        /// The configured id.
        expected: ClusterId,
    },
    /// The directory belongs to another node.
    #[error(
        "metadata.dir {} belongs to node.id {found}, but this node has node.id {expected}; starting a voter with another node's log would corrupt the quorum, so give each node its own directory",
        dir.display()
    )]
    WrongNode {
        /// `metadata.dir`.
        dir: PathBuf,
        /// The id written in the directory.
        found: NodeId,
        /// The configured id.
        expected: NodeId,
    },
    /// A later release wrote this file.
    #[error(
        "{} has format version {found}, but this release supports versions up to {supported}; run the release that wrote it, or a later one",
        path.display()
    )]
    LaterFormat {
        /// The file, or the directory of the log.
        path: PathBuf,
        /// The format found.
        found: u32,
        /// The latest format known here.
        supported: u32,
    },
    /// A file is damaged, missing or outdated.
    #[error("{} is damaged: {reason}; {DAMAGE_REMEDY}", path.display())]
    Damaged {
        /// The file, or the directory of the log.
        path: PathBuf,
        /// What was found.
        reason: String,
    },
    /// The log was not read in time, because it is damaged or its disk has stalled. The thread that reads it cannot be stopped.
    #[error("{} is damaged: {READ_TIMED_OUT}; {DAMAGE_REMEDY}", path.display())]
    ReadTimedOut {
        /// The directory of the log.
        path: PathBuf,
    },
    /// A file has valid checksums, but this release cannot decode it.
    #[error("{} is intact, but this release cannot read it: {reason}; run the release that wrote it, or a later one", path.display())]
    Undecodable {
        /// The file, or the directory of the log.
        path: PathBuf,
        /// The decoder's error.
        reason: String,
    },
    /// The member has committed entries that the quorum lacks.
    #[error(
        "the metadata in {} differs from the quorum leader's: {reason}; this node does not serve, and may have the only copy of changes that the other voters have lost; keep the directory, and see docs/operate/recovery.md#metadata-that-differs",
        dir.display()
    )]
    Diverged {
        /// `metadata.dir`.
        dir: PathBuf,
        /// The evidence.
        reason: String,
    },
    /// The configuration contradicts itself.
    #[error("the metadata quorum cannot be formed: {0}")]
    Formation(String),
    /// Raft refused to start.
    #[error("could not start Raft with metadata.dir {}: {reason}", dir.display())]
    Raft {
        /// `metadata.dir`.
        dir: PathBuf,
        /// openraft's error message.
        reason: String,
    },
    /// The only voter was not elected, which takes two syncs.
    #[error(
        "the only voter was not elected leader within {waited:?}: {reason}; the disk of metadata.dir may be stalled"
    )]
    NotReady {
        /// How long the start waited.
        waited: Duration,
        /// What was still missing.
        reason: String,
    },
}

impl StartError {
    /// The affected path and a description of the damage, if a new copy of the metadata would repair it.
    pub(crate) fn damage(&self) -> Option<(&Path, String)> {
        let (path, reason) = match self {
            Self::Damaged { path, reason } => (path, reason.as_str()),
            Self::ReadTimedOut { path } => (path, READ_TIMED_OUT),
            _ => return None,
        };
        Some((path, format!("{} is damaged: {reason}", path.display())))
    }
}

/// Whether the command may have taken effect although the proposal failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The command had no effect and never will. It is safe to retry.
    None,
    /// The command may have taken effect, or may do so later. Check the image before retrying.
    Unknown,
}

/// Why a proposal has no outcome. A command that the image *rejected* is not an error here: it has an index
/// and a verdict.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// This node does not lead, and the leader is unknown or cannot be reached.
    #[error("the metadata quorum has no reachable leader (last known: {}); a majority of the voters must be up and connected", leader_text(*leader))]
    NoLeader {
        /// The last known leader.
        leader: Option<NodeId>,
    },
    /// The file system under `metadata.dir` is nearly full, and the last bytes are kept for elections and restarts.
    #[error(
        "metadata.dir {} on node {node} has only {free} bytes free, but {needed} bytes must remain free; metadata changes are rejected until space is freed",
        dir.display()
    )]
    DiskFull {
        /// The node whose disk it is.
        node: NodeId,
        /// Its `metadata.dir`.
        dir: PathBuf,
        /// Bytes free.
        free: u64,
        /// Bytes kept in reserve.
        needed: u64,
    },
    /// The command is larger than an entry may be.
    #[error(
        "the encoded metadata command has {bytes} bytes, which exceeds the limit of {limit}; split it into smaller requests"
    )]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Too many proposals are under way.
    #[error("{limit} metadata changes are already pending on node {node}; try again")]
    Busy {
        /// The node.
        node: NodeId,
        /// The limit.
        limit: usize,
    },
    /// The member stopped before it took the command.
    #[error("the metadata quorum member on node {node} has stopped: {reason}")]
    Stopped {
        /// The node.
        node: NodeId,
        /// Why the member stopped.
        reason: String,
    },
    /// The command was submitted, and its outcome is unknown.
    #[error("the outcome of the metadata change is unknown: {reason}; it may or may not have taken effect")]
    Unknown {
        /// What happened.
        reason: String,
    },
}

impl ProposeError {
    /// Whether the command may have taken effect.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unknown { .. } => Effect::Unknown,
            Self::NoLeader { .. }
            | Self::DiskFull { .. }
            | Self::TooLarge { .. }
            | Self::Busy { .. }
            | Self::Stopped { .. } => Effect::None,
        }
    }
}

/// The commit index could not be determined.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the metadata quorum has no leader that a majority follows: {0}")]
pub struct ReadIndexError(pub String);

/// The member stopped, so the feed has ended.
#[derive(Clone, Debug, thiserror::Error)]
#[error("metadata replication to node {node} has stopped: {reason}")]
pub struct FeedEnded {
    /// The node.
    pub node: NodeId,
    /// Why the member stopped.
    pub reason: String,
}

/// Why the voters could not be changed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("could not change the voters of the metadata quorum: {0}")]
pub struct MembershipError(pub String);

fn leader_text(leader: Option<NodeId>) -> String {
    leader.map_or_else(|| "none".to_owned(), |node| format!("node {node}"))
}
