//! The console's access to kept restore points.

use aquifer_runtime::boxed;
use aquifer_types::restores::{PointsReport, RestorePlanReport, RestoreRequest, RestoreStatus};

/// The restores of topics. The caller checks the user's permissions, and every error is a message for the user.
#[boxed]
pub trait Restores: Send + Sync {
    /// The points from which topics can be restored.
    async fn points(&self) -> Result<PointsReport, String>;

    /// The running restores and the last ones that have ended, oldest first.
    async fn list(&self) -> Result<Vec<RestoreStatus>, String>;

    /// What a restore would create.
    async fn plan(&self, request: RestoreRequest) -> Result<RestorePlanReport, String>;

    /// Begins a restore for `user`, whose browser is at `address`.
    async fn begin(&self, request: RestoreRequest, user: &str, address: &str) -> Result<(), String>;

    /// Cancels the restore that creates a topic, in the same way.
    async fn cancel(&self, new_name: &str, user: &str, address: &str) -> Result<(), String>;
}
