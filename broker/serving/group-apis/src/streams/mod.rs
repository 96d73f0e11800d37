//! The APIs of streams groups (KIP-1071).

pub(crate) mod describe;
pub(crate) mod heartbeat;
mod internal_topics;
pub(crate) mod topology_description;

use aquifer_groups::{DetailedError, Groups};
use aquifer_image::features::STREAMS_VERSION;
use aquifer_server::handler::ApiError;

/// The feature level is checked before the caller's permissions, as in Kafka.
fn check_enabled(groups: &Groups) -> Result<(), ApiError> {
    groups.require_feature(STREAMS_VERSION).map_err(api_error)
}

fn api_error(DetailedError { error, message }: DetailedError) -> ApiError {
    ApiError { code: crate::errors::group_code(error), message }
}
