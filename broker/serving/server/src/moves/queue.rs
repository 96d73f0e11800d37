//! The batches of one connection that are on their way to the leaders of their partitions.
//!
//! The queue works in rounds. A round sends the waiting batches with one request for each leader, and the next round starts when all
//! leaders have responded. Returned batches go back to the front of the queue. The batches of a partition thus stay in order however
//! often it moves, and a round trip carries everything that arrived during the previous one. The leader may also be this broker.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_partition::CommitTicket;
use aquifer_runtime::{CancellationToken, OnEnd};
use aquifer_types::NodeId;
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::codec::{self, Batch, Delivery, Position};
use super::{FORWARDING_PERIOD, ForwardError, Key, accepts_forwarding, arrival, is_live};
use crate::errors::ApiError;
use crate::handlers::produce::{self, BatchFailure, forwarded};
use crate::server::Context;

/// The connection reads no further Produce request while its queue holds this many bytes.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// A round takes no further batch once it has this many bytes.
const ROUND_BYTES: usize = 4 << 20;
/// The memory of a queued batch apart from its records, generously.
const BATCH_OVERHEAD_BYTES: usize = 256;
/// The longest pause before returned batches are sent again. A new image ends the pause.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a batch waits for a leader that accepts it, unless its request has a shorter timeout.
const DELIVERY_LIMIT: Duration = Duration::from_secs(10);
/// How long a leader may take to respond, beyond its wait for durability.
const RESPONSE_MARGIN: Duration = Duration::from_secs(10);
/// How long a connection's first batch for a partition that has moved here waits. Its client may have sent earlier batches to the former
/// leader, which must be appended first.
const HEAD_START: Duration = Duration::from_millis(100);
/// How much longer that batch waits at most if it has acks=0, while the former leader forwards a backlog of such batches.
const BACKLOG_LIMIT: Duration = Duration::from_secs(5);
/// How long a partition's batches are not forwarded after one was rejected: those in flight behind it must not overtake its retry.
const REJECTION_WINDOW: Duration = Duration::from_secs(5);
/// Unused partitions are removed whenever the number of partitions is a multiple of this.
const PRUNE_INTERVAL: usize = 1_024;

/// A batch that was appended on this broker has a ticket. Its request waits for durability, so that the queue does not: a client that
/// always has requests in flight would otherwise never empty the queue, and never return to direct appends.
type BatchResult = Result<(Position, Option<CommitTicket>), BatchFailure>;

/// The result of a queued batch.
pub(crate) struct PendingResult(oneshot::Receiver<BatchResult>);

impl PendingResult {
    pub(crate) async fn wait(self) -> BatchResult {
        self.0.await.unwrap_or_else(|_| Err(unknown_outcome("forwarding was interrupted").into()))
    }
}

/// The queue of one connection. Dropping it discards the batches that still wait.
#[derive(Debug, Default)]
pub(crate) struct ForwardQueue {
    shared: Arc<Shared>,
    dropped: CancellationToken,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    pushed: Notify,
    shrunk: Notify,
}

#[derive(Debug, Default)]
struct State {
    has_task: bool,
    waiting: VecDeque<Queued>,
    /// The size of the batches without a result, including those of the current round.
    bytes: usize,
    partitions: HashMap<Key, Usage>,
    /// Whether a batch with acks=0 was ever queued.
    has_unacknowledged: bool,
}

/// How a connection has used its queue for one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The number of batches without a result.
    pub(crate) pending: usize,
    /// The leader epoch in which the connection has already given the former leader its [`HEAD_START`].
    pub(crate) waited_in_epoch: Option<i32>,
    queued_at: Option<Instant>,
    rejected_at: Option<Instant>,
    /// How often the queue gave up a batch. The batches that were queued behind it are then rejected too.
    failures: u64,
}

impl Usage {
    /// Whether the connection queued a batch within the forwarding period.
    pub(crate) fn is_active(&self) -> bool {
        self.queued_at.is_some_and(|at| at.elapsed() < FORWARDING_PERIOD)
    }

    /// Whether the client is about to retry a rejected batch.
    pub(crate) fn was_just_rejected(&self) -> bool {
        self.rejected_at.is_some_and(|at| at.elapsed() < REJECTION_WINDOW)
    }
}

#[derive(Debug)]
struct Queued {
    batch: Batch,
    deadline: Instant,
    /// [`Usage::failures`] when the batch was queued.
    failures: u64,
    result: oneshot::Sender<BatchResult>,
}

impl Queued {
    fn bytes(&self) -> usize {
        BATCH_OVERHEAD_BYTES + self.batch.transactional_id.len() + self.batch.records.len()
    }
}

impl Drop for ForwardQueue {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

impl ForwardQueue {
    /// Queues a batch behind all earlier batches of the connection.
    pub(crate) fn push(&self, context: &Arc<Context>, batch: Batch) -> PendingResult {
        let (result, pending) = oneshot::channel();
        let now = Instant::now();
        let limit = produce::durability_limit(batch.acks, batch.timeout_ms).min(DELIVERY_LIMIT);
        let mut state = self.shared.state.lock();
        state.has_unacknowledged |= batch.acks == 0;
        let usage = state.usage(batch.key);
        usage.pending += 1;
        usage.queued_at = Some(now);
        let queued = Queued { batch, deadline: now + limit, failures: usage.failures, result };
        state.bytes += queued.bytes();
        state.waiting.push_back(queued);
        let had_task = std::mem::replace(&mut state.has_task, true);
        drop(state);
        if !had_task {
            let sender = Sender { context: context.clone(), shared: self.shared.clone() };
            // The task outlives the stop signal, because the connection still waits for its pending responses.
            let dropped = self.dropped.clone();
            context.tasks.spawn("produce forwarding", OnEnd::Continue, async move {
                dropped.run_until_cancelled(sender.run()).await;
                Ok::<(), Infallible>(())
            });
        }
        self.shared.pushed.notify_one();
        PendingResult(pending)
    }

    pub(crate) fn usage(&self, key: Key) -> Usage {
        self.shared.state.lock().partitions.get(&key).copied().unwrap_or_default()
    }

    /// Records that the client was told that this broker does not lead the partition.
    pub(crate) fn note_rejection(&self, key: Key) {
        self.shared.state.lock().usage(key).rejected_at = Some(Instant::now());
    }

    /// Whether the client sends batches with acks=0 that went through this queue.
    pub(crate) fn has_unacknowledged(&self) -> bool {
        self.shared.state.lock().has_unacknowledged
    }

    pub(crate) fn is_full(&self) -> bool {
        self.shared.state.lock().bytes >= MAX_QUEUED_BYTES
    }

    /// Waits until the queue is not full.
    pub(crate) async fn capacity(&self) {
        while self.is_full() {
            self.shared.shrunk.notified().await;
        }
    }
}

impl State {
    fn usage(&mut self, key: Key) -> &mut Usage {
        if self.partitions.len().is_multiple_of(PRUNE_INTERVAL) && !self.partitions.contains_key(&key) {
            self.partitions
                .retain(|_, usage| usage.pending > 0 || usage.is_active() || usage.was_just_rejected());
        }
        self.partitions.entry(key).or_default()
    }

    fn finish(&mut self, queued: Queued, result: BatchResult) {
        self.bytes -= queued.bytes();
        self.usage(queued.batch.key).pending -= 1;
        // The connection may be closing.
        let _ = queued.result.send(result);
    }

    /// Fails a batch so that its client refreshes its metadata, and sends it and its successors again.
    fn give_up(&mut self, queued: Queued, error: ApiError) {
        let usage = self.usage(queued.batch.key);
        usage.failures += 1;
        usage.rejected_at = Some(Instant::now());
        self.finish(queued, Err(error.into()));
    }

    fn next_round(&mut self) -> Vec<Queued> {
        let (mut round, mut bytes) = (Vec::new(), 0);
        while bytes < ROUND_BYTES
            && let Some(queued) = self.waiting.pop_front()
        {
            if queued.failures == self.usage(queued.batch.key).failures {
                bytes += queued.bytes();
                round.push(queued);
            } else {
                self.finish(queued, Err(not_leader("an earlier batch could not be forwarded").into()));
            }
        }
        round
    }
}

/// The task that empties a queue.
struct Sender {
    context: Arc<Context>,
    shared: Arc<Shared>,
}

impl Sender {
    async fn run(self) {
        let mut images = self.context.services.metadata.changes();
        loop {
            let round = self.shared.state.lock().next_round();
            self.shared.shrunk.notify_one();
            if round.is_empty() {
                self.shared.pushed.notified().await;
                continue;
            }
            let image = images.borrow_and_update().clone();
            let mut by_leader: BTreeMap<Option<NodeId>, Vec<Queued>> = BTreeMap::new();
            for mut queued in round {
                let partition = image.partition(queued.batch.key.0, queued.batch.key.1);
                queued.batch.leader_epoch = partition.map_or(arrival::NO_EPOCH, |found| found.leader_epoch.0);
                // The local append reports a deleted partition.
                let leader = partition.map_or(Some(self.context.config.node), |found| found.leader);
                by_leader.entry(leader).or_default().push(queued);
            }
            let deliveries = by_leader.into_iter().map(|(leader, group)| self.deliver(&image, leader, group));
            let returned: Vec<Queued> = join_all(deliveries).await.into_iter().flatten().collect();
            drop(image);
            if !returned.is_empty() {
                for queued in returned.into_iter().rev() {
                    self.shared.state.lock().waiting.push_front(queued);
                }
                if let Ok(Err(_)) = timeout(RETRY_PAUSE, images.changed()).await {
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Sends batches to their leader, and returns those that must be sent again.
    async fn deliver(&self, image: &Arc<Image>, leader: Option<NodeId>, group: Vec<Queued>) -> Vec<Queued> {
        let batches: Vec<Batch> = group.iter().map(|queued| queued.batch.clone()).collect();
        let deliveries = match leader {
            Some(leader) if leader == self.context.config.node => {
                self.wait_for_former_leader(image, &batches).await;
                Ok(forwarded::append(&self.context, &batches).await)
            }
            Some(leader) if is_live(image, leader) && accepts_forwarding(image, leader) => {
                let deliveries = self.forward(leader, &batches).await;
                deliveries.map(|deliveries| deliveries.into_iter().map(|delivery| (delivery, None)).collect())
            }
            _ => Err(ForwardError::NotDelivered("no leader accepts forwarded batches".to_owned())),
        };
        match deliveries {
            Ok(deliveries) => self.complete(group, deliveries),
            Err(error) => self.fail(group, &error),
        }
    }

    /// Lets batches that the client sent to the former leader arrive first, once for each move.
    async fn wait_for_former_leader(&self, image: &Arc<Image>, batches: &[Batch]) {
        let arrived: Vec<&Batch> = {
            let (moves, mut state) = (self.context.moves.up_to(image), self.shared.state.lock());
            let is_first = |batch: &&Batch| {
                moves.expects_forwarded(batch.key)
                    && state.usage(batch.key).waited_in_epoch.replace(batch.leader_epoch)
                        != Some(batch.leader_epoch)
            };
            batches.iter().filter(is_first).collect()
        };
        if !arrived.is_empty() {
            let early = arrived.iter().map(|batch| (batch.key, batch.leader_epoch)).collect();
            arrival::hold(&self.context, early).await;
            sleep(HEAD_START).await;
            let limit = Instant::now() + BACKLOG_LIMIT;
            let must_wait = |batch: &&Batch| batch.acks == 0 && self.context.moves.has_backlog(batch.key);
            while Instant::now() < limit && arrived.iter().any(must_wait) {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn forward(&self, leader: NodeId, batches: &[Batch]) -> Result<Vec<Delivery>, ForwardError> {
        let services = &self.context.services;
        let forwarder = services.forwarder.as_ref().expect("batches are queued only with a forwarder");
        if batches.iter().any(|batch| !produce::is_idempotent(&batch.records)) {
            forwarder.note_dependent_client();
        }
        let waits = batches.iter().map(|batch| produce::durability_limit(batch.acks, batch.timeout_ms));
        let limit = waits.max().unwrap_or_default() + RESPONSE_MARGIN;
        let fenced = async {
            let _ = services.metadata.changes().wait_for(|image| !is_live(image, leader)).await;
        };
        let response = tokio::select! {
            biased;
            response = forwarder.send(leader, codec::encode_request(batches), limit) => response?,
            () = fenced => return Err(ForwardError::Unknown(format!("broker {leader} was fenced"))),
        };
        let deliveries = codec::decode_response(response).filter(|found| found.len() == batches.len());
        let deliveries = deliveries
            .ok_or_else(|| ForwardError::Unknown(format!("broker {leader} sent a malformed response")))?;
        let appended = deliveries.iter().filter(|delivery| matches!(delivery, Delivery::Appended(_)));
        self.context.metrics.forwarded_batches.add(appended.count());
        Ok(deliveries)
    }

    fn complete(&self, group: Vec<Queued>, deliveries: Vec<(Delivery, Option<CommitTicket>)>) -> Vec<Queued> {
        let (mut state, mut returned) = (self.shared.state.lock(), Vec::new());
        for (queued, (delivery, ticket)) in group.into_iter().zip(deliveries) {
            match delivery {
                Delivery::Appended(position) => state.finish(queued, Ok((position, ticket))),
                Delivery::Failed(failure, records) => {
                    state.finish(queued, Err(BatchFailure { failure, records, leader: None }));
                }
                Delivery::Returned if Instant::now() < queued.deadline => returned.push(queued),
                Delivery::Returned => {
                    self.context.metrics.forwarding_failures.add(1);
                    state.give_up(queued, not_leader("the move did not complete in time"));
                }
            }
        }
        returned
    }

    fn fail(&self, group: Vec<Queued>, error: &ForwardError) -> Vec<Queued> {
        debug!(%error, batches = group.len(), "could not forward batches to their leader");
        let (mut state, mut returned) = (self.shared.state.lock(), Vec::new());
        for queued in group {
            // A producer with acks=0 cannot retry, so its batches wait for the leader's successor.
            let waits = queued.batch.acks == 0 && Instant::now() < queued.deadline;
            match error {
                ForwardError::NotDelivered(_) if waits => {
                    returned.push(queued);
                    continue;
                }
                ForwardError::NotDelivered(reason) => state.give_up(queued, not_leader(reason)),
                // Sending the batch again could duplicate it. Only the producer may decide that.
                ForwardError::Unknown(reason) => state.give_up(queued, unknown_outcome(reason)),
            }
            self.context.metrics.forwarding_failures.add(1);
        }
        returned
    }
}

fn not_leader(reason: &str) -> ApiError {
    let message = format!("The partition's leader is changing, and the records were not appended: {reason}.");
    ApiError::new(Code::NotLeaderOrFollower, message)
}

fn unknown_outcome(reason: &str) -> ApiError {
    let message = format!(
        "The records were forwarded to the partition's new leader, and may have been appended: {reason}."
    );
    ApiError::new(Code::RequestTimedOut, message)
}
