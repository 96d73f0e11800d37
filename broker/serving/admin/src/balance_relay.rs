//! Forwards requests about balancing from any node to the active controller.

use std::sync::Arc;

use aquifer_heartbeat::Port;
use aquifer_peer::codec::JsonOrEmpty;
use aquifer_peer::{Rpc, RpcError, channels};
use aquifer_quorum::Role;
use aquifer_runtime::boxed;
use aquifer_types::{BalancePlan, BalanceStatus, NodeId};
use bytes::Bytes;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::balance::{BalanceAdmin, BalanceRequest, PauseReport, UnpinReport};
use super::relay::{ASK_AGAIN, ASK_LIMIT, Relay};
use super::router::{Call, Reply, Router};
use super::routes;
use crate::self_check::{CHECK_LIMIT, SelfCheck};

/// An empty request only tests whether the node knows this channel, and has an empty response.
const BALANCE: Rpc<JsonOrEmpty<BalanceRequest>, JsonOrEmpty<RelayResponse>> =
    Rpc::on(&channels::BALANCE_ADMIN);

/// The most load values in the history that the admin socket returns: all samples of 100 brokers.
const MAX_HISTORY_LOADS: usize = 50_000;

/// The response on [`BALANCE`]. It is `None` if the node is not the active controller.
type RelayResponse = Option<Result<Value, String>>;

/// The response to a query, which is not an error if the metadata quorum is lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Queried<T> {
    /// No controller is active.
    Unavailable {
        /// Why the metadata quorum is considered lost.
        quorum_lost: String,
    },
    /// The active controller's response.
    Current(T),
}

/// The operations on balancing, shared by the admin socket and the console. Cheap to clone.
#[derive(Clone)]
pub struct BalanceOperations {
    relay: Arc<Relay>,
    port: Option<Port>,
    /// Present on a controller.
    admin: Option<Arc<BalanceAdmin>>,
    check: SelfCheck,
}

impl BalanceOperations {
    /// On a controller, also answers the other nodes from now on.
    pub(super) fn start(
        relay: Arc<Relay>,
        port: Option<Port>,
        admin: Option<BalanceAdmin>,
        check: SelfCheck,
    ) -> Self {
        let admin = admin.map(Arc::new);
        if let (Some(port), Some(admin)) = (&port, &admin) {
            serve(port, admin.clone());
        }
        Self { relay, port, admin, check }
    }

    /// The balancer's status, with about `max_loads` values of history at most.
    #[boxed]
    pub async fn status(&self, max_loads: usize) -> Result<Queried<BalanceStatus>, String> {
        self.query(BalanceRequest::Status { max_loads }).await
    }

    /// Pauses or resumes balancing.
    #[boxed]
    pub async fn set_paused(&self, paused: bool) -> Result<PauseReport, String> {
        self.change(BalanceRequest::SetPaused { paused }).await
    }

    async fn query<T: DeserializeOwned>(&self, request: BalanceRequest) -> Result<Queried<T>, String> {
        match self.check.confirm_quorum(CHECK_LIMIT).await {
            Ok(()) => self.send(request).await.map(Queried::Current),
            Err(quorum_lost) => Ok(Queried::Unavailable { quorum_lost }),
        }
    }

    async fn change<T: DeserializeOwned>(&self, request: BalanceRequest) -> Result<T, String> {
        self.check.confirm_quorum(ASK_LIMIT).await.map_err(|lost| format!("{lost}. No change was made"))?;
        self.send(request).await
    }

    async fn send<T: DeserializeOwned>(&self, request: BalanceRequest) -> Result<T, String> {
        let response = match (&self.port, &self.admin) {
            (Some(port), _) => self.forward(port, request).await?,
            (None, Some(admin)) => admin.answer(request).await.ok_or("the balancer is not running")??,
            (None, None) => return Err("this node has no connection to a controller".to_owned()),
        };
        serde_json::from_value(response)
            .map_err(|error| format!("cannot parse the response of the active controller: {error}"))
    }

    /// Repeats the request until an active controller responds. Every request is idempotent.
    async fn forward(&self, port: &Port, request: BalanceRequest) -> Result<Value, String> {
        let request = BALANCE.encode(&Some(request));
        let mut reason = "no controller is active".to_owned();
        let attempts = async {
            loop {
                let node = self.relay.active_controller(port, self.check.node).await?;
                match call(port, node, request.clone()).await {
                    Ok(Some(response)) => return response,
                    Ok(None) => reason = format!("the balancer is not running on node {node}"),
                    Err(error) => reason = format!("node {node}: {error}"),
                }
                sleep(ASK_AGAIN).await;
            }
        };
        let response = timeout(ASK_LIMIT, attempts).await;
        response.unwrap_or_else(|_| {
            Err(format!(
                "the active controller did not respond within {ASK_LIMIT:?} ({reason}); check that a majority of the controllers is running"
            ))
        })
    }
}

async fn call(port: &Port, node: NodeId, request: Bytes) -> Result<RelayResponse, RpcError> {
    // A release that does not know the channel closes the connection if a request has bytes.
    match BALANCE.call(&port.peers, node, &None, ASK_LIMIT).await {
        Ok(_) => {}
        Err(error) if error.is_unknown_channel() => {
            return Ok(Some(Err(format!(
                "the active controller, node {node}, runs an older release, which balances only the number of partitions and \
                 does not support this request; upgrade all controllers first"
            ))));
        }
        Err(error) => return Err(error),
    }
    match BALANCE.call_encoded(&port.peers, node, request, ASK_LIMIT).await {
        Err(RpcError::InvalidResponse(error)) => {
            Ok(Some(Err(format!("cannot parse the response of node {node}: {error}"))))
        }
        response => response.map(Option::flatten),
    }
}

fn serve(port: &Port, admin: Arc<BalanceAdmin>) {
    BALANCE.serve(&port.listener, admin, |admin, _, request| async move {
        let Some(request) = request else { return Ok(None) };
        Ok(Some(match admin.nodes.quorum.status().role {
            Role::Leader => admin.answer(request).await,
            _ => None,
        }))
    });
}

/// Adds the routes of `aquifer balance`.
pub(super) fn handlers(router: Router, operations: &BalanceOperations) -> Router {
    router
        .route(routes::BALANCE, operations, |it, _| async move { Ok(it.status(MAX_HISTORY_LOADS).await?) })
        .route(routes::BALANCE_PLAN, operations, |it, _| async move {
            Ok(it.query::<BalancePlan>(BalanceRequest::Plan).await?)
        })
        .route(routes::PAUSE_BALANCE, operations, |it, _| async move { Ok(it.set_paused(true).await?) })
        .route(routes::RESUME_BALANCE, operations, |it, _| async move { Ok(it.set_paused(false).await?) })
        .route(routes::UNPIN, operations, unpin)
}

/// The body is a JSON array of partition indexes. An empty array stands for all partitions.
async fn unpin(operations: BalanceOperations, call: Call) -> Result<UnpinReport, Reply> {
    let partitions = serde_json::from_slice(call.body()).map_err(|error| {
        Reply::error(StatusCode::BAD_REQUEST, format!("expected an array of partition indexes: {error}"))
    })?;
    Ok(operations.change(BalanceRequest::Unpin { topic: call.parameter, partitions }).await?)
}
