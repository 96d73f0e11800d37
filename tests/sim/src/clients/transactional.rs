use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::partition_for;
use aquifer_image::{CreateTopic, Image};
use aquifer_partition::{Admitted, AppendError, AppendRequest, LookupError, Unsettled};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_transactions::{
    Partitions, Producer as Identity, Protocol, TRANSACTIONS_TOPIC, TransactionError,
};
use aquifer_types::{NodeId, TopicId};
use bytes::BytesMut;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::transactional_offsets::{OffsetCommit, group_partition};
use super::{Guess, NoAnswer, RecordId, back_off, call};
use crate::checkers::{Fate, Observation};
use crate::event;
use crate::lagging;
use crate::late_epochs;
use crate::planted::Planted;
use crate::process::Process;
use crate::world::World;

/// The topic that transactional producers write to.
pub(crate) const TRANSFERS: &str = "transfers";
/// The partition count of [`TRANSFERS`].
pub(crate) const TRANSFERS_PARTITIONS: i32 = 3;
/// Partitions of `__transaction_state`.
const COORDINATORS: u32 = 2;
/// `transaction.timeout.ms`
const TRANSACTION_LIMIT_MS: i32 = 6_000;
/// The percentage of transactions that their producer aborts.
const ABORTED_PERCENT: u64 = 25;
/// The maximum number of batches per transaction, and of records per batch.
const BATCHES: u64 = 4;
const BATCH_RECORDS: u64 = 3;
/// How long a node lets a producer wait for a partition that is being opened or handed over.
const HOLD_LIMIT: Duration = Duration::from_secs(1);

/// A transactional producer that writes to all partitions of [`TRANSFERS`], one transaction after the other.
pub(crate) struct TransactionalProducer {
    world: Arc<World>,
    number: u64,
    transactional_id: String,
    protocol: Protocol,
    coordinator: Guess,
    leaders: BTreeMap<i32, Guess>,
    next_record: u64,
    /// Next sequence of each partition in the present epoch.
    sequences: BTreeMap<i32, i32>,
    identity: Option<Identity>,
    open: Option<OpenTransaction>,
}

/// How far a transaction has come, so that it can continue in a restored cluster.
struct OpenTransaction {
    /// The number of its first record.
    first: u64,
    /// The partition and the records of a batch that is not acknowledged yet.
    unsent: Option<(i32, Vec<RecordId>)>,
    /// Whether EndTxn commits it, once that is decided.
    commit: Option<bool>,
}

/// Why a batch was rejected.
enum Refusal {
    Lookup(LookupError),
    Coordinator(TransactionError),
    Append(AppendError),
    Unsettled(Unsettled),
}

impl TransactionalProducer {
    pub(crate) fn new(world: &Arc<World>, number: u64) -> Self {
        Self {
            world: world.clone(),
            number,
            transactional_id: format!("transfers-{number}"),
            protocol: if world.random.below(2) == 0 { Protocol::One } else { Protocol::Two },
            coordinator: Guess(world.any_node()),
            leaders: (0..TRANSFERS_PARTITIONS).map(|index| (index, Guess(world.any_node()))).collect(),
            next_record: 0,
            sequences: BTreeMap::new(),
            identity: None,
            open: None,
        }
    }

    /// Writes transactions until `enough`, and ends with the last one.
    pub(crate) async fn run(&mut self, enough: watch::Receiver<bool>) {
        while !*enough.borrow() {
            self.identity = match self.identity {
                Some(identity) if late_epochs::is_past_the_end(&self.world, identity) => {
                    self.transactional_id = format!("transfers-{}-{}", self.number, self.next_record);
                    None
                }
                Some(identity) => self.transact(identity).await,
                None => Some(self.init_producer_id().await),
            };
            let pause = self.world.random.below(self.world.scenario.pause_ms);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// The transaction that was open when [`run`](Self::run) was cancelled. It can only be committed if EndTxn was sent for that.
    pub(crate) fn interrupted(&self) -> Option<Observation<'static>> {
        let open = self.open.as_ref()?;
        let fate = if open.commit == Some(true) { Fate::Unknown } else { Fate::Aborted };
        Some(Observation::Ended {
            producer: self.number,
            first: open.first,
            last: self.next_record - 1,
            fate,
        })
    }

    /// Continues the interrupted transaction in another cluster, as a client does that has only noticed a long outage.
    pub(crate) async fn resume(&mut self, world: &Arc<World>) {
        self.world = world.clone();
        let (Some(identity), Some(open)) = (self.identity, self.open.take()) else { return };
        let is_whole = match &open.unsent {
            Some((index, ids)) => self.send(identity, *index, ids).await,
            None => open.commit != Some(false),
        };
        self.identity = self.conclude(identity, open.first, is_whole, open.commit).await;
    }

    /// Sends InitProducerId. The new epoch fences all requests that are still in flight.
    async fn init_producer_id(&mut self) -> Identity {
        self.sequences.clear();
        let is_late = self.world.scenario.first_epoch > 0;
        let timeout_ms = if is_late { late_epochs::TIMEOUT_MS } else { TRANSACTION_LIMIT_MS };
        loop {
            let id = self.transactional_id.clone();
            let asked =
                self.ask(|process| async move { process.transactions.init(&id, timeout_ms, None).await });
            if let Ok(Ok(identity)) = asked.await {
                return identity;
            }
            back_off(&self.world).await;
        }
    }

    /// Runs one transaction. Returns the identity for the next transaction, if the producer may continue.
    async fn transact(&mut self, identity: Identity) -> Option<Identity> {
        let first = self.next_record;
        let mut is_whole = true;
        let follows_barrier = self.number == 0 && lagging::wait_for_barrier(&self.world).await;
        for batch in 0..=self.world.random.below(BATCHES) {
            let index = i32::try_from(self.world.random.below(3)).expect("a few") % TRANSFERS_PARTITIONS;
            // The slow broker leads partition 0, and has not cut it yet.
            let index = if follows_barrier { 0 } else { index };
            let records = 1 + self.world.random.below(BATCH_RECORDS);
            let ids: Vec<_> = (self.next_record..self.next_record + records)
                .map(|number| RecordId { producer: self.number, number })
                .collect();
            self.next_record += records;
            self.open = Some(OpenTransaction { first, unsent: Some((index, ids.clone())), commit: None });
            is_whole = self.send(identity, index, &ids).await;
            self.open = Some(OpenTransaction { first, unsent: None, commit: None });
            if !is_whole {
                break;
            }
            if batch == 0 {
                late_epochs::stall(&self.world, identity).await;
            }
        }
        self.conclude(identity, first, is_whole, None).await
    }

    /// Ends the transaction whose batches were sent. `decided` is the outcome that an earlier EndTxn has requested.
    async fn conclude(
        &mut self,
        identity: Identity,
        first: u64,
        is_whole: bool,
        decided: Option<bool>,
    ) -> Option<Identity> {
        let is_whole = is_whole && (decided.is_some() || self.add_offset(identity).await);
        let commit = decided.unwrap_or_else(|| is_whole && self.world.random.below(100) >= ABORTED_PERCENT);
        self.open = Some(OpenTransaction { first, unsent: None, commit: Some(commit) });
        let next = self.end(identity, commit).await;
        self.open = None;
        let fate = match (next, commit) {
            (None, _) => Fate::Unknown,
            (Some(_), true) => Fate::Committed,
            (Some(_), false) => Fate::Aborted,
        };
        let last = self.next_record - 1;
        event!(self.world.trace, "producer {}: transaction {first}..={last} is {fate:?}", self.number);
        self.world.observe(&Observation::Ended { producer: self.number, first, last, fate });
        if next != Some(identity) {
            self.sequences.clear();
        }
        // After an error, the next sequences are unknown unless the abort has raised the epoch.
        next.filter(|next| is_whole || *next != identity)
    }

    /// Sends one batch until it is acknowledged. False if the transaction has to be aborted.
    async fn send(&mut self, identity: Identity, index: i32, ids: &[RecordId]) -> bool {
        let partitions = Partitions::from([(TRANSFERS.to_owned(), [index].into())]);
        if self.protocol == Protocol::One && !self.join(identity, &partitions).await {
            return false;
        }
        let sequence = self.sequences.get(&index).copied().unwrap_or(0);
        let mut leader = self.leaders[&index];
        loop {
            let (node, id, partitions) = (leader.0, self.transactional_id.clone(), partitions.clone());
            let (batch, joins) = (self.batch(identity, ids, sequence), self.protocol == Protocol::Two);
            let ignores_pause = !joins && self.world.scenario.planted == Some(Planted::UnpausedBegin);
            let answer = call(&self.world, node, move |process| async move {
                let verifies = !ignores_pause || process.streams.wait_for_cut().now_or_never().is_some();
                append(&process, index, batch, (&id, identity), verifies.then_some(partitions), joins).await
            });
            let refusal = match answer.await {
                Ok(Ok(())) => break,
                Ok(Err(refusal)) => refusal,
                Err(NoAnswer::Undelivered | NoAnswer::Lost) => {
                    leader.after(&self.world, None);
                    back_off(&self.world).await;
                    continue;
                }
            };
            match refusal {
                Refusal::Lookup(error) => leader.after(&self.world, Some(&error)),
                Refusal::Append(AppendError::Full(_) | AppendError::NotEnoughReplicas { .. })
                | Refusal::Coordinator(
                    TransactionError::ConcurrentTransactions
                    | TransactionError::NotCoordinator
                    | TransactionError::LoadInProgress
                    | TransactionError::NotAvailable,
                ) => {}
                Refusal::Append(
                    AppendError::NotLeader | AppendError::BehindRefused { .. } | AppendError::Storage(_),
                ) => leader.after(&self.world, None),
                Refusal::Unsettled(error) => {
                    event!(self.world.trace, "producer {}: {} is in doubt: {error}", self.number, ids[0]);
                    leader.after(&self.world, None);
                }
                Refusal::Append(error) => return self.trace_refusal(index, ids, &error),
                Refusal::Coordinator(error) => return self.trace_refusal(index, ids, &error),
            }
            back_off(&self.world).await;
        }
        self.leaders.insert(index, leader);
        self.sequences.insert(index, sequence + i32::try_from(ids.len()).expect("a few"));
        true
    }

    /// In a restore scenario, adds the number of the next record to the transaction, as a group's offset of the partition with the
    /// producer's number. False if the transaction has to be aborted.
    async fn add_offset(&mut self, identity: Identity) -> bool {
        if self.world.scenario.disaster.is_none() {
            return true;
        }
        let joins = self.protocol == Protocol::Two;
        if !joins && !self.join(identity, &group_partition()).await {
            return false;
        }
        let partition = i32::try_from(self.number).expect("a few");
        let offset = self.next_record.cast_signed();
        OffsetCommit { transactional_id: &self.transactional_id, identity, joins, partition, offset }
            .send(&self.world)
            .await
    }

    fn trace_refusal(&self, index: i32, ids: &[RecordId], error: &dyn std::fmt::Display) -> bool {
        event!(self.world.trace, "producer {}: {TRANSFERS}-{index} refuses {}: {error}", self.number, ids[0]);
        false
    }

    /// AddPartitionsToTxn. False if the transaction has to be aborted.
    async fn join(&mut self, identity: Identity, partitions: &Partitions) -> bool {
        loop {
            let (id, partitions) = (self.transactional_id.clone(), partitions.clone());
            let asked =
                self.ask(|process| async move { process.transactions.join(&id, identity, partitions).await });
            match asked.await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) if !passes(error) => return false,
                Ok(Err(_)) | Err(_) => back_off(&self.world).await,
            }
        }
    }

    /// Retries EndTxn until the outcome is known, and returns the identity for the next transaction. Returns
    /// `None` if the coordinator ended the transaction first, or if it never began.
    async fn end(&mut self, identity: Identity, commit: bool) -> Option<Identity> {
        loop {
            let (id, protocol) = (self.transactional_id.clone(), self.protocol);
            let asked =
                self.ask(
                    |process| async move { process.transactions.end(&id, identity, commit, protocol).await },
                );
            match asked.await {
                Ok(Ok(next)) => return Some(next),
                Ok(Err(error)) if !passes(error) => {
                    event!(
                        self.world.trace,
                        "producer {}: its transaction is not ended: {error}",
                        self.number
                    );
                    return None;
                }
                Ok(Err(_)) | Err(_) => back_off(&self.world).await,
            }
        }
    }

    /// Sends a request to the coordinator, and looks the coordinator up again after a rejection.
    async fn ask<T, F: Future<Output = Result<T, TransactionError>>>(
        &mut self,
        ask: impl FnOnce(Arc<Process>) -> F,
    ) -> Result<Result<T, TransactionError>, NoAnswer> {
        let answer = call(&self.world, self.coordinator.0, ask).await;
        if !matches!(answer, Ok(Ok(_))) {
            let image = self.world.process(self.world.any_node()).map(|process| process.metadata.image());
            let found = image.and_then(|image| coordinator(&image, &self.transactional_id));
            self.coordinator = Guess(found.unwrap_or_else(|| self.world.any_node()));
        }
        answer
    }

    fn batch(&self, identity: Identity, ids: &[RecordId], sequence: i32) -> BytesMut {
        let mut builder = BatchBuilder::new(Compression::None)
            .producer(identity.id, identity.epoch, sequence)
            .transactional();
        for id in ids {
            let value = id.value(20);
            builder.push(NewRecord {
                timestamp_ms: crate::world::NOON_MS,
                value: Some(&value),
                ..NewRecord::default()
            });
        }
        builder.build()
    }
}

/// Whether the same request may succeed later.
pub(super) fn passes(error: TransactionError) -> bool {
    matches!(
        error,
        TransactionError::ConcurrentTransactions
            | TransactionError::NotCoordinator
            | TransactionError::LoadInProgress
            | TransactionError::NotAvailable
    )
}

/// Imitates the Produce handler for one transactional batch with acks=all.
async fn append(
    process: &Process,
    index: i32,
    batch: BytesMut,
    (id, identity): (&str, Identity),
    to_verify: Option<Partitions>,
    joins: bool,
) -> Result<(), Refusal> {
    let topic = process.metadata.image().topic_by_name(TRANSFERS).map(|topic| topic.id);
    let topic = topic.ok_or(Refusal::Lookup(LookupError::UnknownTopic))?;
    if process.partitions.holds_any() {
        let _ = timeout(HOLD_LIMIT, process.partitions.appendable(topic, index)).await;
    }
    let partition = process.partitions.get_for_append(topic, index).map_err(Refusal::Lookup)?;
    let mut admitted = process.partitions.verification_guard();
    if let Some(partitions) = to_verify.filter(|_| !partition.has_transaction(identity.id, identity.epoch)) {
        let asked = process.transactions.admit(id, identity, partitions, joins).await;
        admitted = asked.map_err(Refusal::Coordinator)?;
    }
    let request = AppendRequest {
        admitted: Some(Admitted { at: admitted, own_epoch: joins }),
        ..AppendRequest::client()
    };
    let appended = partition.append(batch, &request).map_err(Refusal::Append)?;
    appended.ticket.wait().await.map_err(Refusal::Unsettled)
}

/// The node that FindCoordinator would return.
fn coordinator(image: &Image, id: &str) -> Option<NodeId> {
    let topic = image.topic_by_name(TRANSACTIONS_TOPIC)?;
    image.partition(topic.id, partition_for(id, COORDINATORS))?.leader
}

/// The topics that transactions need.
pub(crate) fn transaction_topics(world: &World) -> [CreateTopic; 2] {
    let topic = |number: u128, name: &str, partitions: u32, config: (&str, &str)| CreateTopic {
        name: name.to_owned(),
        id: TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | number << 64)),
        replication_factor: 1,
        configs: vec![(config.0.to_owned(), config.1.to_owned())],
        leaders: (0..partitions).map(|_| world.first_node()).collect(),
    };
    [
        topic(2, TRANSFERS, TRANSFERS_PARTITIONS.unsigned_abs(), ("retention.ms", "-1")),
        topic(3, TRANSACTIONS_TOPIC, COORDINATORS, ("cleanup.policy", "compact")),
    ]
}
