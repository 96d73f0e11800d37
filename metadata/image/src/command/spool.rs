//! Commands for spooled (parked) objects, which are stored on brokers' disks until the object store has them.

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId};
use serde::{Deserialize, Serialize};

/// See [`Command::ParkObject`](crate::Command::ParkObject).
///
/// An object's writer proposes this before the commit, and any broker may add replicas later. It has no
/// effect once the object is stored or marked, because its replicas may have been deleted.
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
    /// The brokers that have synced a replica. The command fails if one of them has been unregistered.
    pub holders: Vec<NodeId>,
    /// The proposer's last applied entry before it requested the replicas. The command is ignored if the
    /// replica list has changed since, so that a late command cannot list a lost replica.
    pub seen: LogIndex,
}

/// See [`Command::DropCopies`](crate::Command::DropCopies).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropCopies {
    /// The broker that has no intact copies of the objects.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The objects. They remain spooled even if no replica is left.
    pub objects: Vec<ObjectId>,
    /// The broker's last applied entry before it checked its disk. Objects whose replica list has changed
    /// since are skipped, because the broker may have received them again.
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
