//! The commands of erasure deadlines.

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId, StreamId, TopicId};
use serde::{Deserialize, Serialize};

use crate::Tombstones;

/// See [`Command::Erase`](crate::Command::Erase). Every step may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    /// The proposer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// Its wall clock.
    pub now_ms: i64,
    /// What it has decided or done.
    pub step: EraseStep,
}

/// A step of the [erasures](crate::Erasure).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EraseStep {
    /// Sets or removes the delays of topics. The image cannot derive them, because they depend on the brokers' options.
    SetDelays(Vec<(TopicId, Option<i64>)>),
    /// Moves each erasure that has finished its stage to the next one.
    Advance,
    /// These streams have no live or sealed records below these offsets.
    Cut(Vec<(StreamId, u64)>),
    /// Objects have been searched for stale ranges.
    Searched {
        /// The topics whose ranges were looked for.
        topics: Vec<TopicId>,
        /// The first object of the search.
        first: ObjectId,
        /// The id after its last object.
        end: ObjectId,
        /// The findings.
        stale: Vec<(ObjectId, TopicId)>,
    },
    /// These prepared objects will never be committed.
    Abandon(Vec<ObjectId>),
    /// The proposer's disks have no records that were stale at this entry.
    Scrubbed(LogIndex),
    /// Compactions have left these tombstones.
    Compacted(Vec<(StreamId, Tombstones)>),
    /// Starts an erasure of [`PURGED_TOPICS`](crate::PURGED_TOPICS), unless one is pending.
    ErasePurged {
        /// The time until its deadline.
        delay_ms: i64,
    },
}
