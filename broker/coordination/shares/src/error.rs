//! Why records cannot be acquired or acknowledged.

use aquifer_partition::{LookupError, ReadError};

/// An error of a share partition. `aquifer-group-apis` maps each variant to a Kafka error code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ShareError {
    /// This broker does not serve the partition.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// The partition could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Another broker has taken over the partition.
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The share partition was closed because it was idle, or because its offsets were reset or deleted. Open it again.
    #[error("the state of the share partition must be loaded again")]
    Outdated,
    /// The share coordinator has no state for the share partition.
    #[error(
        "the share group has no state for this partition, because the partition was never assigned to it or \
         __share_group_state was deleted; `aquifer group reset` creates the state"
    )]
    NotInitialized,
    /// The share coordinator has refused a request for a reason that a retry does not fix.
    #[error("the share coordinator rejected the request: {0}")]
    Rejected(String),
    /// No member has fetched from the share partition on this broker.
    #[error("the share group has no records in flight for this partition on this broker")]
    NotOpen,
    /// The broker has as many share partitions as it allows.
    #[error("this broker already serves its limit of {0} share partitions")]
    TooManyPartitions(usize),
    /// The member does not hold the lock of a record.
    #[error("offset {offset} is not acquired by this member; its lock may have expired")]
    NotAcquired {
        /// The first such offset.
        offset: i64,
    },
    /// An acknowledgement extends beyond the records in flight.
    #[error("offset {offset} has not been delivered")]
    NeverDelivered {
        /// The first such offset.
        offset: i64,
    },
    /// `share.renew.acknowledge.enable` is off.
    #[error("the group does not allow renewing locks (share.renew.acknowledge.enable)")]
    RenewalDisabled,
    /// The acknowledgement was not stored in time. It may still take effect.
    #[error("the share coordinator did not store the acknowledgement in time")]
    NotStored,
}
