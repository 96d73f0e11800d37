//! Forwards admin requests from any node to the active controller.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::Source;
use aquifer_heartbeat::Port;
use aquifer_peer::{Caller, Channel, Class, Declined};
use aquifer_quorum::Role;
use aquifer_types::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::nodes::NodeAdmin;
use super::request::{Action, Answer, Request};

/// Questions about nodes, to the active controller.
pub(crate) const ADMIN: Channel = Channel {
    id: 24,
    name: "admin",
    class: Class::Control,
    max_bytes: 1 << 20,
    in_flight_bytes: 4 << 20,
    in_flight_calls: 16,
};

/// How long the active controller is looked for, its answer included.
pub(super) const ASK_LIMIT: Duration = Duration::from_secs(10);
/// Pause before another controller is asked.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
enum RelayResponse {
    Answer(Result<Answer, String>),
    /// This node is not the active controller. Carries the quorum leader, if known.
    NotActive(Option<NodeId>),
}

/// Answers the other nodes on this controller.
pub(super) fn serve(port: &Port, admin: &Arc<NodeAdmin>) {
    let admin = admin.clone();
    port.listener.serve(&ADMIN, move |_: Caller, request: Bytes| {
        let admin = admin.clone();
        async move {
            let request = serde_json::from_slice(&request).map_err(|error| Declined(error.to_string()))?;
            let response = match admin.quorum.status().role {
                Role::Leader => RelayResponse::Answer(admin.answer(request).await),
                _ => RelayResponse::NotActive(admin.quorum.leader().map(|leader| leader.node)),
            };
            Ok(serde_json::to_vec(&response).expect("texts and numbers always encode").into())
        }
    });
}

/// Asks the active controller, wherever it is.
pub(crate) struct Relay {
    source: Source,
    port: Option<Port>,
    /// On a controller.
    admin: Option<Arc<NodeAdmin>>,
}

impl Relay {
    pub(super) fn new(source: Source, port: Option<Port>, admin: Option<Arc<NodeAdmin>>) -> Self {
        Self { source, port, admin }
    }

    /// The active controller's answer, or why there is none. Asking twice does no harm.
    pub(crate) async fn ask(&self, request: Request) -> Result<Answer, String> {
        let Some(port) = &self.port else {
            return match &self.admin {
                Some(admin) => admin.answer(request).await,
                None => Err("this node has no connection to a controller".to_owned()),
            };
        };
        self.forward(port, request).await?.1
    }

    /// Finds the active controller with a query about `own` that every release answers.
    pub(super) async fn active_controller(&self, port: &Port, own: NodeId) -> Result<NodeId, String> {
        Ok(self.forward(port, Request { node: own, action: Action::Describe }).await?.0)
    }

    /// Returns the active controller and its response.
    async fn forward(
        &self,
        port: &Port,
        request: Request,
    ) -> Result<(NodeId, Result<Answer, String>), String> {
        let bytes: Bytes = serde_json::to_vec(&request).expect("numbers and names always encode").into();
        let deadline = Instant::now() + ASK_LIMIT;
        let (mut hint, mut reason) = (None, "no controller is known yet".to_owned());
        let mut turn = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(format!(
                    "the active controller did not respond within {ASK_LIMIT:?} ({reason}); check that a majority of the controllers is running"
                ));
            }
            if let Some(node) = hint.take().or_else(|| self.likely(turn)) {
                match port.peers.call(node, &ADMIN, bytes.clone(), left).await {
                    Ok(response) => match serde_json::from_slice(&response) {
                        Ok(RelayResponse::Answer(answer)) => return Ok((node, answer)),
                        Ok(RelayResponse::NotActive(leader)) => {
                            reason = format!("node {node} is not the active controller");
                            hint = leader.filter(|leader| *leader != node);
                        }
                        Err(error) => reason = format!("cannot parse the response of node {node}: {error}"),
                    },
                    Err(error) => reason = format!("node {node}: {error}"),
                }
            }
            if hint.is_none() {
                turn += 1;
                sleep(ASK_AGAIN).await;
            }
        }
    }

    /// The leader as this node knows it, or one controller after the other.
    fn likely(&self, turn: usize) -> Option<NodeId> {
        match &self.source {
            Source::Member(quorum) => quorum.leader().map(|leader| leader.node),
            Source::Remote(quorum) => {
                let controllers = quorum.controllers();
                controllers.get(turn % controllers.len().max(1)).copied()
            }
        }
    }
}
