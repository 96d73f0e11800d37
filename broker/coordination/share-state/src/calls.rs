//! Calls to the share coordinators of this broker and of other brokers.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use aquifer_coordinator::Coordinator;
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Listener, Peers, Rpc, channels};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::NodeId;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::ShareStateError;
use crate::operation::{Request, Response};
use crate::shard::ShareStateShard;

/// The responses are in the order of the requests.
const REQUESTS: Rpc<Requests, Responses> = Rpc::on(&channels::SHARE_STATE);
type Requests = PackedMap<Vec<Request>>;
type Responses = PackedMap<Vec<Response>>;

/// The number of small requests that fit in one call, even with the longest group ids.
const REQUESTS_PER_CALL: usize = 256;
/// Further callers wait until the queue has capacity.
const QUEUE: usize = 4_096;
/// Further requests stay in the queue, and are then sent in larger calls.
const CALLS_IN_FLIGHT: usize = 4_096;

/// The shards of this broker.
#[derive(Debug, Clone)]
pub(crate) struct Local {
    pub(crate) coordinator: Coordinator<ShareStateShard>,
    pub(crate) limit: Duration,
}

impl Local {
    /// Executes a request if this broker coordinates its key.
    pub(crate) async fn execute(&self, request: Request) -> Response {
        if !request.is_valid() {
            return Err(ShareStateError::InvalidRequest);
        }
        let key = request.key.to_string();
        let response = timeout(self.limit, self.coordinator.ask(&key, request)).await;
        response.map_err(|_| ShareStateError::NotAvailable)??
    }

    pub(crate) fn serve(&self, listener: &Listener) {
        REQUESTS.serve(listener, self.clone(), |local, _, requests| async move {
            Ok(join_all(requests.into_iter().map(|request| local.execute(request))).await)
        });
    }
}

#[derive(Debug)]
struct Queued {
    request: Request,
    reply: oneshot::Sender<Response>,
}

/// Sends requests to other brokers. Concurrent requests to one broker travel in one call, but no request waits for another to arrive.
#[derive(Debug, Clone)]
pub(crate) struct Remote(mpsc::Sender<(NodeId, Queued)>);

impl Remote {
    pub(crate) fn start(peers: Peers, limit: Duration, tasks: &TaskGroup) -> Self {
        let (sender, mut queue) = mpsc::channel(QUEUE);
        let stopping = tasks.stopping().clone();
        tasks.spawn("share-state-calls", OnEnd::Continue, async move {
            let mut calls = FuturesUnordered::new();
            let mut queued = Vec::with_capacity(REQUESTS_PER_CALL);
            loop {
                tokio::select! {
                    biased;
                    () = stopping.cancelled() => break,
                    Some(()) = calls.next() => {}
                    taken = queue.recv_many(&mut queued, REQUESTS_PER_CALL), if calls.len() < CALLS_IN_FLIGHT => {
                        if taken == 0 {
                            break;
                        }
                        for (node, requests) in into_calls(queued.drain(..)) {
                            calls.push(call(&peers, node, requests, limit));
                        }
                    }
                }
            }
            Ok::<_, Infallible>(())
        });
        Self(sender)
    }

    pub(crate) async fn execute(&self, node: NodeId, request: Request) -> Response {
        let (reply, response) = oneshot::channel();
        self.0.send((node, Queued { request, reply })).await.map_err(|_| ShareStateError::NotAvailable)?;
        response.await.unwrap_or(Err(ShareStateError::NotAvailable))
    }
}

/// Groups the small requests by broker. Each large request gets a call of its own, so that no call exceeds the channel's limit.
fn into_calls(queued: impl Iterator<Item = (NodeId, Queued)>) -> Vec<(NodeId, Vec<Queued>)> {
    let (mut calls, mut small) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (node, queued) in queued.filter(|(_, queued)| !queued.reply.is_closed()) {
        match queued.request.is_small() {
            true => small.entry(node).or_default().push(queued),
            false => calls.push((node, vec![queued])),
        }
    }
    calls.extend(small);
    calls
}

/// If the call fails, the replies are dropped, which their callers report as `NotAvailable`.
async fn call(peers: &Peers, node: NodeId, queued: Vec<Queued>, limit: Duration) {
    let (requests, replies): (Vec<_>, Vec<_>) =
        queued.into_iter().map(|queued| (queued.request, queued.reply)).unzip();
    match REQUESTS.call(peers, node, &requests, limit).await {
        Ok(responses) => {
            for (reply, response) in replies.into_iter().zip(responses) {
                // The caller may have reached its time limit.
                let _ = reply.send(response);
            }
        }
        Err(reason) => tracing::debug!(%node, %reason, "the share coordinator did not respond"),
    }
}

#[cfg(test)]
mod tests {
    use aquifer_peer::codec::Codec as _;
    use aquifer_types::TopicId;
    use uuid::Uuid;

    use super::*;
    use crate::batches::tests::batch;
    use crate::operation::{Operation, Outcome};
    use crate::{DeliveryState, MAX_BATCHES, ShareKey, StateWrite};

    fn write(batches: usize) -> Request {
        let write = StateWrite {
            state_epoch: i32::MAX,
            leader_epoch: i32::MAX,
            start_offset: i64::MAX,
            delivery_complete_count: i32::MAX,
            batches: vec![batch(1 << 60, 1 << 60, DeliveryState::Acknowledged, i16::MAX); batches],
        };
        let key = ShareKey::new("g".repeat(16 * 1024), TopicId(Uuid::from_u128(1)), 0);
        Request { key, operation: Operation::Write(write) }
    }

    #[test]
    fn the_largest_calls_fit_in_the_channel() {
        assert!(write(32).is_small() && !write(33).is_small());
        for requests in [vec![write(32); REQUESTS_PER_CALL], vec![write(2 * MAX_BATCHES)]] {
            let bytes = Requests::encode(&requests);
            assert!(bytes.len() <= channels::SHARE_STATE.max_bytes, "{}", bytes.len());
            assert_eq!(Requests::decode(bytes), Ok(requests));
        }
        let responses: Vec<Response> =
            vec![Ok(Outcome::Done), Ok(Outcome::Summary(None)), Err(ShareStateError::TooLarge)];
        assert_eq!(Responses::decode(Responses::encode(&responses)), Ok(responses));
    }

    #[test]
    fn small_requests_to_one_broker_share_a_call() {
        let mut receivers = Vec::new();
        let queued = [(1, 1), (2, 1), (1, 100), (1, 1)].map(|(node, batches)| {
            let (reply, receiver) = oneshot::channel();
            receivers.push(receiver);
            (NodeId(node), Queued { request: write(batches), reply })
        });
        let calls = into_calls(queued.into_iter());
        let sizes: Vec<_> = calls.iter().map(|(node, requests)| (node.0, requests.len())).collect();
        assert_eq!(sizes, [(1, 1), (1, 2), (2, 1)]);
    }
}
