//! Forwards LeaveGroup requests and leave heartbeats to the current coordinator.
//!
//! A closing client sends such a request only once, and does not look for another coordinator. Without
//! forwarding, the group would wait for the client's session to expire.

use std::time::Duration;

use aquifer_peer::codec::Json;
use aquifer_peer::{Listener, Peers, Rpc, channels};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use crate::{DetailedError, GroupError, Groups, LeaveHeartbeat, LeaveRequest, LeaveResponse, event::Request};

/// How long to search for the coordinator. A closing client waits for 30 s.
const LIMIT: Duration = Duration::from_secs(5);
/// The timeout of one forwarded request.
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// The pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// A request that brokers pass on to the coordinator.
trait Forwarded: Serialize + DeserializeOwned + Send + Sync + 'static {
    type Output: Serialize + DeserializeOwned + Send;
    type Error: Serialize + DeserializeOwned + Send + Clone + From<GroupError> + Into<GroupError>;
    const RPC: Rpc<Json<Self>, Json<Outcome<Self>>>;

    fn group_id(&self) -> &str;

    /// Handles the request on this node.
    fn run(&self, groups: &Groups) -> impl Future<Output = Outcome<Self>> + Send;
}

type Outcome<R> = Result<<R as Forwarded>::Output, <R as Forwarded>::Error>;

impl Forwarded for LeaveRequest {
    type Output = Vec<crate::MemberLeft>;
    type Error = GroupError;
    const RPC: Rpc<Json<Self>, Json<Outcome<Self>>> = Rpc::on(&channels::GROUP_LEAVING);

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn run(&self, groups: &Groups) -> LeaveResponse {
        groups.leave_here(self.clone()).await
    }
}

impl Forwarded for LeaveHeartbeat {
    type Output = ();
    type Error = DetailedError;
    /// Every release that can enable groups with epochs knows this channel.
    const RPC: Rpc<Json<Self>, Json<Outcome<Self>>> = Rpc::on(&channels::GROUP_LEAVE_HEARTBEATS);

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn run(&self, groups: &Groups) -> Result<(), DetailedError> {
        groups.request(&self.group_id, Request::LeaveHeartbeat(self.clone())).await.map(drop)
    }
}

impl Groups {
    /// LeaveGroup, here or on the broker that coordinates the group by now.
    pub async fn leave(&self, request: LeaveRequest) -> LeaveResponse {
        self.run_anywhere(&request).await
    }

    /// A leave heartbeat, here or on the broker that coordinates the group by now. The caller has checked the protocol's feature.
    pub(crate) async fn leave_by_heartbeat(&self, request: LeaveHeartbeat) -> Result<(), DetailedError> {
        self.run_anywhere(&request).await
    }

    /// Starts to serve the requests that other brokers forward.
    pub(crate) fn serve_leaving(&self, listener: &Listener) {
        self.serve::<LeaveRequest>(listener);
        self.serve::<LeaveHeartbeat>(listener);
    }

    fn serve<R: Forwarded>(&self, listener: &Listener) {
        R::RPC.serve(
            listener,
            self.clone(),
            |groups, _, request| async move { Ok(request.run(&groups).await) },
        );
    }

    async fn run_anywhere<R: Forwarded>(&self, request: &R) -> Outcome<R> {
        let first = request.run(self).await;
        match &self.peers {
            Some(peers) if is_elsewhere::<R>(&first) && self.can_forward(request.group_id()) => {
                timeout(LIMIT, self.forward_to_coordinator(peers, request)).await.unwrap_or(first)
            }
            _ => first,
        }
    }

    async fn forward_to_coordinator<R: Forwarded>(&self, peers: &Peers, request: &R) -> Outcome<R> {
        loop {
            let left = match self.leader_of(request.group_id()) {
                Some(node) if node != self.node => {
                    R::RPC.call(peers, node, request, CALL_LIMIT).await.unwrap_or_else(|reason| {
                        tracing::debug!(%node, %reason, "could not forward a leave request to the group coordinator");
                        Err(GroupError::NotCoordinator.into())
                    })
                }
                Some(_) => request.run(self).await,
                None => Err(GroupError::NotCoordinator.into()),
            };
            if !is_elsewhere::<R>(&left) {
                return left;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Whether a retry may succeed, on another broker or later on this one.
fn is_elsewhere<R: Forwarded>(left: &Outcome<R>) -> bool {
    let error: Option<GroupError> = left.as_ref().err().cloned().map(Into::into);
    matches!(error, Some(GroupError::NotCoordinator | GroupError::CoordinatorLoadInProgress))
}
