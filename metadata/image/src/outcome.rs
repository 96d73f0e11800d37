//! The results of successful commands.

use aquifer_types::{BrokerEpoch, ObjectId, ProducerId, SegmentId, StoreId, StreamId, TopicId};
use serde::{Deserialize, Serialize};

use crate::security::Acl;

/// The result of a command that was applied, or of its retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success without further data.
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
    /// Producer ids `first .. first + count` belong to the proposer.
    ProducerIds {
        /// The first id.
        first: ProducerId,
        /// The number of ids.
        count: u32,
    },
    /// The partitions have moved to their next leaders.
    HandedOver {
        /// The partitions that did not move, because the move was cancelled or some records are uncommitted.
        kept: Vec<(TopicId, i32)>,
    },
    /// The segment may be written.
    SegmentOpened {
        /// Its id.
        segment: SegmentId,
    },
    /// The cluster's object store, which may differ from the proposed store.
    StoreAdopted {
        /// Its id.
        store: StoreId,
    },
    /// Objects `first .. first + count` may be uploaded.
    ObjectsPrepared {
        /// The first id.
        first: ObjectId,
        /// The number of ids.
        count: u32,
    },
    /// The object's ranges belong to their streams.
    ObjectCommitted {
        /// Streams that no longer exist: their ranges were left out, nothing is left to do for them.
        gone: Vec<StreamId>,
    },
    /// The streams start at or after the requested offsets.
    StreamsTrimmed {
        /// Streams that no longer exist.
        gone: Vec<StreamId>,
    },
    /// Prepared objects were marked.
    PreparedExpired {
        /// The number of objects.
        count: u64,
    },
    /// Marked objects were removed from the image.
    ObjectsRemoved {
        /// The number of objects.
        count: u64,
    },
    /// ACLs were removed.
    AclsRemoved {
        /// The ACLs that each filter matched.
        by_filter: Vec<Vec<Acl>>,
    },
    /// SCRAM credentials were changed.
    ScramAltered {
        /// Users who lack a credential that was to be removed. Their credentials are unchanged.
        unknown: Vec<String>,
    },
    /// The partitions have no manual assignment.
    PartitionsUnpinned {
        /// The number of partitions that had one before the command.
        count: u64,
    },
}
