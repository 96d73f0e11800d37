//! Maps errors of the group coordinator to Kafka error codes.

use aquifer_groups::GroupError;
use aquifer_server::handler::NONE;
use kafka_protocol::ResponseError as Code;

/// The Kafka error code for `error`. Responses of the classic protocol have no error messages.
pub(crate) fn group_code(error: GroupError) -> i16 {
    let code = match error {
        GroupError::InvalidGroupId => Code::InvalidGroupId,
        GroupError::InvalidRequest => Code::InvalidRequest,
        GroupError::InvalidSessionTimeout => Code::InvalidSessionTimeout,
        GroupError::NotCoordinator => Code::NotCoordinator,
        GroupError::CoordinatorLoadInProgress => Code::CoordinatorLoadInProgress,
        GroupError::CoordinatorNotAvailable => Code::CoordinatorNotAvailable,
        GroupError::RecordTooLarge => Code::UnknownServerError,
        GroupError::UnknownMemberId => Code::UnknownMemberId,
        GroupError::MemberIdRequired => Code::MemberIdRequired,
        GroupError::IllegalGeneration => Code::IllegalGeneration,
        GroupError::RebalanceInProgress => Code::RebalanceInProgress,
        GroupError::InconsistentGroupProtocol => Code::InconsistentGroupProtocol,
        GroupError::FencedInstanceId => Code::FencedInstanceId,
        GroupError::GroupMaxSizeReached => Code::GroupMaxSizeReached,
        GroupError::GroupIdNotFound => Code::GroupIdNotFound,
        GroupError::NonEmptyGroup => Code::NonEmptyGroup,
        GroupError::GroupSubscribedToTopic => Code::GroupSubscribedToTopic,
        GroupError::OffsetMetadataTooLarge => Code::OffsetMetadataTooLarge,
        GroupError::UnsupportedVersion => Code::UnsupportedVersion,
        GroupError::FencedMemberEpoch => Code::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => Code::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => Code::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => Code::UnsupportedAssignor,
        GroupError::InvalidRegularExpression => Code::InvalidRegularExpression,
        GroupError::InvalidTopology => Code::StreamsInvalidTopology,
        GroupError::InvalidTopologyEpoch => Code::StreamsInvalidTopologyEpoch,
        GroupError::ProducerFenced => Code::InvalidProducerEpoch,
    };
    code.code()
}

/// The Kafka error code for `result`.
pub(crate) fn group_result(result: Result<(), GroupError>) -> i16 {
    result.map_or_else(group_code, |()| NONE)
}
