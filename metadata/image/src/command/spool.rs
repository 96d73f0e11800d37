//! Commands about parked objects: those that lie on brokers' disks until the object store has them.

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId};
use serde::{Deserialize, Serialize};

/// See [`Command::ParkObject`](crate::Command::ParkObject).
///
/// The writer of an object proposes it before the commit. Later anybody may add holders. It changes nothing once the object is in the
/// store or marked: its copies may be deleted by then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkObject {
    /// The proposer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The object.
    pub object: ObjectId,
    /// Its size.
    pub size_bytes: u64,
    /// Brokers that have synced a copy. Those that were forgotten meanwhile make it fail.
    pub holders: Vec<NodeId>,
    /// The last entry that the proposer knew before it asked for the copies. If the holders were changed since, nothing happens: a command
    /// that comes late must not list a copy that is lost by now.
    pub seen: LogIndex,
}

/// See [`Command::DropCopies`](crate::Command::DropCopies).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropCopies {
    /// The broker that has no intact copies of the objects.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The objects. They stay parked, also without any holder.
    pub objects: Vec<ObjectId>,
    /// The last entry that the broker knew before it looked at its disk. Objects whose holders were changed since are left out: it may
    /// have got them again.
    pub seen: LogIndex,
}

/// See [`Command::MarkStored`](crate::Command::MarkStored).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkStored {
    /// The broker that has uploaded the object.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The object.
    pub object: ObjectId,
}
