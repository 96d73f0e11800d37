//! The owner task of one partition.
//!
//! The owner selects an event, applies it to the [`Shard`] synchronously, and executes the effects. Writes
//! are pipelined. Only replies wait for the disk, each until all earlier records are durable.

mod checkpoint;
mod load;
mod log;
mod state;

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use aquifer_image::Image;
use aquifer_partition::{AppendError, Partition, Unsettled};
use aquifer_record::{BatchError, Compression};
use aquifer_runtime::{CancellationToken, Clock, Random};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tracing::{info, warn};

use crate::{Effect, Effects, Event, LogRecord, Now, Parts, Refusal, ReplyId, Shard};

use checkpoint::Checkpoint;
use log::{Entry, Log, Reply};
use state::State;

/// The capacity of an owner's request queue, and of its query queue. Further callers wait.
pub(crate) const MAILBOX: usize = 1_024;
/// The maximum number of requests per turn. Their shared writes form one batch.
const REQUESTS_PER_TURN: usize = 256;
/// The number of queries answered after each turn of requests. Without requests, queries are answered as they
/// arrive.
const QUERIES_PER_TURN: usize = 256;
/// The maximum number of batches that are not durable yet. At the limit, requests wait and so form larger
/// batches.
const BATCHES_IN_FLIGHT: usize = 32;

/// Requests that were already queued run before timers, which can take this many turns. Under sustained load,
/// timers run after this many turns anyway.
const TURNS_BEFORE_TIMERS: usize = MAILBOX / REQUESTS_PER_TURN + 1;

/// A request or a query, with the channel for its response.
pub(crate) struct Message<Asked, Answer> {
    pub(crate) asked: Asked,
    pub(crate) reply: Reply<Answer>,
}

/// The incoming queues of an owner task.
pub(crate) struct Inbox<S: Shard> {
    pub(crate) requests: mpsc::Receiver<Message<S::Request, S::Response>>,
    /// Separate from the requests, which are not processed while the disk stalls.
    pub(crate) queries: mpsc::Receiver<Message<S::Query, S::View>>,
}

pub(crate) struct Owner<S: Shard> {
    clock: Clock,
    random: Random,
    inbox: Inbox<S>,
    state: State<S>,
    log: Log<S::Response>,
    checkpoint: Checkpoint,
    /// Writes that share this turn's batch.
    shared: Vec<(Vec<LogRecord>, S::After)>,
    /// The image after each change of topics. The next field is the last image that the shard has seen.
    topics: watch::Receiver<Arc<Image>>,
    seen: Arc<Image>,
    stopping: CancellationToken,
    next_reply: u64,
    /// The time origin of the shard's timers.
    started: Instant,
}

impl<S: Shard> Owner<S> {
    pub(crate) fn new(
        empty: S,
        log: (Arc<Partition>, Compression),
        parts: &Parts,
        mut topics: watch::Receiver<Arc<Image>>,
        inbox: Inbox<S>,
        stopping: CancellationToken,
    ) -> Self {
        let seen = topics.borrow_and_update().clone();
        Self {
            clock: parts.clock.clone(),
            random: parts.random.clone(),
            inbox,
            state: State::new(empty),
            log: Log::new(log.0, log.1),
            checkpoint: Checkpoint::default(),
            shared: Vec::new(),
            topics,
            seen,
            stopping,
            next_reply: 0,
            started: Instant::now(),
        }
    }

    /// Reads the partition and sets `loaded`, then serves until the node stops, or until the mailbox is closed, or the log is dead.
    pub(crate) async fn run(mut self, loaded: Arc<AtomicBool>) {
        let stopping = self.stopping.clone();
        let loading = load::load(&mut self.state, self.log.partition(), &self.clock, &mut self.inbox);
        match stopping.run_until_cancelled(loading).await {
            Some(Ok(bytes)) => self.log.loaded(bytes),
            Some(Err(error)) => {
                // The supervisor starts a new owner after a delay. The store may recover, or a newer release
                // may be able to read the log.
                return warn!(partition = %self.log.name(), "could not load the coordinator state, will retry: {error}");
            }
            None => return,
        }
        loaded.store(true, Ordering::Release);
        let Err(why) = self.serve().await;
        self.log.fail(why);
    }

    /// Returns the error for the callers that are still waiting.
    async fn serve(&mut self) -> Result<Infallible, Refusal> {
        let effects = self.state.shard.loaded(&self.seen, self.now());
        self.perform(effects).await?;
        self.follow_topics().await?;
        let mut requests = Vec::with_capacity(REQUESTS_PER_TURN);
        let mut full_turns = 0;
        loop {
            let may_write = self.log.in_flight() < BATCHES_IN_FLIGHT;
            let wake = self.wake();
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => return Err(Refusal::NotCoordinator),
                durable = self.log.durable(), if self.log.in_flight() > 0 => self.settle(durable)?,
                changed = self.topics.changed(), if may_write => {
                    changed.map_err(|_| Refusal::NotCoordinator)?;
                    self.follow_topics().await?;
                }
                taken = self.inbox.requests.recv_many(&mut requests, REQUESTS_PER_TURN), if may_write => {
                    if taken == 0 {
                        return Err(Refusal::NotCoordinator);
                    }
                    for request in requests.drain(..) {
                        self.receive(request).await?;
                    }
                    self.flush().await?;
                    self.answer_waiting();
                    full_turns = if taken < REQUESTS_PER_TURN { 0 } else { full_turns + 1 };
                    if full_turns < TURNS_BEFORE_TIMERS && full_turns > 0 {
                        continue;
                    }
                    full_turns = 0;
                    self.tick().await?;
                    if self.checkpoint.is_writing() {
                        self.write_slice().await;
                    }
                }
                Some(query) = self.inbox.queries.recv() => self.answer(query),
                // Suspend timers while the disk stalls. Heartbeats wait in the mailbox then, which must not
                // expire any member.
                () = sleep_until(wake.unwrap_or(self.started)), if may_write && wake.is_some() => self.tick().await?,
                () = self.checkpoint.trimmed() => {}
                () = std::future::ready(()), if may_write && self.checkpoint.is_writing() => self.write_slice().await,
            }
            self.checkpoint.next(&self.log, &self.state);
            if self.log.partition().is_closed() {
                return Err(Refusal::NotCoordinator);
            }
        }
    }

    async fn receive(&mut self, message: Message<S::Request, S::Response>) -> Result<(), Refusal> {
        let Message { asked: request, reply } = message;
        self.next_reply += 1;
        let id = ReplyId(self.next_reply);
        self.log.expect(id, reply);
        let shares = S::shares_batch(&request);
        if !shares {
            // A later request on the same connection must see the shared write.
            self.flush().await?;
        }
        let event = Event { request, reply: id, uuid: self.random.uuid() };
        let effects = self.state.shard.apply(event, self.now());
        if shares {
            self.collect(effects);
            return Ok(());
        }
        self.perform(effects).await
    }

    /// Defers the writes to the end of the turn.
    fn collect(&mut self, effects: Effects<S>) {
        for effect in effects {
            match effect {
                Effect::Write { records, after } => self.shared.push((records, after)),
                Effect::Reply { to, response } => self.log.reply(to, response),
                Effect::WriteOpen { .. } | Effect::End { .. } => {
                    unreachable!("what is part of a transaction has a batch of its own")
                }
            }
        }
    }

    async fn flush(&mut self) -> Result<(), Refusal> {
        if self.shared.is_empty() {
            return Ok(());
        }
        let shared = std::mem::take(&mut self.shared);
        let (records, afters): (Vec<_>, Vec<_>) = shared.into_iter().unzip();
        let records: Vec<_> = records.into_iter().flatten().collect();
        let taken = self.write(Entry::Records(&records)).await?;
        for after in afters {
            let effects = self.state.shard.written(after, taken, self.now());
            self.perform(effects).await?;
        }
        Ok(())
    }

    async fn perform(&mut self, effects: Effects<S>) -> Result<(), Refusal> {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let (taken, after) = match effect {
                Effect::Write { records, after } => (self.write(Entry::Records(&records)).await?, after),
                Effect::WriteOpen { producer, records, after } => {
                    (self.write(Entry::Open(producer, &records)).await?, after)
                }
                Effect::End { marker, transaction_version, before, after } => {
                    (self.write(Entry::End(marker, transaction_version, &before)).await?, after)
                }
                Effect::Reply { to, response } => {
                    self.log.reply(to, response);
                    continue;
                }
            };
            let then = self.state.shard.written(after, taken, self.now());
            then.into_iter().rev().for_each(|effect| effects.push_front(effect));
        }
        Ok(())
    }

    /// Appends an entry, and returns its end offset or its rejection. The outer error stops the owner: the
    /// partition has moved, and no client may see the shard's later decisions.
    async fn write(&mut self, entry: Entry<'_>) -> Result<Result<i64, Refusal>, Refusal> {
        let mut again = false;
        loop {
            let partition = Arc::clone(self.log.partition());
            let permit = partition.coordinator_permit().await;
            let appended = self.log.append(entry, self.clock.wall_ms());
            drop(permit);
            let refused = match appended {
                Ok(end) => return Ok(Ok(end)),
                Err(AppendError::NotLeader) if self.log.partition().is_held() => {
                    again = false;
                    self.hand_over().await?;
                    continue;
                }
                // It may have been released since the append. Otherwise the partition or the node's log is closed.
                Err(AppendError::NotLeader) if !again => {
                    again = true;
                    continue;
                }
                Err(AppendError::NotLeader) => return Err(Refusal::NotCoordinator),
                Err(error) => error,
            };
            warn!(partition = %self.log.name(), records = entry.len(), "could not write coordinator records: {refused}");
            return Ok(Err(match refused {
                AppendError::InvalidProducerEpoch { .. } => Refusal::ProducerFenced,
                AppendError::CoordinatorFenced { .. } => Refusal::CoordinatorFenced,
                AppendError::Batch(BatchError::TooLarge { .. }) => Refusal::RecordTooLarge,
                _ => Refusal::NotAvailable,
            }));
        }
    }

    /// Waits during a handover, and fails if the partition has moved. Replies for earlier decisions are still
    /// sent.
    async fn hand_over(&mut self) -> Result<(), Refusal> {
        let since = Instant::now();
        let partition = Arc::clone(self.log.partition());
        let released = partition.released();
        tokio::pin!(released);
        loop {
            tokio::select! {
                () = self.stopping.cancelled() => return Err(Refusal::NotCoordinator),
                () = &mut released => break,
                durable = self.log.durable(), if self.log.in_flight() > 0 => self.settle(durable)?,
                Some(query) = self.inbox.queries.recv() => self.answer(query),
            }
        }
        // Heartbeats are delayed too, so no session may expire meanwhile.
        self.started += since.elapsed();
        if partition.is_closed() { Err(Refusal::NotCoordinator) } else { Ok(()) }
    }

    /// The oldest batch in flight is durable, or never will be.
    fn settle(&mut self, durable: Result<(), Unsettled>) -> Result<(), Refusal> {
        if let Err(error) = durable {
            warn!(partition = %self.log.name(), "the coordinator's partition no longer accepts writes: {error}");
            return Err(Refusal::NotAvailable);
        }
        self.log.release();
        Ok(())
    }

    fn answer_waiting(&mut self) {
        for _ in 0..QUERIES_PER_TURN {
            let Ok(query) = self.inbox.queries.try_recv() else { break };
            self.answer(query);
        }
    }

    fn answer(&self, query: Message<S::Query, S::View>) {
        let view = self.state.shard.run_query(query.asked, self.now());
        // The caller may have been cancelled.
        let _ = query.reply.send(Ok(view));
    }

    async fn tick(&mut self) -> Result<(), Refusal> {
        loop {
            let effects = self.state.shard.tick(self.now());
            if effects.is_empty() {
                return Ok(());
            }
            self.perform(effects).await?;
        }
    }

    async fn follow_topics(&mut self) -> Result<(), Refusal> {
        let after = self.topics.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.seen, after);
        let effects = self.state.shard.topics_changed(&before, &self.seen, self.now());
        self.perform(effects).await
    }

    async fn write_slice(&mut self) {
        let partition = Arc::clone(self.log.partition());
        let _permit = partition.coordinator_permit().await;
        self.checkpoint.write_slice(&self.state, &mut self.log, self.clock.wall_ms());
    }

    /// The shard's next deadline.
    fn wake(&self) -> Option<Instant> {
        let at_ms = self.state.shard.next_ms()?;
        Some(self.started + Duration::from_millis(u64::try_from(at_ms).unwrap_or(0)))
    }

    fn now(&self) -> Now {
        let elapsed_ms = self.started.elapsed().as_millis();
        Now {
            wall_ms: self.clock.wall_ms(),
            expiry_ms: self.clock.expiry_ms(),
            timer_ms: i64::try_from(elapsed_ms).unwrap_or(i64::MAX),
            durable: self.log.partition().high_watermark(),
            checkpoint: self.checkpoint.turns(),
        }
    }
}

impl<S: Shard> Drop for Owner<S> {
    fn drop(&mut self) {
        info!(partition = %self.log.name(), "stopped the coordinator for this partition");
    }
}
