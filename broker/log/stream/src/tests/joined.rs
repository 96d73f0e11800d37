//! Reads of many streams together, from a store with a latency and without a usable block cache.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreLatency};
use aquifer_runtime::Random;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::outages::{self, SILENT};
use super::world::{Node, Owner, World, check};
use crate::{FetchDeadline, JoinedLimits, ReadRequest, Stream, StreamsConfig};

const PARTITIONS: usize = 200;
const UPLOADS: u64 = 32;
const RANGES: u64 = PARTITIONS as u64 * UPLOADS;
/// Twice the rate of a broker that writes 100 MB/s in batches of 16 kB.
const RANGES_PER_SECOND: f64 = 12_000.0;

struct Site {
    _world: World,
    store: SimulatedStore,
    node: Node,
    owners: Vec<Arc<Owner>>,
}

impl Site {
    async fn new(configure: impl FnOnce(&mut StreamsConfig)) -> Self {
        let (mut world, store) = outages::world(400, 64 << 20).await;
        let config = &mut world.config;
        (config.upload_bytes, config.block_cache_bytes, config.merge_from) = (1 << 20, 0, 128);
        configure(config);
        let node = world.start().await;
        let topic = node.create_topic("a", PARTITIONS).await;
        let owners = join_all((0..PARTITIONS as i32).map(|partition| node.open(topic, partition))).await;
        Self { _world: world, store, node, owners }
    }

    /// Each upload has one batch of about this percentage of the partitions.
    async fn write(&self, percent: u64, batch_bytes: usize) {
        let random = Random::seeded(1);
        for _ in 0..UPLOADS {
            let written = self.owners.iter().filter(|_| random.below(100) < percent);
            join_all(written.map(|owner| owner.write(1, batch_bytes))).await;
            self.node.streams.flush().await.expect("flushed");
            sleep(Duration::from_millis(250)).await;
        }
        sleep(Duration::from_secs(5)).await;
    }

    /// Lets a group read everything, with the partitions dealt out in turn. Returns the number of ranged reads.
    async fn catch_up(&self, members: usize) -> u64 {
        self.node.empty_caches();
        self.store.set_latency(StoreLatency { get: Duration::from_millis(10), put: Duration::ZERO });
        let (began, before) = (Instant::now(), self.node.streams.stats().fetches);
        let assigned = |member| self.owners.iter().skip(member).step_by(members).map(|it| it.stream.clone());
        join_all((0..members).map(|member| consume(assigned(member).collect()))).await;
        let batches: u64 = self.owners.iter().map(|owner| owner.stream.end()).sum();
        assert!(began.elapsed().as_secs_f64() * RANGES_PER_SECOND < batches as f64, "{:?}", began.elapsed());
        self.node.streams.stats().fetches - before
    }
}

async fn consume(streams: Vec<Stream>) {
    const MAX_BYTES: usize = 320_000;
    let reader = streams[0].id();
    let mut queue: VecDeque<_> = streams.into_iter().map(|it| (it, ReadRequest::new(0, 1 << 20))).collect();
    while !queue.is_empty() {
        let until = Instant::now() + Duration::from_millis(500);
        let deadline = FetchDeadline::new(Instant::now(), until);
        let limits = JoinedLimits { max_bytes: MAX_BYTES, memory_bytes: 8 << 20, deadline, reader };
        let mut bytes = 0;
        for portion in Stream::read_joined(queue.make_contiguous(), limits).await {
            let (stream, mut request) = queue.pop_front().expect("each portion has a request");
            assert!(!portion.is_late);
            for batch in portion.batches.expect("readable") {
                assert_eq!(batch.first, request.offset);
                check(stream.id().get(), &batch);
                (request.offset, bytes) = (batch.end, bytes + batch.payload.len());
            }
            queue.extend((request.offset < stream.end()).then_some((stream, request)));
        }
        assert!((1..=MAX_BYTES).contains(&bytes), "{bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn unmerged_ranges_share_requests_even_if_partitions_are_irregular_or_interleaved() {
    let site = Site::new(|_| {}).await;
    site.write(60, 200).await;
    assert_eq!(site.node.streams.stats().ranges_merged, 0);
    for members in [1, 3] {
        let requests = site.catch_up(members).await;
        assert!(requests <= UPLOADS * (3 + members as u64), "{requests} requests of {members} members");
    }
}

#[tokio::test(start_paused = true)]
async fn spooled_ranges_share_requests() {
    let site = Site::new(|_| {}).await;
    site.store.set_faults(SILENT());
    site.write(100, 200).await;
    assert_eq!(outages::parked(&site.node) as u64, UPLOADS);
    // One for the index, and one for each half of the partitions.
    assert_eq!(site.catch_up(1).await, 3 * UPLOADS);
}

#[tokio::test(start_paused = true)]
async fn merged_and_sealed_ranges_share_requests() {
    let site = Site::new(|config| {
        (config.merge_from, config.seal_from) = (4, 3);
        (config.merged_object_bytes, config.merge_interval) = (1 << 20, Duration::from_secs(1));
    })
    .await;
    site.write(100, 200).await;
    let (stats, image) = (site.node.streams.stats(), site.node.metadata.image());
    assert!(stats.ranges_merged > RANGES / 2 && stats.ranges_sealed > 0, "{stats:?}");
    let requests = site.catch_up(1).await - image.all_manifests().len() as u64;
    assert!(requests <= 2 * UPLOADS, "{requests} requests");
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_pauses_between_late_reads_progresses_with_a_small_cache() {
    let site = Site::new(|config| config.block_cache_bytes = 3 << 20).await;
    site.write(100, 2_000).await;
    site.node.empty_caches();
    site.store.set_latency(StoreLatency { get: Duration::from_millis(600), put: Duration::ZERO });
    let mut requests: Vec<_> =
        site.owners.iter().map(|it| (it.stream.clone(), ReadRequest::new(0, 1 << 20))).collect();
    let reader = requests[0].0.id();
    for _ in 0..60 {
        let until = Instant::now() + Duration::from_millis(500);
        let deadline = FetchDeadline::new(Instant::now(), until);
        let limits = JoinedLimits { max_bytes: 32 << 20, memory_bytes: 32 << 20, deadline, reader };
        let portions = Stream::read_joined(&requests, limits).await;
        for (portion, (_, request)) in portions.into_iter().zip(&mut requests) {
            request.offset =
                portion.batches.expect("readable").last().map_or(request.offset, |batch| batch.end);
        }
        requests.retain(|(stream, request)| request.offset < stream.end());
        sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(requests.len(), 0, "these partitions are still behind");
}
