//! The reports of the balancer. These types are the JSON output of `aquifer balance`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// The state of the balancer, and the load that it sees.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BalanceStatus {
    /// What the balancer is doing.
    pub state: BalanceState,
    /// Why partitions are moving or are not, in complete sentences.
    pub explanation: String,
    /// All registered brokers, by node id.
    pub brokers: Vec<BrokerLoad>,
    /// The largest partitions whose load alone exceeds the share of their broker.
    pub oversized: Vec<PartitionLoad>,
    /// The most recent moves that this controller has requested, newest first.
    pub recent_moves: Vec<RecentMove>,
    /// The brokers' load since this controller became active, for at most 15 minutes, oldest first.
    pub history: Vec<LoadSample>,
}

/// What the balancer is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BalanceState {
    /// Every broker is close to its share, or there is too little traffic to matter.
    Balanced,
    /// Partitions are moving.
    Moving,
    /// The balancer waits for measurements, for the cluster to settle, or for an imbalance to last.
    Waiting,
    /// The load is uneven, but no permitted move would improve it.
    Constrained,
    /// An operator has paused balancing.
    Paused,
    /// `auto.leader.rebalance.enable` is `false` on the active controller.
    Disabled,
}

impl BalanceState {
    /// All states.
    pub const ALL: [Self; 6] =
        [Self::Balanced, Self::Moving, Self::Waiting, Self::Constrained, Self::Paused, Self::Disabled];

    /// The name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Balanced => "balanced",
            Self::Moving => "moving",
            Self::Waiting => "waiting",
            Self::Constrained => "constrained",
            Self::Paused => "paused",
            Self::Disabled => "disabled",
        }
    }
}

/// One broker. Rates are means over the last 10 s, for the partitions that the broker leads now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BrokerLoad {
    /// The broker's node id.
    pub node: NodeId,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `broker.weight`
    pub weight: u16,
    /// Whether the broker is running, and is neither stopping nor drained.
    pub in_service: bool,
    /// Why the broker is marked as degraded, if it is.
    pub degraded: Option<Symptom>,
    /// Why the other brokers are balanced without this one, if they are. Earlier releases omit the field.
    pub excluded: Option<Exclusion>,
    /// The number of partitions that it leads.
    pub partitions: usize,
    /// How many of these are pinned by a manual assignment.
    pub pinned: usize,
    /// The number of other brokers whose WAL it mirrors.
    pub mirrored_brokers: usize,
    /// Its load, unless it has not reported recently.
    pub rates: Option<Rates>,
    /// Its load divided by its share. It has none without a share or without traffic in the cluster.
    pub ratio: Option<f64>,
    /// Its health, unless it has not reported recently.
    pub vitals: Option<BrokerVitals>,
}

/// The reason why a broker is marked as degraded. The metadata log and its snapshots store this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Symptom {
    /// Writes to its WAL disk take much longer than on the other brokers.
    SlowDisk,
    /// Its process is paused much more often than the other brokers' processes.
    Stalls,
    /// Large messages do not pass between it and the other nodes.
    NoNetwork,
    /// It cannot read from the object store, although the other brokers can.
    NoStore,
    /// Its WAL commits nothing, although those of the other brokers do.
    NoCommits,
}

impl Symptom {
    /// Whether the broker cannot serve its partitions at all, instead of serving them slowly.
    pub fn prevents_work(self) -> bool {
        match self {
            Self::SlowDisk | Self::Stalls => false,
            Self::NoNetwork | Self::NoStore | Self::NoCommits => true,
        }
    }
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::SlowDisk => "slow disk",
            Self::Stalls => "stalls",
            Self::NoNetwork => "cannot reach the other nodes",
            Self::NoStore => "cannot read the object store",
            Self::NoCommits => "cannot commit writes",
        })
    }
}

/// The reason why a broker neither gives nor receives partitions for balance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exclusion {
    /// It has restarted repeatedly.
    Unstable,
    /// It does not report its load.
    Silent,
    /// It has just entered service, during a long series of changes.
    Settling,
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Unstable => "unstable",
            Self::Silent => "silent",
            Self::Settling => "settling",
        })
    }
}

/// A broker's work per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// The weighted sum of the next four rates, in written bytes or their equivalent.
    pub load: f64,
    /// Bytes that producers write.
    pub written_bytes: f64,
    /// Bytes that consumers read.
    pub read_bytes: f64,
    /// The part of `read_bytes` that comes from the object store.
    pub store_bytes: f64,
    /// Appended batches, and fetches that return records.
    pub requests: f64,
    /// Bytes that the broker writes as a mirror of other brokers.
    pub mirrored_bytes: f64,
}

/// A broker's recent health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct BrokerVitals {
    /// The typical duration of a durable write to its WAL disk.
    pub disk_latency_ms: Option<f64>,
    /// The fraction of the time for which its process was paused.
    pub stalled_fraction: f64,
}

/// A partition and its load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionLoad {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// Its leader.
    pub node: NodeId,
    /// See [`Rates::load`].
    pub load: f64,
}

/// A move of a partition, or of the copy of a broker's WAL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// What moves.
    #[serde(flatten)]
    pub subject: MoveSubject,
    /// The broker that gives it up.
    pub from: NodeId,
    /// The broker that receives it.
    pub to: NodeId,
    /// The partition's load, or the write rate of the WAL.
    pub load: f64,
    /// The goal that the move serves.
    pub reason: MoveReason,
    /// The observation that caused it, such as "broker 1 was at 2.16 times its share".
    pub detail: String,
}

/// What a [`Move`] moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum MoveSubject {
    /// The leadership of a partition.
    Partition {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
    },
    /// One mirror of a broker's WAL.
    Mirror {
        /// The broker that writes the WAL.
        wal_of: NodeId,
    },
}

/// The goal that a [`Move`] serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveReason {
    /// Evens out the load.
    Load,
    /// Evens out the number of partitions, of all topics or of one.
    Count,
    /// Evens out the work of mirroring.
    Mirroring,
    /// Empties a broker that is stopping, drained or being decommissioned.
    Drain,
    /// Empties a degraded broker.
    Degraded,
    /// Takes a pinned partition to the broker that it is assigned to.
    Assignment,
}

impl MoveReason {
    /// All reasons.
    pub const ALL: [Self; 6] =
        [Self::Load, Self::Count, Self::Mirroring, Self::Drain, Self::Degraded, Self::Assignment];

    /// The name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Count => "count",
            Self::Mirroring => "mirroring",
            Self::Drain => "drain",
            Self::Degraded => "degraded",
            Self::Assignment => "assignment",
        }
    }
}

/// A move that was requested.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecentMove {
    /// How long ago it was requested.
    pub age_ms: u64,
    /// The move.
    #[serde(flatten)]
    pub moved: Move,
}

/// The load of the brokers at one time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LoadSample {
    /// How long ago it was measured.
    pub age_ms: u64,
    /// [`Rates::load`] of each broker that reported.
    pub loads: Vec<(NodeId, f64)>,
}

/// The moves that the balancer would request now, if it did not wait.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BalancePlan {
    /// What the plan achieves, or why it is empty, in complete sentences.
    pub explanation: String,
    /// The brokers that may receive partitions, by node id.
    pub brokers: Vec<PlannedBroker>,
    /// The moves.
    pub moves: Vec<Move>,
}

/// A broker before and after a [`BalancePlan`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedBroker {
    /// The broker's node id.
    pub node: NodeId,
    /// See [`BrokerLoad::ratio`].
    pub ratio: Option<f64>,
    /// The same after the moves.
    pub planned_ratio: Option<f64>,
    /// The number of partitions that it leads.
    pub partitions: usize,
    /// The same after the moves.
    pub planned_partitions: usize,
}
