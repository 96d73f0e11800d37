//! Why a group request was refused.

use aquifer_coordinator::Refusal;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// An error of the group coordinator. `aquifer-group-apis` maps each variant to a Kafka error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum GroupError {
    /// The group id is empty where a group is needed.
    #[error("the group id is empty")]
    InvalidGroupId,
    /// A string in the request is too long for a record of the offsets topic.
    #[error("an id or name in the request is longer than 16 KiB")]
    InvalidRequest,
    /// The session timeout is outside `group.min.session.timeout.ms ..= group.max.session.timeout.ms`.
    #[error(
        "the session timeout is not between group.min.session.timeout.ms and group.max.session.timeout.ms"
    )]
    InvalidSessionTimeout,
    /// Another broker coordinates this group.
    #[error("this broker is not the coordinator of the group")]
    NotCoordinator,
    /// The coordinator is still reading its partition of `__consumer_offsets`.
    #[error("the group coordinator is loading")]
    CoordinatorLoadInProgress,
    /// The coordinator cannot serve now: no offsets topic yet, its queue is full, or its log refuses writes.
    #[error("the group coordinator is not available")]
    CoordinatorNotAvailable,
    /// The members' metadata does not fit into a record. A retry would fail again.
    #[error(
        "the group metadata exceeds max.message.bytes of __consumer_offsets; raise that limit, or use fewer members or shorter subscriptions"
    )]
    RecordTooLarge,
    /// The member id is not in the group.
    #[error("the member is not in the group")]
    UnknownMemberId,
    /// A new dynamic member must join again with the id it is given (KIP-394).
    #[error("the member must rejoin with the assigned member id")]
    MemberIdRequired,
    /// The generation is not the current one.
    #[error("the generation id is not the group's current generation")]
    IllegalGeneration,
    /// The group is rebalancing: join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The protocol type or the protocols are incompatible with those of the group.
    #[error("the member's protocol type or protocols are incompatible with those of the group")]
    InconsistentGroupProtocol,
    /// Another member now owns this `group.instance.id` (KIP-345).
    #[error("the member was fenced by another member with the same group.instance.id")]
    FencedInstanceId,
    /// The group has `group.max.size` members.
    #[error("the group has reached group.max.size")]
    GroupMaxSizeReached,
    /// No such group.
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// The group still has members.
    #[error("the group is not empty")]
    NonEmptyGroup,
    /// The group is subscribed to the topic whose offsets were to be deleted.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The commit is part of a transaction whose producer was replaced.
    #[error("the transactional producer was fenced by a producer with a newer epoch")]
    ProducerFenced,
    /// Commit metadata is longer than `offset.metadata.max.bytes`.
    #[error("the offset metadata is longer than offset.metadata.max.bytes")]
    OffsetMetadataTooLarge,
    /// The group protocol is not enabled, or the request's version is too old for it.
    #[error("the group protocol is not enabled, or the request version does not support it")]
    UnsupportedVersion,
    /// The epoch in a heartbeat is invalid. The member must give up its assignment and rejoin.
    #[error("the member epoch is fenced")]
    FencedMemberEpoch,
    /// The epoch in an offset request is outdated. The member may retry after its next heartbeat.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// Another member that has not left uses this `group.instance.id`.
    #[error("the group.instance.id is still in use by another member")]
    UnreleasedInstanceId,
    /// The requested assignor is not enabled on the broker.
    #[error("the assignor is not supported")]
    UnsupportedAssignor,
    /// The subscription's regular expression is invalid or too large.
    #[error("the regular expression is invalid")]
    InvalidRegularExpression,
    /// The topology of a streams group is invalid or too large.
    #[error("the topology is invalid")]
    InvalidTopology,
    /// The epoch of a streams group's topology is negative.
    #[error("the topology epoch must not be negative")]
    InvalidTopologyEpoch,
}

/// A [`GroupError`] with the message for the client, for APIs whose responses have one.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct DetailedError {
    /// Determines the error code.
    pub error: GroupError,
    /// A complete sentence.
    pub message: String,
}

impl GroupError {
    /// Adds a message for the client.
    pub fn with(self, message: impl Into<String>) -> DetailedError {
        DetailedError { error: self, message: message.into() }
    }
}

impl From<GroupError> for DetailedError {
    fn from(error: GroupError) -> Self {
        let mut message = format!("{error}.");
        message[..1].make_ascii_uppercase();
        error.with(message)
    }
}

impl From<DetailedError> for GroupError {
    fn from(detailed: DetailedError) -> Self {
        detailed.error
    }
}

impl From<Refusal> for GroupError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotCoordinator => Self::NotCoordinator,
            Refusal::LoadInProgress => Self::CoordinatorLoadInProgress,
            Refusal::NotAvailable => Self::CoordinatorNotAvailable,
            Refusal::RecordTooLarge => Self::RecordTooLarge,
            Refusal::ProducerFenced => Self::ProducerFenced,
            Refusal::CoordinatorFenced => Self::CoordinatorNotAvailable,
        }
    }
}
