//! The admin requests about a node, and their responses.

use std::fmt;

use aquifer_types::{NodeId, Symptom};
use serde::{Deserialize, Serialize};

/// A query or a change that concerns one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The node that the request is about.
    pub node: NodeId,
    /// The query or change.
    pub action: Action,
}

/// The operation of a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Reports the state of the node.
    Describe,
    /// Checks whether the node may stop now.
    SafeToStop,
    /// Moves the node's partitions away, and assigns it no new ones.
    Drain,
    /// Lets a drained node lead partitions again.
    Resume,
    /// Removes the node from the cluster permanently.
    Decommission,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Answer {
    /// The response to [`Action::SafeToStop`].
    Verdict(Verdict),
    /// The response to all other actions.
    Node(NodeReport),
}

/// Whether a node may stop now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The node that would stop.
    pub node: NodeId,
    /// Whether it can stop now without harm.
    pub safe: bool,
    /// What speaks against it, a sentence each.
    pub reasons: Vec<String>,
}

/// The state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The node that the report describes.
    pub node: NodeId,
    /// Its state in the cluster.
    pub state: State,
    /// Whether its process is taken for alive; of a controller that is no broker: whether it keeps up.
    pub live: bool,
    /// Whether it votes in the metadata quorum.
    pub voter: bool,
    /// Partitions that it leads.
    pub leads: usize,
    /// Those of them that are on their way to others.
    pub moving: usize,
    /// What a decommission waits for, a sentence each.
    pub left: Vec<String>,
    /// Why the broker is marked as degraded, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<Symptom>,
    /// What waits for the object store in the whole cluster, if anything does and a broker was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog: Option<Backlog>,
    /// Its spool, if the node itself was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool: Option<SpoolReport>,
    /// Why it is not ready, if the node itself was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<String>,
    /// Why the metadata quorum is taken for lost. The other fields are stale then, `live` among them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_lost: Option<String>,
}

/// Objects that lie in spools, and not in the store yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// The number of objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// Those that no live broker holds.
    pub unreadable_objects: u64,
    /// An estimate, while they become fewer.
    pub stored_in_s: Option<u64>,
}

/// A broker's spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolReport {
    /// The space that the spool uses.
    pub used_bytes: u64,
    /// The space that is left in the spool.
    pub room_bytes: u64,
    /// Whether it is `wal.spool.max.ranges` that leaves no more.
    pub bound_by_ranges: bool,
    /// For how long the broker has parked its objects.
    pub store_away_s: Option<u64>,
    /// An estimate, while it grows.
    pub full_in_s: Option<u64>,
}

/// Where a node is on its way out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The node leads partitions and receives new ones.
    InService,
    /// Its process is stopping.
    Stopping,
    /// Asked to lead nothing, and leads something still.
    Draining,
    /// The node leads no partitions and receives none until it is resumed.
    Drained,
    /// Something of it is left.
    Decommissioning,
    /// The node has been removed from the cluster permanently.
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
            Self::Controller => "a dedicated controller",
            Self::Absent => "not in the cluster; it may join",
        })
    }
}
