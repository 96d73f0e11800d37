use aquifer_client::ProposeError;
use aquifer_objects::StoreError;

/// Why an operation of this crate failed. Every operation can be repeated.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RecoveryError {
    /// A request to a store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The metadata quorum is unavailable, or rejected a step.
    #[error(transparent)]
    Metadata(#[from] ProposeError),
    /// The cluster, a store or the configuration is not in the required state. The text says what to do.
    #[error("{0}")]
    Precondition(String),
}

impl From<String> for RecoveryError {
    fn from(reason: String) -> Self {
        Self::Precondition(reason)
    }
}

impl From<&str> for RecoveryError {
    fn from(reason: &str) -> Self {
        Self::Precondition(reason.to_owned())
    }
}

impl From<aquifer_runtime::Unfinished> for RecoveryError {
    fn from(unfinished: aquifer_runtime::Unfinished) -> Self {
        Self::Precondition(unfinished.to_string())
    }
}

pub(crate) type Result<T> = std::result::Result<T, RecoveryError>;
