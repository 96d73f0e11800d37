//! `aquifer link`: the routes of links to other clusters.

use aquifer_link::{EXPORT_USERS, ExportPage, LinkStatus, Operation, Reply as LinkReply, ScramUser};
use hyper::Method;
use serde::{Deserialize, Serialize};

use super::open_broker::OpenBroker;
use super::{Call, Reply, Router};

/// The body of a request that imports SCRAM credentials.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportRequest {
    /// The credentials.
    pub users: Vec<ScramUser>,
    /// Whether they replace other credentials of the same users.
    pub replace: bool,
}

pub(super) fn routes(router: Router, broker: &OpenBroker) -> Router {
    let (listing, changing, importing, exporting) =
        (broker.clone(), broker.clone(), broker.clone(), broker.clone());
    router
        .route(Method::GET, "/v1/links/progress", move |_| {
            let broker = listing.clone();
            async move { Reply::from(status(&broker).await) }
        })
        .route(Method::POST, "/v1/links/{link}/change", move |call| {
            let broker = changing.clone();
            async move { Reply::from(change(&broker, call).await) }
        })
        .route(Method::POST, "/v1/users/import", move |call| {
            let broker = importing.clone();
            async move { Reply::from(import(&broker, call).await) }
        })
        .route(Method::POST, EXPORT_USERS, move |call| {
            let broker = exporting.clone();
            async move { Reply::from(export(&broker, call).await) }
        })
}

pub(super) async fn status(broker: &OpenBroker) -> Result<Vec<LinkStatus>, String> {
    Ok(broker.get()?.links.status().await?)
}

async fn change(broker: &OpenBroker, call: Call) -> Result<LinkReply, String> {
    let operation: Operation = call.json()?;
    Ok(broker.get()?.links.operate(call.parameter("link").unwrap_or_default(), operation).await?)
}

async fn export(broker: &OpenBroker, call: Call) -> Result<ExportPage, String> {
    Ok(broker.get()?.links.export_users(call.json()?).await?)
}

/// Whether a standby has polled the users without receiving any key.
pub(super) fn is_empty_export(path: &str, reply: &Reply) -> bool {
    path == EXPORT_USERS && reply.body["credentials"][0].is_null()
}

async fn import(broker: &OpenBroker, call: Call) -> Result<Vec<String>, String> {
    let ImportRequest { users, replace } = call.json()?;
    Ok(broker.get()?.links.import_users(users, replace).await?)
}
