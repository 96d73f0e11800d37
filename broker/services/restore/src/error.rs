//! The failures of a restore, by what can be done about them.

use aquifer_client::ProposeError;
use aquifer_objects::StoreError;
use aquifer_partition::OpenError;
use aquifer_recovery::RecoveryError;
use aquifer_tier::{ReadError, object_of};
use aquifer_types::ObjectId;

/// Why an operation has failed. The text says what to do.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RestoreError {
    /// Another attempt would fail in the same way.
    #[error("{0}")]
    Refused(String),
    /// An object of the point is missing or damaged.
    #[error("{reason}")]
    Lost {
        /// The object.
        object: ObjectId,
        /// What is wrong with it.
        reason: String,
    },
    /// The store is unavailable or slow.
    #[error("{0}")]
    Transient(String),
    /// The metadata quorum is unavailable, or has rejected a step.
    #[error(transparent)]
    Metadata(#[from] ProposeError),
}

pub(crate) type Result<T> = std::result::Result<T, RestoreError>;

impl From<String> for RestoreError {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl From<StoreError> for RestoreError {
    fn from(error: StoreError) -> Self {
        Self::Transient(error.to_string())
    }
}

impl From<OpenError> for RestoreError {
    fn from(error: OpenError) -> Self {
        Self::Refused(format!("a partition of the restore point cannot be opened: {error}"))
    }
}

impl From<ReadError> for RestoreError {
    fn from(error: ReadError) -> Self {
        let lost = match &error {
            ReadError::Missing { key, .. } => object_of(key),
            ReadError::Damaged(damage) => object_of(&damage.key),
            _ => None,
        };
        match lost {
            Some(object) => Self::Lost { object, reason: error.to_string() },
            None => Self::Transient(error.to_string()),
        }
    }
}

impl From<RecoveryError> for RestoreError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Precondition(reason) => Self::Refused(reason),
            RecoveryError::Store(error) => error.into(),
            RecoveryError::Metadata(error) => error.into(),
        }
    }
}
