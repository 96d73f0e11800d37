//! The admin API: HTTP on a Unix socket in `metadata.dir`. Only users who can already read that directory's secrets may connect.
//! Client listeners accept requests from Kafka principals with the permissions that [`routes`] lists.
//!
//! ```text
//!   aquifer node … ──> admin.sock ──> Router ──> Relay ──ADMIN──> NodeAdmin, on the active controller
//!                      (mode 0600)                  (any node)     image, quorum ──> propose
//!                                        └─────> BalanceOperations ──BALANCE──> BalanceAdmin, on the active controller
//! ```
//!
//! Operations that change the cluster are served here and not on the HTTP port. Any node accepts requests about any other node, and
//! forwards them to the active controller. A new operation is a row in [`routes`] and a handler.

mod access;
mod access_audit;
mod access_errors;
mod balance;
mod balance_relay;
mod build_info;
mod bundle;
mod client;
mod conditions;
mod deleted_topics;
mod erasure;
mod explain;
mod health;
mod http;
mod jobs;
mod journal;
mod legacy_clients;
mod links;
mod nodes;
mod open_broker;
mod permissions;
mod recovery;
mod redact;
mod relay;
mod remote;
mod remote_client;
mod request;
mod restores;
mod router;
pub mod routes;
mod self_check;
mod service;
mod socket;
mod storage;
mod store_change;
mod tables;

use std::sync::Arc;

use aquifer_audit::Audit;
use aquifer_client::Source;
pub use aquifer_erasure::{EraseStatus, Eraser, PendingCompaction, PendingErasure, TopicStatus};
use aquifer_heartbeat::Port;
use aquifer_rebalancing::BalancerHandle;
pub use aquifer_recovery::{
    AffectedRange, BadObject, CopyProgress, Recovery as StoreRecovery, StoreStatus, VerifyOptions,
    VerifyProgress, VerifyReport,
};
use aquifer_runtime::{Random, TaskGroup, boxed};
use aquifer_server::Decommissioner;
use aquifer_settings::Settings;
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use serde_json::json;

pub use self::access::{AccessSpec, Changes, OpenMetadata, salt};
use self::balance::BalanceAdmin;
pub use self::balance::{PauseReport, UnpinReport};
pub use self::balance_relay::{BalanceOperations, Queried};
pub use self::build_info::BuildInfo;
use self::bundle::Collector;
pub use self::bundle::{BundleFiles, ClusterBundle};
pub use self::client::{AdminClient, AdminError};
pub use self::conditions::{ConditionsReport, serve_conditions};
pub use self::deleted_topics::{DeletedTopicReport, PurgeRequest, UndeleteRequest};
pub use self::erasure::StartedErasure;
pub use self::explain::{Decision, ExplainRequest, ExplainedResource, Explanation, MAX_PRINCIPALS};
pub use self::health::{Diagnostics, Health, RecentLog};
pub use self::http::serve_connection;
pub use self::jobs::JobState;
use self::jobs::Jobs;
pub use self::journal::JournalMonitor;
pub use self::legacy_clients::LegacyClientQuery;
pub use self::links::ImportRequest;
use self::nodes::NodeAdmin;
pub use self::open_broker::{OpenBroker, ServingBroker};
pub use self::recovery::{Gap, LossReport, Recovery, ResumeOffset, TakeoverWatch};
pub use self::redact::Secrets;
use self::relay::Relay;
pub use self::remote::RemoteAdmin;
pub use self::request::{Action, Answer, Backlog, NodeReport, Request, SpoolReport, State, Verdict};
pub use self::restores::{DropPointsRequest, begin_restore};
use self::router::{Call, Router};
use self::self_check::CHECK_LIMIT;
pub use self::self_check::SelfCheck;
use self::service::AdminService;
pub use self::socket::{MAX_BODY_BYTES, SOCKET, SocketError};
pub use self::storage::{MARKER, OpenStore};
pub use self::store_change::{ChangeStep, RestorePointReport, StoreReport};
pub use self::tables::DropTableRequest;

/// The layers that requests need apart from the quorum. Requests may arrive before a starting broker has opened its layers.
#[derive(Clone, Default)]
pub struct OpenLayers {
    /// The object store and the streams.
    pub store: OpenStore,
    /// The broker's access to the metadata.
    pub metadata: OpenMetadata,
    /// The broker, once it serves clients.
    pub broker: OpenBroker,
    /// Records the changes that operators make.
    pub audit: Audit,
    /// Readiness and metrics, for local commands that have no access to the HTTP port.
    pub health: Option<Arc<dyn Health>>,
    /// Present on a controller of a cluster.
    pub balancer: Option<BalancerHandle>,
}

/// The operations on nodes, shared by the admin socket, the console and the Kafka API.
#[derive(Clone)]
pub struct NodeOperations {
    relay: Arc<Relay>,
    store: OpenStore,
    metadata: OpenMetadata,
    broker: OpenBroker,
    check: SelfCheck,
    /// Queries and controls the balancer.
    pub balance: BalanceOperations,
    /// Collects the legacy clients of all brokers.
    pub legacy_clients: LegacyClientQuery,
}

impl NodeOperations {
    /// Returns the active controller's response, with this node's view of the store and of itself. A lost quorum is reported
    /// first, because a leader that has lost its majority would respond from its stale image.
    #[boxed]
    pub async fn ask(&self, request: Request) -> Result<Answer, String> {
        let Request { node, action } = request;
        let is_query = matches!(action, Action::Describe | Action::SafeToStop);
        let limit = if is_query { CHECK_LIMIT } else { relay::ASK_LIMIT };
        let answer = match (self.check.confirm_quorum(limit).await, action) {
            (Ok(()), _) => self.relay.ask(request).await?,
            (Err(lost), Action::Describe) => Answer::Node(self.stale_report(node, lost)?),
            (Err(lost), Action::SafeToStop) => {
                return Ok(Answer::Verdict(Verdict { node, safe: false, reasons: vec![lost] }));
            }
            (Err(lost), _) => return Err(format!("{lost}. No change was made")),
        };
        Ok(match self.store.consider(answer).await {
            Answer::Node(report) if node == self.check.node => {
                Answer::Node(NodeReport { not_ready: self.check.not_ready(), ..report })
            }
            Answer::Verdict(verdict) => Answer::Verdict(self.check.with_obstacles(verdict)),
            answer => answer,
        })
    }

    /// Why this node cannot reach a majority of the metadata quorum; `None` if it just did.
    #[boxed]
    pub async fn quorum_lost(&self) -> Option<String> {
        self.check.confirm_quorum(CHECK_LIMIT).await.err()
    }

    /// The status of the links to other clusters.
    #[boxed]
    pub async fn links(&self) -> Result<Vec<aquifer_link::LinkStatus>, String> {
        links::status(&self.broker).await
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

impl Decommissioner for NodeOperations {
    fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(
            async move { self.relay.ask(Request { node, action: Action::Decommission }).await.map(drop) },
        )
    }
}

/// Starts to serve the internal port and the admin socket. Returns the handles for the console and the client listeners.
///
/// # Errors
/// The socket cannot be created.
pub fn start(
    settings: &Settings,
    check: &SelfCheck,
    port: Option<&Port>,
    takeover_watch: TakeoverWatch,
    open: OpenLayers,
    log: RecentLog,
    tasks: &TaskGroup,
) -> Result<(NodeOperations, RemoteAdmin), SocketError> {
    let (source, min_copies) = (&check.source, settings.min_copies);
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
    let balance = admin.clone().map(|nodes| BalanceAdmin { nodes, balancer: open.balancer.clone() });
    let relay = Arc::new(Relay::new(source.clone(), port.cloned(), admin));
    let operations = NodeOperations {
        balance: BalanceOperations::start(relay.clone(), port.cloned(), balance, check.clone()),
        legacy_clients: LegacyClientQuery::start(check.clone(), port.cloned()),
        relay,
        store: open.store.clone(),
        metadata: open.metadata.clone(),
        broker: open.broker.clone(),
        check: check.clone(),
    };
    let audit = open.audit.clone();
    let jobs = Jobs::new(Random::from_os(), tasks.clone());
    let collector = Collector::start(settings, check.clone(), port.cloned(), &open, log);
    let router = collector.handlers(handlers(&operations, takeover_watch, open, jobs));
    let router = erasure::handlers(router, settings.node, &operations.broker, port);
    assert!(router.is_complete(), "every route has a handler");
    let service = Arc::new(AdminService { router, audit, tasks: tasks.clone() });
    let remote = RemoteAdmin::new(&service, settings.server.remote_access);
    socket::serve(&settings.metadata_dir.join(SOCKET), service)?;
    Ok((operations, remote))
}

/// The handlers of all routes, except those of support bundles and erasures.
fn handlers(
    operations: &NodeOperations,
    takeover_watch: TakeoverWatch,
    open: OpenLayers,
    jobs: Jobs,
) -> Router {
    let OpenLayers { metadata, health, audit, broker, .. } = open;
    let ask = |action: Action| {
        move |operations: NodeOperations, call: Call| async move {
            Ok(operations.ask(Request { node: call.node()?, action }).await?)
        }
    };
    let router = restores::handlers(links::handlers(Router::default(), &broker), &broker, &jobs, &audit);
    let router = store_change::handlers(tables::handlers(router, &broker), &broker, jobs, &audit);
    let (takeovers, access) = ((operations.clone(), takeover_watch), (metadata, audit));
    balance_relay::handlers(deleted_topics::handlers(router, &broker), &operations.balance)
        .route(routes::STATE, &health, |health, _| async move {
            let not_ready = health.as_ref().and_then(|health| health.ready().err());
            Ok(json!({ "not_ready": not_ready, "metrics": health.map(|health| health.metrics()) }))
        })
        .route(routes::CONDITIONS, &operations.check, |check, _| async move {
            Ok(Box::pin(check.conditions()).await)
        })
        .route(routes::EXPLAIN_ACLS, &broker, |broker, call| async move {
            Ok(explain::explain(&*broker.get()?, call.json()?).await?)
        })
        .route(routes::EXPLAIN_PRINCIPALS, &broker, |broker, call| async move {
            Ok(explain::principals(&*broker.get()?, call.json()?).await?)
        })
        .route(routes::LEGACY_CLIENTS, &operations.legacy_clients, |it, _| async move { Ok(it.run().await?) })
        .route(routes::APPLY_ACCESS, &access, |(open, audit), call| access::answer(open, audit, call, false))
        .route(routes::PREVIEW_ACCESS, &access, |(open, audit), call| access::answer(open, audit, call, true))
        .route(routes::RECOVERY, &takeovers, |(operations, watch), call| async move {
            Ok(recovery::describe(&operations, &watch, call.node()?).await?)
        })
        .route(routes::ACCEPT_NODE_LOSS, &takeovers, |(operations, watch), call| async move {
            Ok(recovery::accept_loss(&operations, &watch, call.node()?).await?)
        })
        .route(routes::NODE, operations, ask(Action::Describe))
        .route(routes::SAFE_TO_STOP, operations, ask(Action::SafeToStop))
        .route(routes::DRAIN, operations, ask(Action::Drain))
        .route(routes::RESUME_NODE, operations, ask(Action::Resume))
        .route(routes::DECOMMISSION, operations, ask(Action::Decommission))
}
