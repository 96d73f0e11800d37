//! Consumers of many partitions whose backlog does not fit into one response.

use std::ops::Range;
use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreFaults, StoreLatency, StoreOptions};
use aquifer_record::BatchHeader;
use aquifer_runtime::{Clock, Random};
use aquifer_stream::StreamsConfig;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use tokio::time::sleep;
use uuid::Uuid;

use crate::client::{Client, batch, fetch, produce};
use crate::node::{NOW_MS, Node, Setup};

pub(crate) const PARTITIONS: i32 = 100;
pub(crate) const UPLOADS: u64 = 16;
const VALUE_BYTES: usize = 500;

/// A node that keeps no uploaded records in its log cache, and whose store answers after 10 ms.
pub(crate) fn setup(block_cache_bytes: u64) -> (Setup, SimulatedStore) {
    let (clock, _) = Clock::simulated(NOW_MS);
    let store = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
    store.set_latency(StoreLatency { get: Duration::from_millis(10), put: Duration::ZERO });
    let (attached, _) = store.attach(&StoreOptions::default(), clock, Random::seeded(2));
    let upload_age = Duration::from_secs(1);
    let streams =
        StreamsConfig { upload_age, log_cache_bytes: 0, block_cache_bytes, ..StreamsConfig::default() };
    (Setup { store: Some(attached), streams, ..Setup::default() }, store)
}

/// Appends one record to these partitions of the topic `t`.
pub(crate) async fn append(client: &mut Client, partitions: Range<i32>) {
    let mut request = produce(9, "t", Uuid::nil(), 0, -1, batch(&[&"x".repeat(VALUE_BYTES)]));
    let data = &mut request.topic_data[0].partition_data;
    *data = partitions.map(|index| data[0].clone().with_index(index)).collect();
    let response = client.call(9, &request).await;
    assert!(response.responses[0].partition_responses.iter().all(|partition| partition.error_code == 0));
}

/// Writes uploads with one record of each partition.
pub(crate) async fn write_backlog(client: &mut Client) {
    for _ in 0..UPLOADS {
        append(client, 0..PARTITIONS).await;
        sleep(Duration::from_secs(2)).await;
    }
}

async fn start_with_backlog(setup: Setup) -> Node {
    let node = Node::start_as(setup).await;
    node.client().create("t", PARTITIONS).await;
    write_backlog(&mut node.client()).await;
    node
}

/// Requests its partitions in a fixed order that differs from their order in the objects.
struct Consumer {
    client: Client,
    version: i16,
    request: FetchRequest,
    offsets: Vec<i64>,
    batch_bytes: usize,
}

impl Consumer {
    /// The limits are numbers of batches.
    fn new(node: &Node, version: i16, response_limit: i32, partition_limit: i32) -> Self {
        let batch_bytes = batch(&[&"x".repeat(VALUE_BYTES)]).len();
        let mut request =
            fetch(version, "t", Uuid::nil(), 0).with_max_bytes(response_limit * batch_bytes as i32);
        let partitions = &mut request.topics[0].partitions;
        let first = partitions[0].clone().with_partition_max_bytes(partition_limit * batch_bytes as i32);
        *partitions = (0..PARTITIONS).map(|at| first.clone().with_partition(at * 37 % PARTITIONS)).collect();
        Self { client: node.client(), version, request, offsets: vec![0; PARTITIONS as usize], batch_bytes }
    }

    async fn fetch(&mut self, times: i32) {
        for _ in 0..times {
            for partition in &mut self.request.topics[0].partitions {
                partition.fetch_offset = self.offsets[partition.partition as usize];
            }
            let response = self.client.call(self.version, &self.request).await;
            if response.session_id != 0 {
                self.request.session_id = response.session_id;
                self.request.session_epoch += 1;
            }
            let mut bytes = 0;
            for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
                assert_eq!(partition.error_code, 0);
                let offset = &mut self.offsets[partition.partition_index as usize];
                for batch in partition.records.iter().flat_map(|records| records.chunks(self.batch_bytes)) {
                    assert_eq!(BatchHeader::parse(batch).expect("it is whole").base_offset, *offset);
                    (*offset, bytes) = (*offset + 1, bytes + batch.len());
                }
            }
            assert!(bytes <= self.request.max_bytes as usize, "{bytes} bytes");
        }
    }

    #[track_caller]
    fn assert_all_at(&self, offset: u64) {
        assert_eq!(self.offsets, [offset as i64; PARTITIONS as usize]);
    }
}

#[tokio::test(start_paused = true)]
async fn every_partition_is_served_once_before_any_is_served_twice() {
    for log_cache_bytes in [0, 32 << 20] {
        let (mut setup, store) = setup(0);
        setup.streams.log_cache_bytes = log_cache_bytes;
        let node = start_with_backlog(setup).await;
        for (version, session_epoch, isolation_level) in [(4, -1, 0), (12, -1, 1), (12, 0, 0)] {
            let (mut consumer, before) = (Consumer::new(&node, version, 100, 4), store.traffic().gets);
            (consumer.request.session_epoch, consumer.request.isolation_level) =
                (session_epoch, isolation_level);
            for round in 1..=4 {
                consumer.fetch(4).await;
                consumer.assert_all_at(4 * round);
            }
            // One for the index, and one for each quarter of the partitions.
            let gets = store.traffic().gets - before;
            assert!(gets <= 5 * UPLOADS, "{gets} GETs");
        }
        // Each batch exceeds the limit of its partition, so a response has only one.
        let mut consumer = Consumer::new(&node, 12, 1, 0);
        consumer.fetch(PARTITIONS).await;
        consumer.assert_all_at(1);
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn batches_above_the_limit_of_their_partition_are_not_fetched_for_every_response() {
    let (setup, store) = setup(0);
    let node = start_with_backlog(setup).await;
    let (mut consumer, before) = (Consumer::new(&node, 12, 1_000, 0), store.traffic().read_bytes);
    consumer.fetch(PARTITIONS).await;
    consumer.assert_all_at(1);
    let (read, upload) = (store.traffic().read_bytes - before, store.traffic().written_bytes / UPLOADS);
    assert!(read < 20 * upload, "{read} bytes were read for an upload of {upload} bytes");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cached_and_stored_partitions_get_half_of_a_response_each() {
    let node = start_with_backlog(setup(0).0).await;
    for _ in 0..4 {
        append(&mut node.client(), 0..50).await;
    }
    let mut consumer = Consumer::new(&node, 12, 20, 1);
    consumer.offsets[..50].fill(UPLOADS as i64);
    consumer.fetch(5).await;
    assert_eq!(consumer.offsets, [[UPLOADS as i64 + 1; 50], [1; 50]].concat());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_cached_partition_leaves_half_of_a_response_to_stored_partitions() {
    let node = start_with_backlog(setup(0).0).await;
    for _ in 0..40 {
        append(&mut node.client(), 0..1).await;
    }
    let mut consumer = Consumer::new(&node, 12, 32, 32);
    consumer.offsets.fill(UPLOADS as i64);
    consumer.offsets[1] = 0;
    consumer.fetch(1).await;
    assert_eq!(consumer.offsets[..2], [UPLOADS as i64 + 16, 16]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cached_and_stored_batches_take_turns_if_only_one_fits() {
    let node = start_with_backlog(setup(0).0).await;
    append(&mut node.client(), 0..50).await;
    let mut consumer = Consumer::new(&node, 12, 1, 1);
    consumer.offsets[..50].fill(UPLOADS as i64);
    consumer.fetch(30).await;
    assert!(consumer.offsets[..50].contains(&(UPLOADS as i64 + 1)));
    assert!(consumer.offsets[50..].contains(&1));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_read_from_the_store_continues_in_the_log_cache() {
    let node = start_with_backlog(setup(0).0).await;
    append(&mut node.client(), 0..PARTITIONS).await;
    let mut consumer = Consumer::new(&node, 12, 10_000, 1_000);
    consumer.fetch(1).await;
    consumer.assert_all_at(UPLOADS + 1);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_slower_than_a_fetch_serves_every_partition_without_a_cache() {
    let (setup, store) = setup(0);
    let node = start_with_backlog(setup).await;
    store.set_latency(StoreLatency { get: Duration::from_millis(1_200), put: Duration::ZERO });
    let mut consumer = Consumer::new(&node, 12, 400, 16);
    // Five fetches wait for the indexes, and three for each quarter of the partitions.
    consumer.fetch(5 + 4 * 3).await;
    consumer.assert_all_at(UPLOADS);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_is_reported_although_the_store_is_slow() {
    let (setup, store) = setup(0);
    let node = start_with_backlog(setup).await;
    store.objects().keys().filter(|key| key.contains("data/")).for_each(|key| store.remove(key));
    store.set_latency(StoreLatency { get: Duration::from_millis(200), put: Duration::ZERO });
    let (mut client, mut codes) = (node.client(), Vec::new());
    for _ in 0..10 {
        codes.push(client.fetch("t", 0).await.error_code);
    }
    assert!(codes.contains(&ResponseError::CorruptMessage.code()), "{codes:?}");
    node.stop().await;
}
