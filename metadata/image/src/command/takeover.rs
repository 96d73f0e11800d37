//! The command that divides a large takeover into several entries.

use aquifer_types::{BrokerEpoch, NodeId};
use serde::{Deserialize, Serialize};

use super::{RecoveredObject, SegmentEnd};

/// See [`Command::CommitRecovered`](crate::Command::CommitRecovered). A repeated command is answered as success.
///
/// It is valid under the same conditions as a [`TakeOver`](crate::TakeOver), but the segments and the leaders stay as they are. If the
/// recoverer dies afterwards, the next recoverer reads the segments again and skips the committed records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitRecovered {
    /// The recoverer.
    pub node: NodeId,
    /// Its registration, which must have prepared the object.
    pub broker_epoch: BrokerEpoch,
    /// The broker that wrote the segments, and that leads the streams.
    pub owner: NodeId,
    /// All segments that its dead processes have left: at least one.
    pub segments: Vec<SegmentEnd>,
    /// The recovered records of some of its streams.
    pub object: RecoveredObject,
    /// The recoverer's wall clock.
    pub now_ms: i64,
}
