//! The configuration of a broker's layers.

use std::time::Duration;

use aquifer_groups::GroupConfig;
use aquifer_image::Endpoint;
use aquifer_partition::PartitionsConfig;
use aquifer_recovery::JournalConfig;
use aquifer_shares::SharesConfig;
use aquifer_spool::SpoolConfig;
use aquifer_stream::StreamsConfig;
use aquifer_transactions::TransactionConfig;
use aquifer_types::NodeId;
use aquifer_wal::{MirrorStoreConfig, WalConfig};

/// The configuration of everything below the Kafka server.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `node.id`
    pub node: NodeId,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `broker.weight`
    pub weight: u16,
    /// The advertised addresses of the client listeners.
    pub endpoints: Vec<Endpoint>,
    /// `broker.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// See [`JUMP_HOLD`](crate::clocks::JUMP_HOLD).
    pub clock_hold: Duration,
    /// `wal.mode`
    pub mode: WalMode,
    /// `wal.min.copies`
    pub min_copies: usize,
    /// The broker's own WAL.
    pub wal: WalConfig,
    /// The log that holds copies of other brokers' WAL segments.
    pub mirror: MirrorStoreConfig,
    /// `None` starts the broker without a spool. The simulation does so to imitate a release that had none.
    pub spool: Option<SpoolSettings>,
    /// Uploads, caches and merging.
    pub streams: StreamsConfig,
    /// Restore points.
    pub journal: JournalConfig,
    /// Partition leaders.
    pub partitions: PartitionsConfig,
    /// The group coordinator.
    pub groups: GroupConfig,
    /// The records that share groups have in flight.
    pub shares: SharesConfig,
    /// The transaction coordinator.
    pub transactions: TransactionConfig,
}

/// The configuration of the spool.
#[derive(Clone, Debug)]
pub struct SpoolSettings {
    /// This broker's spool directory.
    pub files: SpoolConfig,
    /// The number of replicas that an object needs before it counts as spooled.
    pub min_copies: usize,
}

/// Where a record must be stored before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalMode {
    /// On this node's disk.
    Local,
    /// On three disks.
    Mirror,
    /// On two of the three disks that it is written to.
    MirrorFast,
    /// In a committed object. The WAL is only a buffer, and its disk may be lost.
    Object,
}

impl WalMode {
    /// The number of copies to write and, if not all of them, the number that an acknowledgement waits for. `None` without mirrors.
    pub fn copies_and_needed(self) -> Option<(usize, Option<usize>)> {
        match self {
            Self::Local | Self::Object => None,
            Self::Mirror => Some((3, None)),
            Self::MirrorFast => Some((3, Some(2))),
        }
    }
}
