//! The errors of the share coordinator.

use aquifer_coordinator::Refusal;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Why a call to the share coordinator failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ShareStateError {
    /// The cluster may still contain a release without a share coordinator.
    #[error("share groups require aquifer.version 9")]
    Disabled,
    /// An argument is out of range.
    #[error(
        "the group id is empty or longer than 16 KiB, or a partition, an epoch or an offset range is invalid"
    )]
    InvalidRequest,
    /// The group coordinator has not initialized the share partition, or has deleted it.
    #[error("the share partition is not initialized")]
    Uninitialized,
    /// The topic or the partition does not exist.
    #[error("the topic or the partition does not exist")]
    UnknownPartition,
    /// A later leader of the partition has read the state.
    #[error("a newer leader of the partition has read the share state")]
    FencedLeaderEpoch,
    /// The state was initialized again. The caller must discard its copy and read the state again.
    #[error("the share partition was initialized again with another state epoch")]
    FencedStateEpoch,
    /// The state would not fit in one record.
    #[error("the state of the share partition is too large for a record of __share_group_state")]
    TooLarge,
    /// Another broker coordinates the share partition.
    #[error("this broker is not the coordinator of the share partition")]
    NotCoordinator,
    /// The coordinator is still reading its partition of `__share_group_state`.
    #[error("the share coordinator is loading")]
    LoadInProgress,
    /// The coordinator did not respond in time. A write may have been stored nevertheless.
    #[error("the share coordinator is not available")]
    NotAvailable,
}

impl ShareStateError {
    /// Whether the same call may succeed later.
    pub fn is_retriable(self) -> bool {
        matches!(self, Self::NotCoordinator | Self::LoadInProgress | Self::NotAvailable)
    }
}

impl From<Refusal> for ShareStateError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotCoordinator => Self::NotCoordinator,
            Refusal::LoadInProgress => Self::LoadInProgress,
            Refusal::RecordTooLarge => Self::TooLarge,
            // The share coordinator writes no transactions, so it is never fenced as a producer.
            Refusal::NotAvailable | Refusal::ProducerFenced | Refusal::CoordinatorFenced => {
                Self::NotAvailable
            }
        }
    }
}
