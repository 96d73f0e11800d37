//! Executes, logs and audits admin requests, for both the admin socket and the client listeners.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_runtime::{OnEnd, TaskGroup};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use tokio::sync::oneshot;
use tracing::{Level, debug, info};

use super::links::is_empty_export;
use super::router::{Reply, Router};
use super::store_change::JOBS;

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
    // A command or a standby may poll for days.
    let is_poll = path.ends_with("/progress") || is_empty_export(path, reply);
    let is_query = method == Method::GET || path.ends_with("/preview") || path.ends_with("/explain");
    let is_change = !is_query && !is_poll && !path.starts_with(JOBS);
    let event = (is_change || path.ends_with("/bundle")).then(|| changed(actor.clone(), path, body, reply));
    (if is_poll { Level::DEBUG } else { Level::INFO }, event)
}

/// The audit event of an operator's request, with a path such as `/v1/nodes/7/drain`.
fn changed(actor: Actor, path: &str, request: &[u8], reply: &Reply) -> Event {
    let (resource, action) = path.trim_start_matches("/v1/").rsplit_once('/').unwrap_or(("cluster", path));
    let error = reply.body["error"].as_str().filter(|_| !reply.status.is_success());
    Event {
        kind: Kind::Change,
        actor,
        action: action.to_owned(),
        resource: resource.replace("nodes/", "node:").replace("topics/", "topic:").replace("links/", "link:"),
        details: match action {
            // These requests identify the topics, and contain no secret.
            "undelete" | "purge" | "change" => String::from_utf8_lossy(request).into_owned(),
            _ => {
                reply.body.get("unpinned").map(|indexes| format!("partitions {indexes}")).unwrap_or_default()
            }
        },
        error: error.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests;
