//! The errors of a partition. The server maps each variant to the Kafka error code that its documentation
//! names.

use aquifer_image::Level;
use aquifer_image::features::AQUIFER_VERSION;
use aquifer_record::BatchError;
use aquifer_types::{LeaderEpoch, NodeId};

/// Why a partition is not served here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// No topic of that name. (UNKNOWN_TOPIC_OR_PARTITION)
    #[error("the topic does not exist")]
    UnknownTopic,
    /// No topic of that id. (UNKNOWN_TOPIC_ID)
    #[error("no topic with this id exists")]
    UnknownTopicId,
    /// The topic has no such partition. (UNKNOWN_TOPIC_OR_PARTITION)
    #[error("the topic has no partition {index}")]
    UnknownPartition {
        /// The requested partition index.
        index: i32,
    },
    /// The partition has another leader, or no leader. (NOT_LEADER_OR_FOLLOWER, with the leader as a hint)
    #[error("this broker is not the leader of the partition")]
    NotLeader {
        /// The current leader.
        leader: Option<NodeId>,
        /// The current leader epoch.
        leader_epoch: LeaderEpoch,
    },
    /// This node leads it and is still opening it. (NOT_LEADER_OR_FOLLOWER: clients retry)
    #[error("this broker is still opening the partition")]
    Opening,
    /// This node leads the partition, has failed to open it, and keeps retrying. (KAFKA_STORAGE_ERROR)
    #[error("this broker could not open the partition: {reason}")]
    Failed {
        /// Why the last attempt failed.
        reason: String,
    },
}

/// The leader epoch in a request differs from the partition's leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EpochError {
    /// The caller knows an older leader. (FENCED_LEADER_EPOCH)
    #[error("leader epoch {asked} is older than the current leader epoch {current}")]
    Fenced {
        /// The epoch in the request.
        asked: i32,
        /// The partition's epoch.
        current: i32,
    },
    /// The caller knows a newer leader. (UNKNOWN_LEADER_EPOCH)
    #[error("leader epoch {asked} is newer than this broker's leader epoch {current}")]
    Unknown {
        /// The epoch in the request.
        asked: i32,
        /// The partition's epoch.
        current: i32,
    },
}

/// Why a batch was not appended. Nothing of it is in the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The batch itself is at fault; see [`BatchError`].
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A batch is missing before this one. (OUT_OF_ORDER_SEQUENCE_NUMBER)
    #[error("out of order sequence number for producer {producer_id}: {sequence} after {last}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// First sequence of the batch.
        sequence: i32,
        /// Last sequence in the log; -1 when a new epoch has to begin at 0.
        last: i32,
    },
    /// The producer was replaced by one with a newer epoch. (INVALID_PRODUCER_EPOCH)
    #[error("epoch {epoch} of producer {producer_id} is smaller than the last seen epoch {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: i64,
        /// The producer epoch in the batch.
        epoch: i16,
        /// The producer epoch in the log.
        current: i16,
    },
    /// The feature level does not allow transactions, because an older release would misread them.
    /// (UNSUPPORTED_VERSION)
    #[error(
        "transactions require {AQUIFER_VERSION}={needed}, but the cluster is at level {present}; raise the level with `aquifer feature upgrade --all`",
        needed = Level::TRANSACTIONS.0
    )]
    LevelTooLow {
        /// The current feature level.
        present: i16,
    },
    /// The producer has a transaction open here, and the batch is not part of it. (INVALID_TXN_STATE)
    #[error(
        "producer {producer_id} has an open transaction in this partition, but this batch is not transactional"
    )]
    OutsideTransaction {
        /// The producer.
        producer_id: i64,
    },
    /// The batch was not verified with the transaction coordinator, or the transaction has ended since.
    /// (INVALID_TXN_STATE)
    #[error("the batch of producer {producer_id} does not belong to an open transaction")]
    NotInTransaction {
        /// The producer.
        producer_id: i64,
    },
    /// The cluster may have lost earlier records of the batch's transaction. (INVALID_TXN_STATE)
    #[error("producer id {producer_id} was assigned before the cluster was restored; abort the transaction")]
    FromBeforeRestore {
        /// The producer.
        producer_id: i64,
    },
    /// The topic follows the source of a link, or is being promoted or reverted. (NOT_ENOUGH_REPLICAS)
    #[error("the topic follows the source of a link, or is being promoted or reverted")]
    Linked,
    /// The source of the topic's link may have assigned the same producer id. (INVALID_RECORD)
    #[error(
        "producer id {producer_id} was assigned before the topic's link was created; restart the producer"
    )]
    FromBeforeLink {
        /// The producer.
        producer_id: i64,
    },
    /// A marker of a transaction coordinator that was replaced. (TRANSACTION_COORDINATOR_FENCED)
    #[error(
        "coordinator epoch {epoch} for producer {producer_id} is smaller than the last seen epoch {current}"
    )]
    CoordinatorFenced {
        /// The producer.
        producer_id: i64,
        /// The coordinator epoch in the marker.
        epoch: i32,
        /// The coordinator epoch in the log.
        current: i32,
    },
    /// The partition has reached its limit of tracked transactions. (An error code that every client
    /// retries.)
    #[error("{0}")]
    TooManyTransactions(String),
    /// The WAL currently makes fewer copies than the topic requires for acks=all, or too few to accept any
    /// write, whatever its acks. (NOT_ENOUGH_REPLICAS)
    #[error("{}", too_few(*wanted, *copies))]
    NotEnoughReplicas {
        /// The required number of copies: `min.insync.replicas` for acks=all, and otherwise 1.
        wanted: i32,
        /// Copies that are durable before an acknowledgement.
        copies: i32,
    },
    /// The partition moved away or was deleted while the caller held it. (NOT_LEADER_OR_FOLLOWER)
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The preceding batch was recently rejected with a transient error. (NOT_LEADER_OR_FOLLOWER: clients
    /// retry both batches in order)
    #[error(
        "the batch with sequence {sequence} of producer {producer_id} follows a batch that was just rejected; resend both batches in order"
    )]
    BehindRefused {
        /// The producer.
        producer_id: i64,
        /// First sequence of the batch.
        sequence: i32,
    },
    /// The WAL has reached its limit of data that awaits upload, or merging is too far behind. (An error code that every client retries.)
    #[error("{0}")]
    Full(String),
    /// Nothing can be made durable here until the broker restarts. (KAFKA_STORAGE_ERROR)
    #[error("{0}")]
    Storage(String),
}

impl AppendError {
    /// Whether the metrics count this error as a failed request. As in Kafka, they omit changes of the leader, and batches that are
    /// too large or corrupt.
    pub(crate) fn counts_as_failure(&self) -> bool {
        !matches!(
            self,
            Self::NotLeader
                | Self::BehindRefused { .. }
                | Self::Batch(
                    BatchError::TooLarge { .. }
                        | BatchError::BadLength { .. }
                        | BatchError::BadChecksum { .. }
                )
        )
    }
}

fn too_few(wanted: i32, copies: i32) -> String {
    if copies == 0 {
        return "the write-ahead log is not accepting writes: fewer brokers are available to mirror it than \
                wal.min.copies requires; writes resume automatically when enough brokers are available"
            .to_owned();
    }
    let copies = if copies == 1 { "1 copy".to_owned() } else { format!("{copies} copies") };
    format!(
        "the topic requires min.insync.replicas={wanted}, but the write-ahead log currently keeps {copies} \
         of each record: brokers that would mirror it are unavailable, or it is not configured for more \
         copies (wal.mode, wal.min.copies)"
    )
}

impl AppendError {
    /// Whether the error is transient, so that a retry of the same batch may succeed.
    pub(crate) fn is_passing(&self) -> bool {
        match self {
            Self::NotEnoughReplicas { .. }
            | Self::NotLeader
            | Self::Linked
            | Self::TooManyTransactions(_)
            | Self::Full(_)
            | Self::Storage(_) => true,
            Self::Batch(_)
            | Self::OutOfOrderSequence { .. }
            | Self::BehindRefused { .. }
            | Self::InvalidProducerEpoch { .. }
            | Self::LevelTooLow { .. }
            | Self::OutsideTransaction { .. }
            | Self::NotInTransaction { .. }
            | Self::FromBeforeRestore { .. }
            | Self::FromBeforeLink { .. }
            | Self::CoordinatorFenced { .. } => false,
        }
    }
}

/// The outcome of an append is unknown, because the WAL failed before it confirmed the write, or committed it with too few copies.
///
/// The records may be in the next leader's log. The code is NOT_ENOUGH_REPLICAS_AFTER_APPEND, which clients
/// retry knowing that the write may have succeeded. They interpret KAFKA_STORAGE_ERROR as "nothing was
/// written".
#[derive(Clone, Debug, thiserror::Error)]
#[error("the records were appended, but it is unknown whether they are durable: {reason}")]
pub struct Unsettled {
    /// The cause.
    pub reason: String,
}

/// Why a transaction marker may be missing from the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndError {
    /// The marker was not appended.
    #[error(transparent)]
    Refused(#[from] AppendError),
    /// The marker was appended but may not be durable, so it must be written again.
    #[error(transparent)]
    Unsettled(#[from] Unsettled),
}

/// Why a partition was not read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is not in the log. (OFFSET_OUT_OF_RANGE)
    #[error("offset {offset} is outside the valid range of {log_start_offset} to {end}")]
    OutOfRange {
        /// The requested offset.
        offset: i64,
        /// First offset of the log.
        log_start_offset: i64,
        /// The end of the log.
        end: i64,
        /// The high watermark, which a fetch response includes even with this error.
        high_watermark: i64,
    },
    /// The request has the wrong leader epoch. (FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH)
    #[error(transparent)]
    Epoch(#[from] EpochError),
    /// This node no longer leads the partition. (NOT_LEADER_OR_FOLLOWER)
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The stored data is corrupted. (CORRUPT_MESSAGE)
    #[error("{0}")]
    Damaged(String),
    /// The store did not answer; retrying may help. (KAFKA_STORAGE_ERROR)
    #[error("{0}")]
    Storage(String),
}

/// Why records were not deleted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeleteError {
    /// Beyond the high watermark, or negative and not -1. (OFFSET_OUT_OF_RANGE)
    #[error("offset {offset} is not between 0 and the high watermark, {high_watermark}")]
    OutOfRange {
        /// The requested offset.
        offset: i64,
        /// The high watermark, which is the largest valid offset.
        high_watermark: i64,
    },
    /// The topic is compacted, and its cleanup policy does not allow deletion. (POLICY_VIOLATION)
    #[error(
        "cannot delete records from a topic with cleanup.policy=compact; the policy must also include `delete`"
    )]
    Policy,
    /// The topic's log start follows the source of a link. (POLICY_VIOLATION)
    #[error("the topic follows the source of a link; delete the records on the source")]
    Linked,
    /// The records are not on the source yet, which a link keeps current. (REQUEST_TIMED_OUT)
    #[error("the records cannot be deleted before the link has appended them to its source")]
    NotReturned,
    /// This node no longer leads the partition. (NOT_LEADER_OR_FOLLOWER)
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The metadata quorum did not confirm the change. A retry may succeed. (REQUEST_TIMED_OUT)
    #[error("{0}")]
    Metadata(String),
}

/// Why a partition could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// The metadata has changed. The current image decides whether and how the partition is opened.
    #[error("the metadata changed while the partition was being opened")]
    Stale,
    /// The topic was undeleted, and the opening has to wait for an upload.
    #[error("the records from before the topic's deletion are still being uploaded")]
    Retiring,
    /// The checkpoint cannot be read from the store.
    #[error("could not load the partition's checkpoint: {0}")]
    Load(String),
    /// The stream cannot be opened.
    #[error("could not open the partition's stream: {0}")]
    Stream(String),
    /// The checkpoint is not in a format that this release can read.
    #[error("could not decode the partition's checkpoint: {0}")]
    Checkpoint(String),
    /// A recovered batch is invalid.
    #[error("could not read the recovered batch at offset {offset}: {reason}")]
    Replay {
        /// Its offset.
        offset: u64,
        /// What is wrong.
        reason: String,
    },
}

impl From<aquifer_stream::OpenError> for OpenError {
    fn from(error: aquifer_stream::OpenError) -> Self {
        match error {
            aquifer_stream::OpenError::Retiring(_) => Self::Retiring,
            error => Self::Stream(error.to_string()),
        }
    }
}
