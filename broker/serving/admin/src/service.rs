//! Executes, logs and audits admin requests, for both the admin socket and the client listeners.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_runtime::{OnEnd, TaskGroup};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use tokio::sync::oneshot;
use tracing::{Level, debug, info};

use super::router::{Reply, Router, find};
use super::routes::Audited;

/// The admin API, independent of its transport.
pub(super) struct AdminService {
    pub(super) router: Router,
    pub(super) audit: Audit,
    pub(super) tasks: TaskGroup,
}

/// A request that its transport has authorized.
pub(super) struct Authorized {
    pub(super) actor: Actor,
    pub(super) method: Method,
    pub(super) path: String,
    /// The body, or why it could not be read.
    pub(super) body: Result<Bytes, String>,
}

impl AdminService {
    /// Runs a request as a task of its own: an operator who interrupts a command ends neither the change nor its audit event.
    /// The task holds `permit` until it ends.
    pub(super) async fn execute(self: Arc<Self>, request: Authorized, permit: impl Send + 'static) -> Reply {
        let ((done, reply), tasks) = (oneshot::channel(), self.tasks.clone());
        tasks.spawn("admin request", OnEnd::Continue, async move {
            if let Some(reply) = self.tasks.stopping().run_until_cancelled(self.respond(request)).await {
                let _ = done.send(reply);
            }
            drop(permit);
            Ok::<_, Infallible>(())
        });
        reply.await.unwrap_or_else(|_| {
            Reply::error(StatusCode::SERVICE_UNAVAILABLE, "the request did not complete; see the node's log")
        })
    }

    async fn respond(&self, Authorized { actor, method, path, body }: Authorized) -> Reply {
        let reply = match &body {
            Ok(body) => self.router.answer(&method, &path, body.clone(), actor.clone()).await,
            Err(error) => Reply::error(StatusCode::BAD_REQUEST, format!("cannot read the request: {error}")),
        };
        let (status, user) = (reply.status.as_u16(), &actor.user);
        let (level, event) = recorded(&actor, &method, &path, &body.unwrap_or_default(), &reply);
        match level {
            Level::DEBUG => debug!(%method, path, status, user, "admin request"),
            _ => info!(%method, path, status, user, "admin request"),
        }
        if let Some(event) = event {
            self.audit.record(|| event);
        }
        reply
    }
}

/// The log level and the audit event of a request.
fn recorded(
    actor: &Actor,
    method: &Method,
    path: &str,
    body: &[u8],
    reply: &Reply,
) -> (Level, Option<Event>) {
    let (resource, last_segment) =
        path.trim_start_matches("/v1/").rsplit_once('/').unwrap_or(("cluster", path));
    let (action, details) = match find(method, path) {
        Ok((route, _)) => match route.audited {
            Audited::Never | Audited::ByJob => return (route.level, None),
            Audited::IfKeys(_) if reply.body["credentials"][0].is_null() => return (route.level, None),
            Audited::Always(action) | Audited::IfKeys(action) => (action, None),
            Audited::WithBody(action) => (action, Some(String::from_utf8_lossy(body).into_owned())),
            Audited::WithUnpinned(action) => {
                (action, reply.body.get("unpinned").map(|indexes| format!("partitions {indexes}")))
            }
        },
        Err(_) if method == Method::GET => return (Level::INFO, None),
        // An attempted change is audited even if it has no route.
        Err(_) => (last_segment, None),
    };
    let event = Event {
        kind: Kind::Change,
        actor: actor.clone(),
        action: action.to_owned(),
        resource: resource
            .replace("nodes/", "node:")
            .replace("topics/", "topic:")
            .replace("links/", "link:")
            .replace("tables/", "table:"),
        details: details.unwrap_or_default(),
        error: reply.body["error"].as_str().filter(|_| !reply.status.is_success()).map(str::to_owned),
    };
    (Level::INFO, Some(event))
}

#[cfg(test)]
mod tests;
