//! The operator's way in: an HTTP API on a socket in `metadata.dir`, for who may read that directory's secrets anyway.
//!
//! ```text
//!   aquifer node … ──> admin.sock ──> Router ──> Relay ──ADMIN──> NodeAdmin, on the active controller
//!                      (mode 0600)                  (any node)     image, quorum ──> propose
//! ```
//!
//! `/metrics` is open to whoever may scrape it; what changes the cluster is not. Every node answers about every node: it
//! asks the active controller, which knows best who is there. A new question is an [`Action`], a new route a line in
//! [`routes`].

mod access;
mod access_audit;
mod client;
mod nodes;
mod recovery;
mod relay;
mod request;
mod router;
mod socket;
mod storage;

use std::path::Path;
use std::sync::Arc;

use aquifer_audit::Audit;
use aquifer_client::Source;
use aquifer_runtime::TaskGroup;
use aquifer_server::Decommissioner;
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use hyper::Method;
use serde_json::json;

pub(crate) use access::OpenMetadata;
pub use access::{AccessSpec, Changes};
pub use client::AdminClient;
pub(crate) use nodes::NodeAdmin;
pub(crate) use recovery::Looks;
pub use recovery::{Gap, GivenUp, GoesOn, Recovery};
pub(crate) use relay::{ADMIN, Relay};
pub(crate) use request::{Action, Answer, Request};
pub use request::{Backlog, NodeReport, SpoolReport, State, Verdict};
pub(crate) use router::{Call, Reply, Router};
pub(crate) use socket::SocketError;
pub use socket::{MAX_BODY_BYTES, SOCKET};
pub use storage::MARKER;
pub(crate) use storage::OpenStore;

use aquifer_heartbeat::Port;

use crate::http::Health;
use crate::self_check::{CHECK_LIMIT, SelfCheck};

/// What answers need beside the quorum. A broker opens its part while it starts, and questions may come before.
#[derive(Clone, Default)]
pub(crate) struct OpenLayers {
    pub(crate) store: OpenStore,
    pub(crate) metadata: OpenMetadata,
    /// Hears of what operators change.
    pub(crate) audit: Audit,
    /// What the HTTP port tells, for whom it does not let in.
    pub(crate) health: Option<Arc<dyn Health>>,
}

/// What operators ask about nodes, whichever way they come.
#[derive(Clone)]
pub(crate) struct Operators {
    relay: Arc<Relay>,
    store: OpenStore,
    metadata: OpenMetadata,
    check: SelfCheck,
}

impl Operators {
    /// The active controller's answer, with what this node knows of the store and of itself. Without a quorum the answer says so first:
    /// a leader that has lost its majority would answer from its stale image.
    pub(crate) async fn ask(&self, request: Request) -> Result<Answer, String> {
        let Request { node, action } = request;
        let is_query = matches!(action, Action::Describe | Action::SafeToStop);
        let limit = if is_query { CHECK_LIMIT } else { relay::ASK_LIMIT };
        let answer = match (self.check.confirm_quorum(limit).await, action) {
            (Ok(()), _) => self.relay.ask(request).await?,
            (Err(lost), Action::Describe) => Answer::Node(self.stale_report(node, lost)?),
            (Err(lost), Action::SafeToStop) => {
                return Ok(Answer::Verdict(Verdict { node, safe: false, reasons: vec![lost] }));
            }
            (Err(lost), _) => return Err(format!("{lost}. Nothing was changed")),
        };
        Ok(match self.store.consider(answer).await {
            Answer::Node(report) if node == self.check.node => {
                Answer::Node(NodeReport { not_ready: self.check.not_ready(), ..report })
            }
            answer => answer,
        })
    }

    /// Why this node cannot reach a majority of the metadata quorum; `None` if it just did.
    pub(crate) async fn quorum_lost(&self) -> Option<String> {
        self.check.confirm_quorum(CHECK_LIMIT).await.err()
    }

    /// What this node's own image last recorded about `node`.
    fn stale_report(&self, node: NodeId, lost: String) -> Result<NodeReport, String> {
        let image = match &self.check.source {
            Source::Member(quorum) => Some(Arc::new(quorum.image())),
            Source::Remote(_) => self.metadata.image(),
        };
        let Some(image) = image.filter(|image| image.cluster_id().is_some()) else { return Err(lost) };
        let voter = self.check.voters().contains(&node);
        Ok(NodeReport { quorum_lost: Some(lost), ..nodes::recorded(&image, node, voter) })
    }
}

impl Decommissioner for Operators {
    fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(
            async move { self.relay.ask(Request { node, action: Action::Decommission }).await.map(drop) },
        )
    }
}

/// Answers about nodes from now on: other nodes over the internal port, and operators on the socket in `dir`, or by what is returned.
///
/// # Errors
/// The socket cannot be made.
pub(crate) fn start(
    dir: &Path,
    check: &SelfCheck,
    port: Option<&Port>,
    min_copies: usize,
    looks: Looks,
    open: OpenLayers,
    tasks: &TaskGroup,
) -> Result<Operators, SocketError> {
    let source = &check.source;
    let admin = match source {
        Source::Member(quorum) => {
            let handover = port.map(aquifer_lifecycle::quorum::handover_check);
            Some(Arc::new(NodeAdmin { quorum: quorum.clone(), min_copies, handover }))
        }
        Source::Remote(_) => None,
    };
    if let (Some(port), Some(admin)) = (port, &admin) {
        relay::serve(port, admin);
    }
    let relay = Arc::new(Relay::new(source.clone(), port.cloned(), admin));
    let operators =
        Operators { relay, store: open.store.clone(), metadata: open.metadata.clone(), check: check.clone() };
    let audit = open.audit.clone();
    socket::serve(&dir.join(SOCKET), routes(&operators, looks, open), audit, tasks)?;
    Ok(operators)
}

/// All that the socket answers.
fn routes(operators: &Operators, looks: Looks, open: OpenLayers) -> Router {
    let OpenLayers { metadata, health, audit, .. } = open;
    let ask = |action: Action| {
        let operators = operators.clone();
        move |call: Call| {
            let operators = operators.clone();
            async move {
                match call.node() {
                    Ok(node) => Reply::from(operators.ask(Request { node, action }).await),
                    Err(reply) => reply,
                }
            }
        }
    };
    let (describing, accepting) = ((operators.clone(), looks.clone()), (operators.clone(), looks));
    let describe = move |call: Call| {
        let (operators, looks) = describing.clone();
        async move {
            match call.node() {
                Ok(node) => Reply::from(recovery::describe(&operators, &looks, node).await),
                Err(bad) => bad,
            }
        }
    };
    let accept_loss = move |call: Call| {
        let (operators, looks) = accepting.clone();
        async move {
            match call.node() {
                Ok(node) => Reply::from(recovery::accept_loss(&operators, &looks, node).await),
                Err(bad) => bad,
            }
        }
    };
    let state = move |_: Call| {
        let health = health.clone();
        async move {
            let not_ready = health.as_ref().and_then(|health| health.ready().err());
            let metrics = health.as_ref().map(|health| health.metrics());
            Reply::from(Ok::<_, String>(json!({ "not_ready": not_ready, "metrics": metrics })))
        }
    };
    let access = |preview: bool| {
        let (metadata, audit) = (metadata.clone(), audit.clone());
        move |call: Call| {
            let (metadata, audit) = (metadata.clone(), audit.clone());
            async move { access::answer(&metadata, &audit, call, preview).await }
        }
    };
    Router::default()
        .route(Method::GET, "/v1/state", state)
        .route(Method::POST, "/v1/access", access(false))
        .route(Method::POST, "/v1/access/preview", access(true))
        .route(Method::GET, "/v1/nodes/{node}/recovery", describe)
        .route(Method::POST, "/v1/nodes/{node}/accept-loss", accept_loss)
        .route(Method::GET, "/v1/nodes/{node}", ask(Action::Describe))
        .route(Method::GET, "/v1/nodes/{node}/safe-to-stop", ask(Action::SafeToStop))
        .route(Method::POST, "/v1/nodes/{node}/drain", ask(Action::Drain))
        .route(Method::POST, "/v1/nodes/{node}/resume", ask(Action::Resume))
        .route(Method::POST, "/v1/nodes/{node}/decommission", ask(Action::Decommission))
}
