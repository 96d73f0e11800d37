//! Maps the errors of share partitions to Kafka error codes.

use aquifer_server::handler::ApiError;
use aquifer_shares::ShareError;
use kafka_protocol::ResponseError as Code;

/// The Java client fails on most error codes in a fetch, so those that can occur there are among the few that it retries.
pub(crate) fn api_error(error: ShareError) -> ApiError {
    let code = match &error {
        ShareError::Lookup(error) => return error.clone().into(),
        ShareError::Read(error) => return error.into(),
        ShareError::NotLeader | ShareError::Outdated => Code::NotLeaderOrFollower,
        ShareError::NotInitialized | ShareError::Rejected(_) | ShareError::TooManyPartitions(_) => {
            Code::UnknownServerError
        }
        ShareError::NotOpen => Code::UnknownTopicOrPartition,
        ShareError::NotAcquired { .. } | ShareError::RenewalDisabled => Code::InvalidRecordState,
        ShareError::NeverDelivered { .. } => Code::InvalidRequest,
        ShareError::NotStored => Code::CoordinatorNotAvailable,
    };
    ApiError::new(code, error.to_string())
}

pub(crate) fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(Code::InvalidRequest, message)
}

/// Whether the client should look for the partition's leader.
pub(crate) fn is_not_leader(error: &ApiError) -> bool {
    error.code == Code::NotLeaderOrFollower.code()
}
