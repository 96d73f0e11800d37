//! What can be asked about a node, and the answers.

use std::fmt;

use aquifer_types::NodeId;
use serde::{Deserialize, Serialize};

/// A question or a wish about one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) node: NodeId,
    pub(crate) action: Action,
}

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// How it stands with the node.
    Describe,
    /// Whether it may stop now.
    SafeToStop,
    /// It shall lead nothing and get nothing new.
    Drain,
    /// It may lead again.
    Resume,
    /// It shall be forgotten.
    Decommission,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Answer {
    Verdict(Verdict),
    Node(NodeReport),
}

/// Whether a node may stop now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) node: NodeId,
    pub(crate) safe: bool,
    /// What speaks against it, a sentence each.
    pub(crate) reasons: Vec<String>,
}

/// How it stands with a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub(crate) node: NodeId,
    pub(crate) state: State,
    /// Whether its process is taken for alive; of a controller that is no broker: whether it keeps up.
    pub(crate) live: bool,
    /// Whether it votes in the metadata quorum.
    pub(crate) voter: bool,
    /// Partitions that it leads.
    pub(crate) leads: usize,
    /// Those of them that are on their way to others.
    pub(crate) moving: usize,
    /// What a decommission waits for, a sentence each.
    pub(crate) left: Vec<String>,
    /// What waits for the object store in the whole cluster, if anything does and a broker was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backlog: Option<Backlog>,
    /// Its spool, if the node itself was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spool: Option<SpoolReport>,
    /// Why it is not ready, if the node itself was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) not_ready: Option<String>,
    /// Why the metadata quorum is taken for lost. The other fields are stale then, `live` among them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quorum_lost: Option<String>,
}

/// Objects that lie in spools, and not in the store yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
    /// Those that no live broker holds.
    pub(crate) unreadable_objects: u64,
    /// An estimate, while they become fewer.
    pub(crate) stored_in_s: Option<u64>,
}

/// A broker's spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpoolReport {
    pub(crate) used_bytes: u64,
    pub(crate) room_bytes: u64,
    /// Whether it is `wal.spool.max.ranges` that leaves no more.
    pub(crate) bound_by_ranges: bool,
    /// For how long the broker has parked its objects.
    pub(crate) store_away_s: Option<u64>,
    /// An estimate, while it grows.
    pub(crate) full_in_s: Option<u64>,
}

/// Where a node is on its way out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    InService,
    /// Its process is stopping.
    Stopping,
    /// Asked to lead nothing, and leads something still.
    Draining,
    Drained,
    /// Something of it is left.
    Decommissioning,
    Decommissioned,
    /// A voter that is no broker.
    Controller,
    /// Neither: it may join.
    Absent,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InService => "in service",
            Self::Stopping => "stopping",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Decommissioning => "decommissioning",
            Self::Decommissioned => "decommissioned",
            Self::Controller => "a controller, no broker",
            Self::Absent => "not in the cluster; it may join",
        })
    }
}
