//! The handlers for the members and the offsets of share groups (KIP-932), and for the share coordinator's own APIs.

pub(super) mod alter_offsets;
pub(super) mod delete_offsets;
pub(super) mod describe;
pub(super) mod describe_offsets;
pub(super) mod heartbeat;
pub(super) mod state;

use aquifer_access::{Operation, Resource};
use aquifer_groups::{DetailedError, Groups};
use aquifer_image::features::SHARE_VERSION;
use aquifer_server::handler::{ApiError, Call, NONE};
use aquifer_share_state::ShareStateError;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;

use crate::errors::group_code;

/// Checks that share groups are enabled, and that the client may perform `operation` on the group.
fn admit(call: &Call, groups: &Groups, operation: Operation, group_id: &str) -> Result<(), ApiError> {
    groups.require_feature(SHARE_VERSION).map_err(group_error)?;
    call.allow(operation, Resource::Group(group_id))
}

fn group_error(failure: DetailedError) -> ApiError {
    ApiError { code: group_code(failure.error), message: failure.message }
}

fn state_error(error: ShareStateError) -> ApiError {
    let code = match error {
        ShareStateError::Disabled => Code::UnsupportedVersion,
        ShareStateError::InvalidRequest | ShareStateError::Uninitialized => Code::InvalidRequest,
        ShareStateError::UnknownPartition => Code::UnknownTopicOrPartition,
        ShareStateError::FencedLeaderEpoch => Code::FencedLeaderEpoch,
        ShareStateError::FencedStateEpoch => Code::FencedStateEpoch,
        ShareStateError::TooLarge => Code::UnknownServerError,
        ShareStateError::NotCoordinator => Code::NotCoordinator,
        ShareStateError::LoadInProgress => Code::CoordinatorLoadInProgress,
        ShareStateError::NotAvailable => Code::CoordinatorNotAvailable,
    };
    let mut message = format!("{error}.");
    message[..1].make_ascii_uppercase();
    ApiError::new(code, message)
}

/// The error code and the error message of a response.
fn error_fields(error: Option<ApiError>) -> (i16, Option<StrBytes>) {
    error.map_or((NONE, None), |error| (error.code, error.text()))
}
