//! Gives the web console access to the restores of this node's broker.

use aquifer_admin::begin_restore;
use aquifer_console::Restores;
use aquifer_runtime::boxed;
use aquifer_types::restores::{PointsReport, RestorePlanReport, RestoreRequest, RestoreStatus};

use super::host::{ConsoleHost, actor};

#[boxed]
impl Restores for ConsoleHost {
    async fn points(&self) -> Result<PointsReport, String> {
        self.links()?.0.restorer()?.points().await.map_err(|error| error.to_string())
    }

    async fn list(&self) -> Result<Vec<RestoreStatus>, String> {
        self.links()?.0.restorer()?.restores().await.map_err(|error| error.to_string())
    }

    async fn plan(&self, request: RestoreRequest) -> Result<RestorePlanReport, String> {
        self.links()?.0.restorer()?.plan(&request).await.map_err(|error| error.to_string())
    }

    async fn begin(&self, request: RestoreRequest, user: &str, address: &str) -> Result<(), String> {
        let (restorer, actor, audit) =
            (self.links()?.0.restorer()?, actor(user, address), self.audit.clone());
        self.detached(async move {
            begin_restore(&restorer, &request, actor, &audit).await?.refusal.map_or(Ok(()), Err)
        })
        .await
    }

    async fn cancel(&self, new_name: &str, user: &str, address: &str) -> Result<(), String> {
        let (restorer, name) = (self.links()?.0.restorer()?, new_name.to_owned());
        let change = async move { restorer.cancel(&name).await.map(drop).map_err(|error| error.to_string()) };
        self.audited(actor(user, address), "cancel-restore", format!("topic:{new_name}"), change).await
    }
}
