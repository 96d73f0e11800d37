//! The admin API on the client listeners: authorizes each request for the Kafka principal of its connection.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_admin_apis::AdminApi;
use aquifer_kafka_client::{RemoteRequest, RemoteResponse};
use aquifer_server::RemoteAccess;
use aquifer_server::handler::Call;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{Method, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::permissions::{Required, exclusion, hide_topics, required};
use super::router::Reply;
use super::service::{AdminService, Authorized};

/// The largest encoded request. It can list all partitions of a topic.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The most queries that run concurrently. Other requests have the same limit separately, so that queries cannot block a change.
const MAX_RUNNING: usize = 8;
/// How long a request waits until it can run.
const QUEUE_LIMIT: Duration = Duration::from_secs(10);

/// Serves the admin API to Kafka clients.
pub struct RemoteAdmin {
    /// Weak, because the routes own the node's health, which owns the server, which owns this.
    service: Weak<AdminService>,
    access: RemoteAccess,
    queries: Arc<Semaphore>,
    others: Arc<Semaphore>,
}

impl RemoteAdmin {
    pub(super) fn new(service: &Arc<AdminService>, access: RemoteAccess) -> Self {
        let limit = || Arc::new(Semaphore::new(MAX_RUNNING));
        Self { service: Arc::downgrade(service), access, queries: limit(), others: limit() }
    }

    async fn respond(&self, call: &Call, request: &[u8]) -> Result<Reply, Reply> {
        let RemoteRequest { method, path, body } = parse(request)?;
        let method: Method =
            method.parse().map_err(|_| Reply::error(StatusCode::BAD_REQUEST, "the method is invalid"))?;
        let required = required(&method, &path).ok_or_else(|| {
            Reply::error(StatusCode::NOT_FOUND, "the broker does not accept this request on its listeners")
        })?;
        self.authorize(call, required).map_err(|reason| Reply::error(StatusCode::FORBIDDEN, reason))?;
        let is_query = required.on_cluster == Operation::Describe;
        let running = if is_query { &self.queries } else { &self.others };
        let unavailable = |reason: &str| Reply::error(StatusCode::SERVICE_UNAVAILABLE, reason);
        let Ok(Ok(permit)) = timeout(QUEUE_LIMIT, running.clone().acquire_owned()).await else {
            return Err(unavailable(
                "the broker is busy with other node commands; retry, or use another broker",
            ));
        };
        let service = self
            .service
            .upgrade()
            .ok_or_else(|| unavailable("the broker is stopping; use another broker"))?;
        let request = Authorized { actor: call.actor(), method, path, body: Ok(body.into()) };
        let mut reply = service.execute(request, permit).await;
        if is_query {
            hide_topics(&mut reply.body, &|topic| call.may(Operation::Describe, Resource::Topic(topic)));
        }
        Ok(reply)
    }

    /// Records a denial in the audit log. The error is a message for the operator.
    fn authorize(
        &self,
        call: &Call,
        Required { on_cluster, on_topic, needs_login, is_confirmed_otherwise }: Required<'_>,
    ) -> Result<(), String> {
        let has_authorizer = call.services().authorizer.keeps_acls();
        let access = match self.access {
            RemoteAccess::All if needs_login => RemoteAccess::Authorized,
            RemoteAccess::Authorized if is_confirmed_otherwise => RemoteAccess::All,
            access => access,
        };
        if let Some(reason) = exclusion(access, on_cluster, has_authorizer, call.is_anonymous()) {
            call.audit_denial(on_cluster, Resource::Cluster);
            return Err(reason.to_owned());
        }
        let denied = |operation: Operation, resource: &str| {
            format!(
                "authorization failed: {} does not have the {operation:?} permission on {resource}; an administrator can \
                 grant it with `aquifer acl`",
                call.actor().user
            )
        };
        call.allow(on_cluster, Resource::Cluster).map_err(|_| denied(on_cluster, "the cluster"))?;
        let Some((operation, topic)) = on_topic else { return Ok(()) };
        call.allow(operation, Resource::Topic(topic))
            .map_err(|_| denied(operation, &format!("topic '{topic}'")))
    }
}

fn parse(request: &[u8]) -> Result<RemoteRequest, Reply> {
    if request.len() > MAX_REQUEST_BYTES {
        let reason = format!("the request is larger than {MAX_REQUEST_BYTES} bytes");
        return Err(Reply::error(StatusCode::PAYLOAD_TOO_LARGE, reason));
    }
    serde_json::from_slice(request)
        .map_err(|error| Reply::error(StatusCode::BAD_REQUEST, format!("cannot parse the request: {error}")))
}

impl AdminApi for RemoteAdmin {
    fn run<'a>(&'a self, call: &'a Call, request: Bytes) -> BoxFuture<'a, Bytes> {
        Box::pin(async move {
            let (Ok(Reply { status, body }) | Err(Reply { status, body })) =
                self.respond(call, &request).await;
            let response = RemoteResponse { status: status.as_u16(), body };
            serde_json::to_vec(&response).expect("JSON values always encode").into()
        })
    }
}
