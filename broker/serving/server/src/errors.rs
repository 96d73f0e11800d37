//! The errors of requests, and the mapping of typed errors to Kafka error codes.

use aquifer_client::ProposeError;
use aquifer_controller::PlaceError;
use aquifer_coordinator::SourceRefusal;
use aquifer_guard::{GuardError, HeaderError};
use aquifer_image::Rejection;
use aquifer_partition::config::InvalidConfig;
use aquifer_partition::{AppendError, DeleteError, EndError, EpochError, LookupError, ReadError, Unsettled};
use aquifer_record::{BatchError, RecordError};
use aquifer_transactions::TransactionError;
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;

use crate::spec::ApiSpec;

/// The error code of success.
pub const NONE: i16 = 0;

/// An error that is returned to the client in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The Kafka error code.
    pub code: i16,
    /// Sent if the response has a field for an error message.
    pub message: String,
}

impl ApiError {
    /// An error with a code and a message.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code: code.code(), message: message.into() }
    }

    /// The message as a response field.
    pub fn text(self) -> Option<StrBytes> {
        Some(StrBytes::from_string(self.message))
    }
}

impl From<SourceRefusal> for ApiError {
    fn from(SourceRefusal { code, message }: SourceRefusal) -> Self {
        Self { code, message }
    }
}

/// The error for an unknown topic or partition.
pub fn unknown_partition() -> ApiError {
    ApiError::new(Code::UnknownTopicOrPartition, "This server does not host this topic-partition.")
}

/// The error for an unknown topic id.
pub fn unknown_topic_id() -> ApiError {
    ApiError::new(Code::UnknownTopicId, "This server does not host this topic ID.")
}

/// The error for an invalid request.
pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(Code::InvalidRequest, message)
}

/// Replaces KAFKA_STORAGE_ERROR for clients that do not know it and would not retry.
pub(crate) fn without_storage_error(code: i16) -> i16 {
    if code == Code::KafkaStorageError.code() { Code::NotLeaderOrFollower.code() } else { code }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            // Admin clients look for the controller again and retry.
            ProposeError::Unavailable { .. } => Self::new(Code::NotController, error.to_string()),
            ProposeError::Unknown { .. } => Self::new(Code::RequestTimedOut, error.to_string()),
        }
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let code = match &rejection {
            Rejection::InvalidTopicName(_) | Rejection::TopicNameCollides { .. } => {
                Code::InvalidTopicException
            }
            Rejection::TopicExists { .. } | Rejection::TopicBeingRestored { .. } => Code::TopicAlreadyExists,
            Rejection::UnknownTopicId { .. } => Code::UnknownTopicId,
            Rejection::UnknownTopicName { .. } | Rejection::UnknownPartition { .. } => {
                Code::UnknownTopicOrPartition
            }
            Rejection::InvalidPartitions { .. } => Code::InvalidPartitions,
            Rejection::InvalidReplicationFactor { .. } => Code::InvalidReplicationFactor,
            Rejection::InvalidConfig { .. } => Code::InvalidConfig,
            Rejection::OutOfLimits { .. } | Rejection::Precondition { .. } => Code::InvalidRequest,
            Rejection::LevelTooLow { .. } => Code::UnsupportedVersion,
            Rejection::InvalidFeatureUpdate { .. } => Code::InvalidUpdateVersion,
            Rejection::StaleBrokerEpoch { .. }
            | Rejection::BrokerFenced { .. }
            | Rejection::UnknownBroker { .. } => Code::NotController,
            Rejection::BrokerLeaving { .. } => Code::InvalidReplicaAssignment,
            Rejection::NotStreamLeader { .. } => Code::NotLeaderOrFollower,
            _ => Code::UnknownServerError,
        };
        Self::new(code, rejection.to_string())
    }
}

impl From<PlaceError> for ApiError {
    fn from(error: PlaceError) -> Self {
        let code = match error {
            PlaceError::NoBroker => Code::BrokerNotAvailable,
            PlaceError::TooMany { .. } => Code::InvalidPartitions,
        };
        Self::new(code, error.to_string())
    }
}

impl From<InvalidConfig> for ApiError {
    fn from(error: InvalidConfig) -> Self {
        Self::new(Code::InvalidConfig, error.to_string())
    }
}

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        let code = match &error {
            LookupError::UnknownTopic | LookupError::UnknownPartition { .. } => Code::UnknownTopicOrPartition,
            LookupError::UnknownTopicId => Code::UnknownTopicId,
            LookupError::NotLeader { .. } | LookupError::Opening => Code::NotLeaderOrFollower,
            LookupError::Failed { .. } => Code::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<EpochError> for ApiError {
    fn from(error: EpochError) -> Self {
        let code = match error {
            EpochError::Fenced { .. } => Code::FencedLeaderEpoch,
            EpochError::Unknown { .. } => Code::UnknownLeaderEpoch,
        };
        Self::new(code, error.to_string())
    }
}

impl From<&BatchError> for ApiError {
    fn from(error: &BatchError) -> Self {
        let code = match error {
            BatchError::BadLength { .. } | BatchError::BadChecksum { .. } => Code::CorruptMessage,
            // Distinguishes an invalid magic byte from the old message formats 0 and 1.
            BatchError::UnsupportedMagic { magic } if !(0..2).contains(magic) => Code::CorruptMessage,
            BatchError::Empty
            | BatchError::Truncated { .. }
            | BatchError::UnsupportedMagic { .. }
            | BatchError::MoreThanOneBatch
            | BatchError::BaseOffset { .. }
            | BatchError::Count { .. }
            | BatchError::ControlBatch
            | BatchError::Sequence { .. }
            // Not CORRUPT_MESSAGE, for which clients send the same batch again.
            | BatchError::Decompression(_)
            | BatchError::Malformed { .. }
            | BatchError::InvalidRecords { .. } => Code::InvalidRecord,
            BatchError::TooLarge { .. } => Code::MessageTooLarge,
            BatchError::UnsupportedCompression { .. } => Code::UnsupportedCompressionType,
            BatchError::InvalidTimestamps { .. } => Code::InvalidTimestamp,
        };
        Self::new(code, error.to_string())
    }
}

impl From<&AppendError> for ApiError {
    fn from(error: &AppendError) -> Self {
        let code = match error {
            AppendError::Batch(error) => return error.into(),
            AppendError::OutOfOrderSequence { .. } => Code::OutOfOrderSequenceNumber,
            AppendError::InvalidProducerEpoch { .. } => Code::InvalidProducerEpoch,
            AppendError::LevelTooLow { .. } => Code::UnsupportedVersion,
            AppendError::OutsideTransaction { .. }
            | AppendError::NotInTransaction { .. }
            | AppendError::FromBeforeRestore { .. } => Code::InvalidTxnState,
            AppendError::CoordinatorFenced { .. } => Code::TransactionCoordinatorFenced,
            AppendError::NotEnoughReplicas { .. } | AppendError::Linked => Code::NotEnoughReplicas,
            AppendError::FromBeforeLink { .. } => Code::InvalidRecord,
            AppendError::NotLeader | AppendError::BehindRefused { .. } => Code::NotLeaderOrFollower,
            // Every client retries this error, and none treats it as fatal.
            AppendError::Full(_) | AppendError::TooManyTransactions(_) => Code::RequestTimedOut,
            AppendError::Storage(_) => Code::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<EndError> for ApiError {
    fn from(error: EndError) -> Self {
        match error {
            EndError::Refused(error) => (&error).into(),
            EndError::Unsettled(error) => error.into(),
        }
    }
}

impl From<Unsettled> for ApiError {
    fn from(error: Unsettled) -> Self {
        Self::new(Code::NotEnoughReplicasAfterAppend, error.to_string())
    }
}

impl From<&ReadError> for ApiError {
    fn from(error: &ReadError) -> Self {
        let code = match error {
            ReadError::OutOfRange { .. } => Code::OffsetOutOfRange,
            ReadError::Epoch(error) => return (*error).into(),
            ReadError::NotLeader => Code::NotLeaderOrFollower,
            ReadError::Damaged(_) => Code::CorruptMessage,
            ReadError::Storage(_) => Code::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<DeleteError> for ApiError {
    fn from(error: DeleteError) -> Self {
        let code = match &error {
            DeleteError::OutOfRange { .. } => Code::OffsetOutOfRange,
            DeleteError::Policy | DeleteError::Linked => Code::PolicyViolation,
            DeleteError::NotLeader => Code::NotLeaderOrFollower,
            DeleteError::Metadata(_) | DeleteError::NotReturned => Code::RequestTimedOut,
        };
        Self::new(code, error.to_string())
    }
}

/// The Kafka error code for an error of the transaction coordinator.
pub fn transaction_code(error: TransactionError) -> i16 {
    let code = match error {
        TransactionError::InvalidRequest => Code::InvalidRequest,
        TransactionError::InvalidTimeout => Code::InvalidTransactionTimeout,
        TransactionError::ConcurrentTransactions => Code::ConcurrentTransactions,
        TransactionError::ProducerFenced => Code::ProducerFenced,
        TransactionError::InvalidProducerIdMapping => Code::InvalidProducerIdMapping,
        TransactionError::InvalidState => Code::InvalidTxnState,
        TransactionError::Abortable => Code::TransactionAbortable,
        TransactionError::NotFound => Code::TransactionalIdNotFound,
        TransactionError::NotCoordinator => Code::NotCoordinator,
        TransactionError::LoadInProgress => Code::CoordinatorLoadInProgress,
        TransactionError::NotAvailable => Code::CoordinatorNotAvailable,
        TransactionError::RecordTooLarge => Code::UnknownServerError,
        // Unlike TRANSACTION_ABORTABLE, this makes a client of the first protocol send InitProducerId after its abort.
        TransactionError::FromBeforeRestore | TransactionError::TopicUndeleted => Code::UnknownProducerId,
    };
    code.code()
}

/// The error of one batch, with the details that the response carries.
#[derive(Debug)]
pub(crate) struct BatchFailure {
    pub(crate) failure: ApiError,
    pub(crate) records: Vec<RecordError>,
    pub(crate) leader: Option<(NodeId, i32)>,
}

impl From<&AppendError> for BatchFailure {
    fn from(error: &AppendError) -> Self {
        let records = match error {
            AppendError::Batch(error) => error.record_errors().to_vec(),
            _ => Vec::new(),
        };
        Self { failure: error.into(), records, leader: None }
    }
}

impl From<ApiError> for BatchFailure {
    fn from(failure: ApiError) -> Self {
        Self { failure, records: Vec::new(), leader: None }
    }
}

/// An error that closes the connection, because the protocol has no response for it.
#[derive(Debug, thiserror::Error)]
pub enum FatalRequestError {
    /// The header is malformed.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body is malformed.
    #[error(transparent)]
    Guard(#[from] GuardError),
    /// The decoder found an error that the guard does not check for, such as invalid UTF-8.
    #[error("malformed {api} request version {version}: {reason}")]
    Decode {
        /// Name of the API.
        api: &'static str,
        /// Version of the request.
        version: i16,
        /// The decoder's error.
        reason: String,
    },
    /// The API key is not in the table.
    #[error(
        "client `{client}` sent a request with unsupported API key {key}; ApiVersions lists the supported APIs"
    )]
    UnknownApi {
        /// The client id.
        client: String,
        /// API key of the request.
        key: i16,
    },
    /// The version is outside the API's range.
    #[error(
        "client `{client}` sent {} version {version}, but this broker supports versions {} to {}; use a client release that supports \
         one of them, or raise the broker version in the client's configuration",
        .api.shape.api,
        .api.served().start(),
        .api.served().end()
    )]
    UnknownVersion {
        /// The client id.
        client: String,
        /// The requested API.
        api: &'static ApiSpec,
        /// Version of the request.
        version: i16,
    },
    /// The version is a legacy version, and those are disabled.
    #[error(
        "client `{client}` sent {} version {version}, which Kafka 4 has removed, and legacy.protocol.enable is false; use a client \
         release that supports version {} or later, or raise the broker version in the client's configuration",
        .api.shape.api,
        .api.current_from
    )]
    LegacyVersion {
        /// The client id.
        client: String,
        /// The requested API.
        api: &'static ApiSpec,
        /// Version of the request.
        version: i16,
    },
    /// The response is too large, or a handler set a field that the version does not have.
    #[error("could not encode {api} response version {version}: {reason}")]
    Encode {
        /// Name of the API.
        api: &'static str,
        /// Version of the request.
        version: i16,
        /// The encoder's error.
        reason: String,
    },
    /// The protocol requires closing the connection, as after a failed Produce with acks=0.
    #[error("{0}")]
    Close(String),
    /// The client follows a moved partition more smoothly after a closed connection than after an error.
    #[error("the client fetched a partition that has moved to another broker")]
    LeaderMoved,
    /// The client must look for another broker.
    #[error("this broker is cut off from the other nodes")]
    Isolated,
}
