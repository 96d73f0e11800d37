//! The Kafka clients of a link scenario, and the comparison of both logs with their acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_kafka_client::{
    At, Client, ClientError, Compression, Consumer, ProducedRecord, Producer, TopicPartition, accepted,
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
use super::{PROGRESS, STEP_LIMIT, Violation, forbid};
use crate::clients::TOPIC;
use crate::event;
use crate::world::{NOON_MS, World};

const SAME_LOG: &str = "both clusters have the same committed records";
pub(super) const ACKNOWLEDGED: &str = "an acknowledged record is at its offset";
const ONCE: &str = "a record is in the log once";
pub(super) const ATOMIC: &str =
    "a transaction is visible completely if it was committed, and not at all if it was aborted";
const SEQUENCES: &str = "a producer that retries in order gets no sequence error and no fatal error";
const POSITIONS: &str = "a group continues at its position on the other cluster";

const GROUP: &str = "billing";
const TRANSACTIONAL_ID: &str = "transfers";
const TRANSACTION_TIMEOUT_MS: i32 = 3_000;
const MAX_IN_FLIGHT: i32 = 5;
const REQUEST_TIMEOUT_MS: i32 = 3_000;
const PAUSE_MS: u64 = 200;

pub(super) type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
pub(super) type Offsets = BTreeMap<TopicPartition, i64>;
/// The value at each partition and offset.
pub(super) type Log = BTreeMap<(i32, i64), u64>;

/// An acknowledged record outside a transaction.
#[derive(Debug)]
pub(super) struct Acknowledged {
    pub(super) at: (i32, i64),
    pub(super) value: u64,
    pub(super) writer: Writer,
    pub(super) time_ms: i64,
}

/// The producers that write one batch at a time are replaced after an error, so each has a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Writer {
    OnSource(u64),
    Local(u64),
    Pipelined,
}

#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) producer_id: i64,
    pub(super) written: Log,
    /// Whether it was committed, if that is known.
    outcome: Option<bool>,
}

impl Transaction {
    /// Whether the committed records agree with the outcome. `values` are those of `log`.
    pub(super) fn is_atomic(&self, log: &Log, values: &BTreeSet<u64>) -> bool {
        let is_whole = self.written.iter().all(|(at, value)| log.get(at) == Some(value));
        let is_absent = self.written.values().all(|value| !values.contains(value));
        self.outcome.map_or(is_whole || is_absent, |committed| if committed { is_whole } else { is_absent })
    }
}

pub(super) struct Clients<'a> {
    world: &'a World,
    /// The clients of the source and of the local cluster.
    clients: [Client; 2],
    last_value: AtomicU64,
    pub(super) acknowledged: Mutex<Vec<Acknowledged>>,
    pub(super) transactions: Mutex<Vec<Transaction>>,
}

impl<'a> Clients<'a> {
    pub(super) fn new(worlds: [&'a Arc<World>; 2]) -> Self {
        let clients = worlds.map(|world| {
            let mut config = client_config(world, Ipv4Addr::LOCALHOST.into(), Arc::default());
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
        self.acknowledged.lock().iter().filter(|it| it.at.0 == partition).map(|it| it.at.1).max()
    }

    /// Writes through both clusters until `enough`. The producer on the source does not stop for a promotion.
    pub(super) async fn run(&self, enough: &watch::Receiver<bool>) {
        let produce = |cluster: usize| async move {
            while !*enough.borrow() {
                let result = self.produce(cluster, || !*enough.borrow()).await;
                event!(self.world.trace, "a producer of cluster {cluster} ends: {result:?}");
                if let Some(code) = result.err().and_then(|error| error.code())
                    && cluster == 1
                    && !code.is_retriable()
                {
                    self.world.trace.violation(SEQUENCES, format_args!("{code:?}"));
                }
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
        self.produce(1, || false).await.map_err(|error| error.to_string())
    }

    async fn pause(&self) {
        sleep(Duration::from_millis(self.world.random.below(PAUSE_MS))).await;
    }

    /// Records that are created later have higher values.
    pub(super) fn last_value(&self) -> u64 {
        self.last_value.load(Ordering::Relaxed)
    }

    fn acknowledge(&self, writer: Writer, at: (i32, i64), value: u64) {
        self.acknowledged.lock().push(Acknowledged { at, value, writer, time_ms: self.world.now_ms() });
    }

    fn next_value(&self) -> u64 {
        self.last_value.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn places(&self) -> Vec<TopicPartition> {
        (0..self.world.scenario.partitions).map(|index| TopicPartition::new(TOPIC, index)).collect()
    }

    async fn produce(&self, cluster: usize, continues: impl Fn() -> bool) -> Result<(), ClientError> {
        let mut producer = Producer::new(&self.clients[cluster], TOPIC, Compression::None).await?;
        let writer = [Writer::OnSource, Writer::Local][cluster](self.last_value());
        loop {
            let values: Vec<u64> = (0..=self.world.random.below(3)).map(|_| self.next_value()).collect();
            let record = |value: &u64| ProducedRecord {
                timestamp_ms: NOON_MS,
                value: Some(Bytes::copy_from_slice(&value.to_be_bytes())),
                ..ProducedRecord::default()
            };
            let written =
                producer.send(None, &values.iter().map(record).collect::<Vec<_>>()).await?.remove(0);
            for (offset, value) in (written.offset..).zip(values) {
                self.acknowledge(writer, (written.partition, offset), value);
            }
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
                    return self.acknowledge(Writer::Pipelined, (place.partition, result.base_offset), value);
                };
                let text = format!("sequence {sequence} of {place}: {code:?}: {:?}", result.error_message);
                event!(self.world.trace, "{text}");
                if !code.is_retriable() {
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
        // A failover reports producers, so each transaction needs its own.
        let loses_source = self.world.scenario.loses_source();
        let suffix = if loses_source { self.next_value().to_string() } else { String::new() };
        let id = TransactionalId(format!("{TRANSACTIONAL_ID}{suffix}").into());
        let (_, coordinator) = client.transaction_coordinator(&id).await?;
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
        if loses_source {
            self.pause().await;
        }
        let request = EndTxnRequest::default().with_transactional_id(id).with_committed(commit);
        let request =
            request.with_producer_id(producer.producer_id).with_producer_epoch(producer.producer_epoch);
        let is_known = client.to(&coordinator, &request).await.is_ok_and(|it| it.error_code == 0);
        let outcome = (is_known || !commit).then_some(commit);
        self.transactions.lock().push(Transaction { producer_id: producer.producer_id.0, written, outcome });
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
        if let Some(record) = self.acknowledged.lock().iter().find(|it| log.get(&it.at) != Some(&it.value)) {
            return Err((ACKNOWLEDGED, format!("{record:?} is missing")));
        }
        let values = distinct_values(&log)?;
        forbid(ATOMIC, self.transactions.lock().iter().find(|it| !it.is_atomic(&log, &values)))
    }
}

pub(super) fn distinct_values(log: &Log) -> Result<BTreeSet<u64>, Violation> {
    let mut values = BTreeSet::new();
    forbid(ONCE, log.iter().find(|(_, value)| !values.insert(**value))).map(|()| values)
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
pub(super) async fn read(client: &Client, ends: &Offsets) -> Fallible<Log> {
    let mut consumer =
        Consumer::new(client, ends.keys().map(|place| (place.clone(), 0)).collect()).committed_only();
    let mut log = Log::new();
    read_on(&mut consumer, ends, &mut log).await.map(|()| log)
}

/// Adds a consumer's records to `log` until it has reached `ends`.
pub(super) async fn read_on(consumer: &mut Consumer<'_>, ends: &Offsets, log: &mut Log) -> Fallible {
    let deadline = Instant::now() + STEP_LIMIT;
    while consumer.positions().iter().any(|(place, position)| *position < ends[place]) {
        if Instant::now() > deadline {
            return Err(format!("it ends at {:?} instead of {ends:?}", consumer.positions()).into());
        }
        for record in consumer.poll().await? {
            let value = u64::from_be_bytes(record.value.unwrap_or_default()[..].try_into()?);
            log.insert((record.partition, record.offset), value);
        }
    }
    Ok(())
}
