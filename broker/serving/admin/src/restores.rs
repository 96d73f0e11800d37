//! `aquifer topic restore` and `aquifer store points`: kept restore points, and the restore of topics from them.

use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_restore::Restorer;
use aquifer_runtime::boxed;
use aquifer_types::restores::{PointChoice, RestorePlanReport, RestoreRequest};
use aquifer_types::time_text;
use serde::{Deserialize, Serialize};

use super::jobs::{Jobs, encoded};
use super::open_broker::OpenBroker;
use super::{NodeOperations, Router, routes};

/// The body of a request to drop kept points.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropPointsRequest {
    /// The newest point to drop.
    pub through: u64,
    /// Drops only the points that are kept for changes of this topic.
    pub topic: Option<String>,
}

/// Adds the routes of kept points and restores. A plan lists the store, which can outlast a connection, so it is a job.
pub(super) fn handlers(router: Router, broker: &OpenBroker, jobs: &Jobs, audit: &Audit) -> Router {
    let with_jobs = (broker.clone(), jobs.clone(), audit.clone());
    router
        .route(routes::POINTS, broker, |broker, _| async move {
            Ok(restorer(&broker)?.points().await.map_err(text)?)
        })
        .route(routes::DROP_POINTS, broker, |broker, call| async move {
            let DropPointsRequest { through, topic } = call.json()?;
            Ok(restorer(&broker)?.drop_points(through, topic.as_deref()).await.map_err(text)?)
        })
        .route(routes::RESTORES, broker, |broker, _| async move {
            Ok(restorer(&broker)?.restores().await.map_err(text)?)
        })
        .route(routes::CANCEL_RESTORE, broker, |broker, call| async move {
            Ok(restorer(&broker)?.cancel(&call.parameter).await.map_err(text)?)
        })
        .route(routes::PLAN_RESTORE, &with_jobs, |(broker, jobs, _), call| async move {
            let (request, restorer): (RestoreRequest, _) = (call.json()?, restorer(&broker)?);
            Ok(jobs.start(Box::pin(async move { encoded(&restorer.plan(&request).await.map_err(text)?) }))?)
        })
        .route(routes::BEGIN_RESTORE, &with_jobs, |(broker, jobs, audit), call| async move {
            let (request, restorer): (RestoreRequest, _) = (call.json()?, restorer(&broker)?);
            let work = async move { encoded(&begin_restore(&restorer, &request, call.actor, &audit).await?) };
            Ok(jobs.start(Box::pin(work))?)
        })
}

impl NodeOperations {
    /// The restores of this node's broker.
    ///
    /// # Errors
    /// The node has no broker, or it is still starting.
    pub fn restorer(&self) -> Result<Restorer, String> {
        restorer(&self.broker)
    }
}

/// Begins a restore, and records an audit event for each of its topics.
///
/// # Errors
/// As for [`Restorer::begin`].
#[boxed]
pub async fn begin_restore(
    restorer: &Restorer,
    request: &RestoreRequest,
    actor: Actor,
    audit: &Audit,
) -> Result<RestorePlanReport, String> {
    let result = restorer.begin(request).await.map_err(text);
    let (point, error) = match (&result, request.point) {
        (Ok(report), _) => (format!("point={}", report.point), report.refusal.clone()),
        (Err(error), PointChoice::Id(id)) => (format!("point={id}"), Some(error.clone())),
        (Err(error), PointChoice::At(at_ms)) => (format!("at={}", time_text(at_ms)), Some(error.clone())),
    };
    for (name, new_name) in request.topics.iter().take(aquifer_image::MAX_RESTORED_TOPICS) {
        audit.record(|| Event {
            kind: Kind::Change,
            actor: actor.clone(),
            action: "restore".to_owned(),
            resource: format!("topic:{name}"),
            details: format!("as={new_name} {point} accept-missing={}", request.accepts_missing),
            error: error.clone(),
        });
    }
    result
}

fn restorer(broker: &OpenBroker) -> Result<Restorer, String> {
    Ok(broker.get()?.restorer.clone())
}

fn text(error: aquifer_restore::RestoreError) -> String {
    error.to_string()
}
