//! `aquifer link`: the routes of links to other clusters.

use aquifer_link::{ExportPage, LinkStatus, Operation, Reply, Role, ScramUser};
use serde::{Deserialize, Serialize};

use super::open_broker::OpenBroker;
use super::{Call, Router, routes};

/// The body of a request that imports SCRAM credentials.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportRequest {
    /// The credentials.
    pub users: Vec<ScramUser>,
    /// Whether they replace other credentials of the same users.
    pub replace: bool,
}

pub(super) fn handlers(router: Router, broker: &OpenBroker) -> Router {
    router
        .route(routes::LINKS, broker, |broker, _| async move { Ok(status(&broker).await?) })
        .route(routes::CHANGE_LINK, broker, |broker, call| async move { Ok(change(&broker, call).await?) })
        .route(routes::LINK_ROLE, broker, |broker, call| async move { Ok(role(&broker, call).await?) })
        .route(routes::DEMOTE, broker, |broker, call| async move { Ok(demote(&broker, call).await?) })
        .route(routes::IMPORT_USERS, broker, |broker, call| async move { Ok(import(&broker, call).await?) })
        .route(routes::EXPORT_USERS, broker, |broker, call| async move { Ok(export(&broker, call).await?) })
}

pub(super) async fn status(broker: &OpenBroker) -> Result<Vec<LinkStatus>, String> {
    Ok(broker.get()?.links.status().await?)
}

async fn change(broker: &OpenBroker, call: Call) -> Result<Reply, String> {
    let operation: Operation = call.json()?;
    Ok(broker.get()?.links.operate(&call.parameter, operation).await?)
}

async fn role(broker: &OpenBroker, call: Call) -> Result<Role, String> {
    Ok(broker.get()?.links.role(&call.parameter).await?)
}

async fn demote(broker: &OpenBroker, call: Call) -> Result<Vec<String>, String> {
    Ok(broker.get()?.links.demote(&call.parameter, call.json()?).await?)
}

async fn export(broker: &OpenBroker, call: Call) -> Result<ExportPage, String> {
    Ok(broker.get()?.links.export_users(call.json()?).await?)
}

async fn import(broker: &OpenBroker, call: Call) -> Result<Vec<String>, String> {
    let ImportRequest { users, replace } = call.json()?;
    Ok(broker.get()?.links.import_users(users, replace).await?)
}
