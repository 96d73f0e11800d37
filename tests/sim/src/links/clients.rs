//! The Kafka clients of a link scenario, and the comparison of both logs with their acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_kafka_client::{
    At, Client, Compression, Consumer, ProducedRecord, Producer, TopicPartition, accepted,
};
use aquifer_record::{BatchBuilder, NewRecord};
use bytes::Bytes;
use futures::future::{join_all, join4};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, ProduceRequest, ProduceResponse, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::wiring::client_config;
use super::{PROGRESS, STEP_LIMIT, Violation};
use crate::clients::TOPIC;
use crate::event;
use crate::world::{NOON_MS, World};

const SAME_LOG: &str = "both clusters have the same committed records";
const ACKNOWLEDGED: &str = "an acknowledged record is at its offset";
const ONCE: &str = "a record is in the log once";
const ATOMIC: &str =
    "a transaction is visible completely if it was committed, and not at all if it was aborted";
const SEQUENCES: &str = "a producer that retries in order gets no sequence error";
const POSITIONS: &str = "a group continues at its position on the other cluster";

const GROUP: &str = "billing";
const TRANSACTIONAL_ID: &str = "transfers";
const TRANSACTION_TIMEOUT_MS: i32 = 3_000;
const MAX_IN_FLIGHT: i32 = 5;
const REQUEST_TIMEOUT_MS: i32 = 3_000;
const PAUSE_MS: u64 = 200;

type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
/// The value at each partition and offset.
type Log = BTreeMap<(i32, i64), u64>;

pub(super) struct Clients<'a> {
    world: &'a World,
    /// The clients of the source and of the local cluster.
    clients: [Client; 2],
    last_value: AtomicU64,
    acknowledged: Mutex<Vec<((i32, i64), u64)>>,
    /// The records of each transaction, and whether it was committed, if that is known.
    transactions: Mutex<Vec<(Log, Option<bool>)>>,
}

impl<'a> Clients<'a> {
    pub(super) fn new(worlds: [&'a Arc<World>; 2]) -> Self {
        let clients = worlds.map(|world| {
            let mut config = client_config(world, Ipv4Addr::LOCALHOST.into());
            config.options.api_timeout = Duration::from_secs(20);
            Client::new(&config).expect("the configuration is valid")
        });
        let (acknowledged, transactions) = Default::default();
        Self { world: worlds[1], clients, last_value: AtomicU64::new(0), acknowledged, transactions }
    }

    pub(super) fn source(&self) -> &Client {
        &self.clients[0]
    }

    pub(super) fn local(&self) -> &Client {
        &self.clients[1]
    }

    pub(super) fn last_acknowledged(&self, partition: i32) -> Option<i64> {
        self.acknowledged.lock().iter().filter(|(at, _)| at.0 == partition).map(|(at, _)| at.1).max()
    }

    /// Writes through both clusters until `enough`. The producer on the source does not stop for a promotion.
    pub(super) async fn run(&self, enough: &watch::Receiver<bool>) {
        let produce = |cluster: usize| async move {
            while !*enough.borrow() {
                let result = self.produce(&self.clients[cluster], || !*enough.borrow()).await;
                event!(self.world.trace, "a producer of cluster {cluster} ends: {result:?}");
                self.pause().await;
            }
        };
        let transact = async {
            while !*enough.borrow() {
                let result = self.transact(&self.clients[self.world.random.below(2) as usize]).await;
                event!(self.world.trace, "a transaction ends: {result:?}");
                self.pause().await;
                self.pause().await;
            }
        };
        let pipelines = self.places().into_iter().map(|place| async move {
            while let Err(error) = self.produce_pipelined(&place, enough).await {
                event!(self.world.trace, "the producer of {place} cannot start: {error}");
                self.pause().await;
            }
        });
        join4(produce(0), produce(1), transact, join_all(pipelines)).await;
    }

    /// Writes through the local cluster, which must be possible in every stable state.
    pub(super) async fn write_once(&self) -> Result<(), String> {
        self.produce(&self.clients[1], || false).await.map_err(|error| error.to_string())
    }

    async fn pause(&self) {
        sleep(Duration::from_millis(self.world.random.below(PAUSE_MS))).await;
    }

    fn next_value(&self) -> u64 {
        self.last_value.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn places(&self) -> Vec<TopicPartition> {
        (0..self.world.scenario.partitions).map(|index| TopicPartition::new(TOPIC, index)).collect()
    }

    async fn produce(&self, client: &Client, continues: impl Fn() -> bool) -> Fallible {
        let mut producer = Producer::new(client, TOPIC, Compression::None).await?;
        loop {
            let values: Vec<u64> = (0..=self.world.random.below(3)).map(|_| self.next_value()).collect();
            let record = |value: &u64| ProducedRecord {
                timestamp_ms: NOON_MS,
                value: Some(Bytes::copy_from_slice(&value.to_be_bytes())),
                ..ProducedRecord::default()
            };
            let written =
                producer.send(None, &values.iter().map(record).collect::<Vec<_>>()).await?.remove(0);
            self.acknowledged.lock().extend((written.offset..).map(|at| (written.partition, at)).zip(values));
            if !continues() {
                return Ok(());
            }
            self.pause().await;
        }
    }

    /// An idempotent producer of the local cluster with several batches in flight. After a sequence error, librdkafka would raise its
    /// epoch and duplicate the batches that are stored but not acknowledged.
    async fn produce_pipelined(&self, place: &TopicPartition, enough: &watch::Receiver<bool>) -> Fallible {
        let client = &self.clients[1];
        let producer = client.any(&InitProducerIdRequest::default().with_transactional_id(None)).await?;
        accepted("the producer id", producer.error_code, None)?;
        let (mut unacknowledged, mut next) = (BTreeMap::new(), 0);
        while !*enough.borrow() {
            let end = unacknowledged.keys().next().unwrap_or(&next) + MAX_IN_FLIGHT;
            unacknowledged.extend((next..end).map(|sequence| (sequence, self.next_value())));
            next = end;
            let requests = Vec::from_iter(unacknowledged.iter().map(|(sequence, value)| {
                let batch = BatchBuilder::new(Compression::None);
                one_record(
                    place,
                    batch.producer(producer.producer_id.0, producer.producer_epoch, *sequence),
                    *value,
                )
            }));
            let mut sent = unacknowledged.clone();
            let mut receive = |response: ProduceResponse| {
                let (sequence, value) = sent.pop_first().expect("each request has one response");
                let result = &response.responses[0].partition_responses[0];
                let Some(code) = Code::try_from_code(result.error_code) else {
                    unacknowledged.remove(&sequence);
                    return self.acknowledged.lock().push(((place.partition, result.base_offset), value));
                };
                let text = format!("sequence {sequence} of {place}: {code:?}: {:?}", result.error_message);
                event!(self.world.trace, "{text}");
                if code == Code::OutOfOrderSequenceNumber {
                    self.world.trace.violation(SEQUENCES, format_args!("{text}"));
                }
            };
            let send = async {
                let address = client.leader_address(place).await?;
                client.pipeline(&address).await?.produce(&requests, &mut receive).await
            };
            let result = send.await;
            event!(self.world.trace, "the sequences of {place} before {next} were sent: {result:?}");
            self.pause().await;
            self.pause().await;
        }
        Ok(())
    }

    /// Writes one record to each partition in a transaction, without retries.
    async fn transact(&self, client: &Client) -> Fallible {
        let id = TransactionalId(StrBytes::from_static_str(TRANSACTIONAL_ID));
        let (_, coordinator) = client.transaction_coordinator(TRANSACTIONAL_ID).await?;
        let request = InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
        let producer =
            client.to(&coordinator, &request.with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)).await?;
        accepted("the producer id", producer.error_code, None)?;
        let mut written = Log::new();
        let mut commit = self.world.random.below(3) > 0;
        for place in self.places() {
            let value = self.next_value();
            let batch = BatchBuilder::new(Compression::None)
                .producer(producer.producer_id.0, producer.producer_epoch, 0)
                .transactional();
            let offset = append(client, &place, one_record(&place, batch, value), &id).await;
            event!(self.world.trace, "producer {} writes to {place}: {offset:?}", producer.producer_id.0);
            commit &= offset.is_ok();
            written.insert((place.partition, offset.unwrap_or(-1)), value);
        }
        let request = EndTxnRequest::default().with_transactional_id(id).with_committed(commit);
        let request =
            request.with_producer_id(producer.producer_id).with_producer_epoch(producer.producer_epoch);
        let is_known = client.to(&coordinator, &request).await.is_ok_and(|it| it.error_code == 0);
        self.transactions.lock().push((written, (is_known || !commit).then_some(commit)));
        Ok(())
    }

    /// Moves a group without members to the local cluster and back.
    pub(super) async fn check_positions(&self) -> Result<(), Violation> {
        let ([source, local], place) = (&self.clients, TopicPartition::new(TOPIC, 0));
        let commit = async |client: &Client, offset| {
            let committed = client.commit(GROUP, &[(place.clone(), offset)].into()).await;
            committed.map_err(|error| (PROGRESS, error.to_string()))
        };
        let expect = async |client: &Client, offset| {
            let found = client.committed(GROUP).await.map(|all| all.get(&place).map(|it| it.offset));
            let is_equal = found.as_ref().is_ok_and(|found| *found == Some(offset));
            is_equal.then_some(()).ok_or_else(|| (POSITIONS, format!("{found:?} instead of {offset}")))
        };
        commit(source, 1).await?;
        expect(local, 1).await?;
        commit(local, 2).await?;
        sleep(Duration::from_secs(5)).await;
        expect(source, 2).await
    }

    pub(super) async fn audit(&self) -> Result<(), Violation> {
        let failed =
            |error: Box<dyn Error + Send + Sync>| (PROGRESS, format!("a log cannot be read: {error}"));
        let ends =
            self.source().offsets(&self.places(), At::End).await.map_err(|error| failed(error.into()))?;
        let log = read(&self.clients[0], &ends).await.map_err(failed)?;
        let copy = read(&self.clients[1], &ends).await.map_err(failed)?;
        event!(self.world.trace, "the logs have {} records, and end at {ends:?}", log.len());
        if let Some(record) = log.iter().chain(&copy).find(|(at, _)| log.get(at) != copy.get(at)) {
            return Err((SAME_LOG, format!("only one has {record:?}")));
        }
        if let Some(record) = self.acknowledged.lock().iter().find(|(at, value)| log.get(at) != Some(value)) {
            return Err((ACKNOWLEDGED, format!("{record:?} is missing")));
        }
        let mut values = BTreeSet::new();
        if let Some(record) = log.iter().find(|(_, value)| !values.insert(**value)) {
            return Err((ONCE, format!("{record:?} is a duplicate")));
        }
        for (written, outcome) in self.transactions.lock().iter() {
            let is_whole = written.iter().all(|(at, value)| log.get(at) == Some(value));
            let is_absent = written.values().all(|value| !values.contains(value));
            if !outcome
                .map_or(is_whole || is_absent, |committed| if committed { is_whole } else { is_absent })
            {
                return Err((ATOMIC, format!("{written:?} with the outcome {outcome:?}")));
            }
        }
        Ok(())
    }
}

/// A request with one record.
fn one_record(place: &TopicPartition, mut batch: BatchBuilder, value: u64) -> ProduceRequest {
    batch.push(NewRecord {
        timestamp_ms: NOON_MS,
        value: Some(&value.to_be_bytes()),
        ..NewRecord::default()
    });
    let records = Some(batch.build().freeze());
    let data = PartitionProduceData::default().with_index(place.partition).with_records(records);
    let topic = TopicProduceData::default().with_name(StrBytes::from_static_str(TOPIC).into());
    let request = ProduceRequest::default().with_transactional_id(None).with_acks(-1);
    request.with_timeout_ms(REQUEST_TIMEOUT_MS).with_topic_data(vec![topic.with_partition_data(vec![data])])
}

/// Version 12 adds the partition to the transaction.
async fn append(
    client: &Client,
    place: &TopicPartition,
    request: ProduceRequest,
    id: &TransactionalId,
) -> Fallible<i64> {
    let request = request.with_transactional_id(Some(id.clone()));
    let response = client.to_in_versions(&client.leader_address(place).await?, &request, 12..=12).await?;
    let result = &response.responses[0].partition_responses[0];
    Ok(accepted(place, result.error_code, None).map(|()| result.base_offset)?)
}

/// The committed records before `ends`.
async fn read(client: &Client, ends: &BTreeMap<TopicPartition, i64>) -> Fallible<Log> {
    let mut consumer =
        Consumer::new(client, ends.keys().map(|place| (place.clone(), 0)).collect()).committed_only();
    let (mut log, deadline) = (Log::new(), Instant::now() + STEP_LIMIT);
    while consumer.positions().iter().any(|(place, position)| *position < ends[place]) {
        if Instant::now() > deadline {
            return Err(format!("it ends at {:?} instead of {ends:?}", consumer.positions()).into());
        }
        for record in consumer.poll().await? {
            let value = u64::from_be_bytes(record.value.unwrap_or_default()[..].try_into()?);
            log.insert((record.partition, record.offset), value);
        }
    }
    Ok(log)
}
