use serde::{Deserialize, Serialize};

/// See [`Command::UpdateFeatures`](crate::Command::UpdateFeatures). The updates are atomic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    /// Each feature at most once.
    pub updates: Vec<FeatureUpdate>,
}

/// One of [`UpdateFeatures`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// Its name.
    pub feature: String,
    /// The requested level.
    pub level: i16,
    /// The direction of the change.
    pub change: FeatureChange,
}

/// The expected direction of a [`FeatureUpdate`]. Requesting the current level is valid in any direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeatureChange {
    /// To a higher level.
    Upgrade,
    /// To a lower level, only if no metadata is lost.
    SafeDowngrade,
    /// To a lower level, even if metadata is lost.
    UnsafeDowngrade,
}
