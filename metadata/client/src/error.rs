use aquifer_image::Rejection;
use aquifer_quorum::Effect;

/// The local image may lack the latest committed entries.
#[derive(Clone, Debug, thiserror::Error)]
#[error("this broker cannot confirm that its metadata is up to date: {0}")]
pub struct Behind(pub(crate) String);

/// Why a proposal did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The image refused the command: it changed nothing.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The command did not reach the log and never will. It is safe to retry.
    #[error("the metadata quorum is unavailable: {reason}")]
    Unavailable {
        /// What is wrong, and what to do.
        reason: String,
    },
    /// The command may have taken effect, or may do so later. Check the image before retrying.
    #[error("the metadata change may or may not have taken effect: {reason}")]
    Unknown {
        /// What happened.
        reason: String,
    },
}

impl ProposeError {
    /// Whether the command may have taken effect.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Rejected(_) | Self::Unavailable { .. } => Effect::None,
            Self::Unknown { .. } => Effect::Unknown,
        }
    }
}
