//! LeaveGroup, which clients send once, when they close. They look for no other coordinator, and the group would wait for their sessions.
//! So a broker that does not coordinate the group any more, or not yet, passes it on.

use std::time::Duration;

use aquifer_peer::{Caller, Channel, Class, Declined, Listener, Peers};
use aquifer_types::NodeId;
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use crate::{GroupError, Groups, LeaveRequest, LeaveResponse};

/// Carries it to the coordinator.
const LEAVING: Channel = Channel {
    id: 30,
    name: "group-leaving",
    class: Class::Control,
    max_bytes: 4 << 20,
    in_flight_bytes: 16 << 20,
    in_flight_calls: 1_024,
};

/// All channels of this crate, to be declared to [`Peers::new`].
pub const CHANNELS: [Channel; 1] = [LEAVING];

/// How long a coordinator is looked for. Clients that close wait for half a minute.
const LIMIT: Duration = Duration::from_secs(5);
/// How long one of them may take to answer.
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// Pause before it is looked for again.
const PAUSE: Duration = Duration::from_millis(50);

impl Groups {
    /// LeaveGroup, here or on the broker that coordinates the group by now.
    pub async fn leave(&self, request: LeaveRequest) -> LeaveResponse {
        let first = self.leave_here(request.clone()).await;
        match &self.peers {
            Some(peers) if is_elsewhere(&first) && self.passes_on(&request.group_id) => {
                timeout(LIMIT, self.pass_on(peers, request)).await.unwrap_or(first)
            }
            _ => first,
        }
    }

    /// Answers the other brokers from now on.
    pub(crate) fn serve_leaving(&self, listener: &Listener) {
        let groups = self.clone();
        listener.serve(&LEAVING, move |_: Caller, asked: Bytes| {
            let groups = groups.clone();
            async move { Ok(encode(&groups.leave_here(decode(&asked).map_err(Declined)?).await)) }
        });
    }

    async fn pass_on(&self, peers: &Peers, request: LeaveRequest) -> LeaveResponse {
        loop {
            let left = match self.leader_of(&request.group_id) {
                Some(leader) if leader != self.node => leave_there(peers, leader, &request).await,
                Some(_) => self.leave_here(request.clone()).await,
                None => Err(GroupError::NotCoordinator),
            };
            if !is_elsewhere(&left) {
                return left;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Whether another broker may do it, or this one a moment later.
fn is_elsewhere(left: &LeaveResponse) -> bool {
    matches!(left, Err(GroupError::NotCoordinator | GroupError::CoordinatorLoadInProgress))
}

async fn leave_there(peers: &Peers, node: NodeId, request: &LeaveRequest) -> LeaveResponse {
    let answer = peers.call(node, &LEAVING, encode(request), CALL_LIMIT).await;
    let answer = answer.map_err(|error| error.to_string()).and_then(|answer| decode(&answer));
    answer.unwrap_or_else(|reason| {
        tracing::debug!(%node, reason, "could not forward LeaveGroup to the group coordinator");
        Err(GroupError::NotCoordinator)
    })
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("messages of texts always encode").into()
}

fn decode<M: DeserializeOwned>(bytes: &[u8]) -> Result<M, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}
