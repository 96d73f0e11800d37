//! A producer without idempotence, retries or leader hints, which has several requests in flight.

use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{MovePartition, MovePartitions};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use bytes::Bytes;
use futures::future::join;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::checkers::Observation;
use crate::clients::{REQUEST_LIMIT, RecordId, TOPIC, back_off, call, topic_id};
use crate::event;
use crate::world::{NOON_MS, World};

/// The last version of Produce without leader hints.
const VERSION: i16 = 9;
const MAX_IN_FLIGHT: u64 = 8;
/// The longest pause between two requests in flight.
const PAUSE_MS: u64 = 60;
/// The producer refreshes its metadata after this many bursts of requests, or after an error.
const BURSTS: u32 = 15;
/// The partition moves during one in this many bursts.
const MOVE_ONE_IN: u64 = 6;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Writes to a partition until `enough`. Order is promised only within a connection, so each one is another producer to the checkers.
pub(crate) async fn produce(world: Arc<World>, partition: i32, enough: watch::Receiver<bool>) {
    let mut producer = 1_000_000 * (1 + u64::from(partition.unsigned_abs()));
    while !*enough.borrow() {
        back_off(&world).await;
        let leader =
            world.newest_image().and_then(|image| image.partition(topic_id(&world), partition)?.leader);
        let Some(process) = leader.and_then(|leader| world.process(leader)) else { continue };
        let pipe = process.server.as_ref().expect("the run has servers").connect(Ipv4Addr::LOCALHOST.into());
        let (node, dead) = (process.node, process.body.dead.clone());
        drop(process);
        producer += 1;
        let mut connection =
            Connection { world: &world, partition, pipe, next: RecordId { producer, number: 0 } };
        for _ in (0..BURSTS).take_while(|_| !*enough.borrow()) {
            let burst = dead.run_until_cancelled(timeout(REQUEST_LIMIT, connection.burst()));
            let (result, ()) = join(burst, move_sometimes(&world, partition)).await;
            event!(world.trace, "node {node} responds to the batches before {}: {result:?}", connection.next);
            if !matches!(result, Some(Ok(Ok(())))) {
                break;
            }
        }
    }
}

async fn move_sometimes(world: &World, index: i32) {
    if world.outage().is_calm || world.random.below(MOVE_ONE_IN) > 0 {
        return;
    }
    let to = world.any_node();
    let moves = vec![MovePartition { topic: topic_id(world), index, to: Some(to), replicas: None }];
    let moved =
        call(world, to, |process| async move { process.metadata.propose(MovePartitions { moves }).await })
            .await;
    event!(world.trace, "a move of {TOPIC}-{index} to node {to} is requested: {moved:?}");
}

struct Connection<'a> {
    world: &'a World,
    partition: i32,
    pipe: DuplexStream,
    next: RecordId,
}

impl Connection<'_> {
    /// Sends requests with acks=0 and acks=all, and then reads the responses. The last request always has a response.
    async fn burst(&mut self) -> Result<()> {
        let (random, mut awaited) = (&self.world.random, Vec::new());
        for remaining in (0..=random.below(MAX_IN_FLIGHT)).rev() {
            sleep(Duration::from_millis(random.below(PAUSE_MS))).await;
            let acks = if remaining > 0 && random.below(3) == 0 { 0 } else { -1 };
            awaited.extend((acks != 0).then_some(self.next));
            self.send(acks).await?;
        }
        for record in awaited {
            let offset = self.receive().await?;
            self.world.observe(&Observation::Acknowledged {
                partition: self.partition,
                base_offset: offset,
                last_offset: offset,
                records: &[record],
                // The response has no leader epoch.
                leader_epoch: -1,
                duplicate: false,
            });
        }
        Ok(())
    }

    async fn send(&mut self, acks: i16) -> Result<()> {
        let (mut batch, value) = (BatchBuilder::new(Compression::None), self.next.value(0));
        self.next.number += 1;
        batch.push(NewRecord { timestamp_ms: NOON_MS, value: Some(&value), ..NewRecord::default() });
        let data = PartitionProduceData::default()
            .with_index(self.partition)
            .with_records(Some(batch.build().freeze()));
        let topic =
            TopicProduceData::default().with_name(TopicName(TOPIC.into())).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(acks).with_timeout_ms(3_000).with_topic_data(vec![topic]);
        let (header, mut frame) = (RequestHeader::default().with_request_api_version(VERSION), Vec::new());
        header.encode(&mut frame, ProduceRequest::header_version(VERSION)).expect("the header is valid");
        request.encode(&mut frame, VERSION).expect("the request is valid");
        self.pipe.write_u32(frame.len().try_into()?).await?;
        Ok(self.pipe.write_all(&frame).await?)
    }

    /// The offset in the next response.
    async fn receive(&mut self) -> Result<i64> {
        let mut frame = vec![0; self.pipe.read_u32().await? as usize];
        self.pipe.read_exact(&mut frame).await?;
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, ProduceResponse::header_version(VERSION))
            .expect("the header is valid");
        let response = ProduceResponse::decode(&mut frame, VERSION).expect("the response is valid");
        let partition = &response.responses[0].partition_responses[0];
        ResponseError::try_from_code(partition.error_code)
            .map_or(Ok(partition.base_offset), |error| Err(error.into()))
    }
}
