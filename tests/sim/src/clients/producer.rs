use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{AllocateProducerIds, Outcome};
use aquifer_partition::{AppendError, AppendRequest, LookupError, Unsettled};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_types::{NodeId, ProducerId};
use bytes::BytesMut;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Guess, RecordId, TOPIC, back_off, call};
use crate::checkers::Observation;
use crate::event;
use crate::planted::Planted;
use crate::process::Process;
use crate::world::World;

/// How long a node lets a producer wait for a partition that is being opened or handed over.
const HOLD_LIMIT: Duration = Duration::from_secs(1);
/// Records in a batch at most.
const BATCH_RECORDS: u64 = 4;

/// An idempotent producer of one partition that sends each batch until it is acknowledged.
pub(crate) struct Producer {
    world: Arc<World>,
    number: u64,
    partition: i32,
    leader: Guess,
    next_record: u64,
    next_sequence: i32,
    producer_id: i64,
    /// The highest leader epoch that has acknowledged a batch. Clients never return to a leader of an earlier
    /// epoch.
    known_epoch: i32,
}

/// The acknowledgement of a batch.
struct Acknowledged {
    base_offset: i64,
    last_offset: i64,
    leader_epoch: i32,
    duplicate: bool,
}

enum Refusal {
    Lookup(LookupError),
    Append(AppendError, i32),
    Unsettled(Unsettled),
}

impl Producer {
    pub(crate) fn new(world: &Arc<World>, number: u64, partition: i32) -> Self {
        let leader = Guess(world.any_node());
        Self {
            world: world.clone(),
            number,
            partition,
            leader,
            next_record: 0,
            next_sequence: 0,
            producer_id: -1,
            known_epoch: 0,
        }
    }

    /// Sends batches until `enough` is set, and exits when the last batch is acknowledged.
    pub(crate) async fn run(mut self, enough: watch::Receiver<bool>) {
        self.init().await;
        while !*enough.borrow() {
            let random = &self.world.random;
            let records = 1 + random.below(BATCH_RECORDS);
            let filling = match random.below(20) {
                0 => 30_000,
                1..5 => 2_000,
                _ => 20,
            };
            let filling = usize::try_from(random.below(filling)).expect("small");
            self.send(records, filling).await;
            let pause = self.world.random.below(self.world.scenario.pause_ms);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Gets a producer id.
    pub(crate) async fn init(&mut self) {
        self.producer_id = match self.world.scenario.planted {
            Some(Planted::SharedProducerId) => 7,
            _ => self.allocate_producer_id().await,
        };
    }

    async fn allocate_producer_id(&mut self) -> i64 {
        loop {
            let answer = call(&self.world, self.leader.0, |process: Arc<Process>| async move {
                let (node, broker_epoch) = (process.node, process.epoch);
                process.metadata.propose(AllocateProducerIds { node, broker_epoch, count: 1 }).await
            });
            match answer.await {
                Ok(Ok(Outcome::ProducerIds { first: ProducerId(id), .. })) => return id,
                _ => self.leader.after(&self.world, None),
            }
            back_off(&self.world).await;
        }
    }

    /// Sends one batch until it is acknowledged, and returns the node that acknowledged it. `None` follows a violation.
    pub(crate) async fn send(&mut self, records: u64, filling: usize) -> Option<NodeId> {
        let random = &self.world.random;
        let ids: Vec<RecordId> = (0..records)
            .map(|at| RecordId { producer: self.number, number: self.next_record + at })
            .collect();
        let mut sequence = self.next_sequence;
        if self.world.scenario.planted == Some(Planted::ReusedSequence) && random.below(100) == 0 {
            sequence = (sequence - i32::try_from(records).expect("a few")).max(0);
        }
        let mut marked = true;
        let mut attempt = 0;
        let sent = self.world.trace.elapsed();
        let acknowledged = loop {
            attempt += 1;
            let batch = self.batch(&ids, filling, marked.then_some(sequence));
            let (index, node) = (self.partition, self.leader.0);
            let early = self.world.scenario.planted == Some(Planted::EarlyAnswer);
            let answer = call(&self.world, node, move |process| append(process, index, batch, early)).await;
            let (first, last) = (ids[0], ids[ids.len() - 1]);
            match answer {
                Ok(Ok(acknowledged)) => {
                    event!(
                        self.world.trace,
                        "producer {}: {TOPIC}-{index} {first}..={last} acknowledged by node {node} at {}..={} in leader epoch {}{}",
                        self.number,
                        acknowledged.base_offset,
                        acknowledged.last_offset,
                        acknowledged.leader_epoch,
                        if acknowledged.duplicate { ", a duplicate" } else { "" },
                    );
                    break acknowledged;
                }
                Ok(Err(Refusal::Lookup(error))) => {
                    event!(
                        self.world.trace,
                        "producer {}: node {node} refuses {first}..={last}: {error}",
                        self.number
                    );
                    self.leader.after(&self.world, Some(&error));
                }
                Ok(Err(Refusal::Append(error, leader_epoch))) => {
                    event!(
                        self.world.trace,
                        "producer {}: node {node} refuses {first}..={last}: {error}",
                        self.number
                    );
                    match error {
                        AppendError::NotLeader
                        | AppendError::BehindRefused { .. }
                        | AppendError::Storage(_) => {
                            self.leader.after(&self.world, None);
                        }
                        AppendError::Full(_) | AppendError::NotEnoughReplicas { .. } => {}
                        _ if leader_epoch < self.known_epoch => self.leader.after(&self.world, None),
                        error => {
                            let text =
                                format_args!("{TOPIC}-{index} {first}..={last}, attempt {attempt}: {error}");
                            self.world.trace.violation("a retriable refusal", text);
                            return None;
                        }
                    }
                }
                Ok(Err(Refusal::Unsettled(error))) => {
                    event!(
                        self.world.trace,
                        "producer {}: node {node} does not know of {first}..={last}: {error}",
                        self.number
                    );
                    self.leader.after(&self.world, None);
                }
                Err(lost) => {
                    event!(
                        self.world.trace,
                        "producer {}: no answer from node {node} to {first}..={last}: {lost:?}",
                        self.number
                    );
                    self.leader.after(&self.world, None);
                    marked = self.world.scenario.planted != Some(Planted::UnmarkedRetry);
                }
            }
            back_off(&self.world).await;
        };
        self.world.observe(&Observation::Acknowledged {
            partition: self.partition,
            base_offset: acknowledged.base_offset,
            last_offset: acknowledged.last_offset,
            records: &ids,
            leader_epoch: acknowledged.leader_epoch,
            duplicate: acknowledged.duplicate,
        });
        let offsets = acknowledged.base_offset..acknowledged.last_offset + 1;
        self.world.outage().note_batch(self.partition, sent, offsets);
        self.known_epoch = self.known_epoch.max(acknowledged.leader_epoch);
        self.next_record += records;
        self.next_sequence += i32::try_from(records).expect("a few");
        Some(self.leader.0)
    }

    fn batch(&self, ids: &[RecordId], filling: usize, sequence: Option<i32>) -> BytesMut {
        let mut builder = BatchBuilder::new(Compression::None);
        if let Some(sequence) = sequence {
            builder = builder.producer(self.producer_id, 0, sequence);
        }
        for id in ids {
            let value = id.value(filling);
            builder.push(NewRecord {
                timestamp_ms: crate::world::NOON_MS,
                value: Some(&value),
                ..NewRecord::default()
            });
        }
        builder.build()
    }
}

/// Imitates the Produce handler for one batch with acks=all.
async fn append(
    process: Arc<Process>,
    index: i32,
    batch: BytesMut,
    early: bool,
) -> Result<Acknowledged, Refusal> {
    let topic = process.metadata.image().topic_by_name(TOPIC).map(|topic| topic.id);
    let topic = topic.ok_or(Refusal::Lookup(LookupError::UnknownTopic))?;
    if process.partitions.holds_any() {
        let _ = timeout(HOLD_LIMIT, process.partitions.appendable(topic, index)).await;
    }
    let partition = process.partitions.get_for_append(topic, index).map_err(Refusal::Lookup)?;
    let request = AppendRequest::client();
    let leader_epoch = partition.leader_epoch();
    let refused = |error| Refusal::Append(error, leader_epoch);
    let appended = partition.append(batch, &request).map_err(refused)?;
    if !early {
        appended.ticket.wait().await.map_err(Refusal::Unsettled)?;
    }
    Ok(Acknowledged {
        base_offset: appended.base_offset,
        last_offset: appended.last_offset,
        leader_epoch,
        duplicate: appended.duplicate,
    })
}
