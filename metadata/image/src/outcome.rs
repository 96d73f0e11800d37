//! What the replicated state answers.

use aquifer_types::{BrokerEpoch, ObjectId, ProducerId, SegmentId, StoreId, StreamId, TopicId};
use serde::{Deserialize, Serialize};

use crate::security::Acl;

/// The answer to a command that was carried out (or, being a retry, had been).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Nothing to tell.
    Done,
    /// The broker's epoch from now on.
    BrokerRegistered {
        /// Carried by all of the broker's further commands.
        epoch: BrokerEpoch,
    },
    /// The topic exists.
    TopicCreated {
        /// Its id.
        id: TopicId,
    },
    /// Producer ids `first .. first + count` belong to the asker.
    ProducerIds {
        /// The first of them.
        first: ProducerId,
        /// How many.
        count: u32,
    },
    /// The partitions are led by those to whom they were to move.
    HandedOver {
        /// Those that stay, because their move was withdrawn or something of them is not committed.
        kept: Vec<(TopicId, i32)>,
    },
    /// The segment may be written.
    SegmentOpened {
        /// Its id.
        segment: SegmentId,
    },
    /// This is the cluster's object store, whichever was asked for.
    StoreAdopted {
        /// Its id.
        store: StoreId,
    },
    /// Objects `first .. first + count` may be uploaded.
    ObjectsPrepared {
        /// The first of them.
        first: ObjectId,
        /// How many.
        count: u32,
    },
    /// The object's ranges belong to their streams.
    ObjectCommitted {
        /// Streams that no longer exist: their ranges were left out, nothing is left to do for them.
        gone: Vec<StreamId>,
    },
    /// The streams begin where asked, or later.
    StreamsTrimmed {
        /// Streams that no longer exist.
        gone: Vec<StreamId>,
    },
    /// Prepared objects were marked.
    PreparedExpired {
        /// How many.
        count: u64,
    },
    /// Marked objects were forgotten.
    ObjectsRemoved {
        /// How many.
        count: u64,
    },
    /// Rules of access were removed.
    AclsRemoved {
        /// Those that each filter meant.
        by_filter: Vec<Vec<Acl>>,
    },
    /// What is kept of passwords was changed.
    ScramAltered {
        /// Users of whom something was to be removed that is not there: nothing of them has changed.
        unknown: Vec<String>,
    },
    /// The partitions have no manual assignment.
    PartitionsUnpinned {
        /// The number of partitions that had one before the command.
        count: u64,
    },
}
