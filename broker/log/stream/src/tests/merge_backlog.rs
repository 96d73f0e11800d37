//! Tests of merging under load: lanes, large uploads, and the throttling of producers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreFaults, StoreLatency, StoreOptions};
use aquifer_runtime::Random;
use tokio::time::sleep;

use super::outages::{self, SILENT};
use super::world::{Node, Owner, World};
use crate::{Backpressure, StreamsConfig};

const PARTITIONS: u64 = 10;
const LIMIT: u64 = 100;
const SECOND: Duration = Duration::from_secs(1);

struct Site {
    world: World,
    store: SimulatedStore,
    node: Node,
    owners: Vec<Arc<Owner>>,
}

impl Site {
    async fn new(seed: u64, adjust: fn(&mut StreamsConfig)) -> Self {
        let (mut world, store) = outages::world(seed, 64 << 20).await;
        let options = StoreOptions {
            background_upload_bytes_in_flight: 1 << 30,
            part_bytes: 1 << 20,
            ..StoreOptions::default()
        };
        (world.store, _) = store.attach(&options, world.clock.clone(), Random::seeded(seed));
        let config = &mut world.config;
        (config.merge_from, config.merge_interval, config.max_merge_backlog) = (4, SECOND, Some(LIMIT));
        config.merged_object_bytes = 64 << 10;
        adjust(config);
        let node = world.start().await;
        let (topic, mut owners) = (node.create_topic("a", PARTITIONS as usize).await, Vec::new());
        for partition in 0..PARTITIONS {
            owners.push(node.open(topic, partition as i32).await);
        }
        Self { world, store, node, owners }
    }

    /// Uploads a range of each partition. The object exceeds an eighth of a merged one.
    async fn upload(&self) {
        for owner in &self.owners {
            owner.append(1, 1_000).expect("there is room");
        }
        self.node.streams.flush().await.expect("flushed");
    }

    async fn upload_unthrottled(&self, uploads: usize, pause: Duration) {
        for _ in 0..uploads {
            self.upload().await;
            assert_eq!(self.node.streams.backpressure(), Backpressure::Free);
            sleep(pause).await;
        }
    }

    /// Stalls the merges, and uploads until producers are blocked. Returns their pauses.
    async fn block(&self) -> Vec<Duration> {
        self.store.stall_downloads(true);
        let mut pauses = Vec::new();
        while self.node.streams.try_reserve(1, 1_000).is_some() {
            assert!(pauses.len() as u64 <= 2 * LIMIT / PARTITIONS + 5, "the ranges are not bounded");
            self.upload().await;
            pauses.push(self.node.streams.backpressure().pause());
            sleep(SECOND).await;
        }
        pauses
    }

    async fn check_all(&self) {
        self.node.empty_caches();
        for owner in &self.owners {
            owner.check_all(100_000).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn large_uploads_with_small_ranges_are_merged_once_in_lanes() {
    let site = Site::new(400, |config| (config.merge_from, config.merge_interval) = (32, 60 * SECOND)).await;
    site.upload_unthrottled(32, Duration::ZERO).await;
    let before = site.store.traffic();
    sleep(130 * SECOND).await;
    let (image, after) = (site.node.metadata.image(), site.store.traffic());
    let ranges: Vec<_> = site.owners.iter().flat_map(|owner| image.ranges(owner.stream.id(), 0)).collect();
    let objects: BTreeSet<_> = ranges.iter().map(|range| range.object).collect();
    assert!(ranges.len() as u64 == PARTITIONS && objects.len() <= 5, "{ranges:?}");
    assert!(after.gets - before.gets >= 32 * 3, "each lane has its own requests");
    let uploaded = site.node.streams.stats().object_bytes_committed;
    assert!(after.read_bytes - before.read_bytes <= uploaded, "no byte is read twice");
    site.check_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_does_not_make_a_merge_fill_its_whole_budget() {
    let adjust = |config: &mut StreamsConfig| {
        (config.merged_object_bytes, config.unoffloaded_max_bytes) = (256 << 20, 16 << 20);
        (config.upload_bytes, config.merge_from, config.merge_interval) = (4 << 20, 16, 60 * SECOND);
    };
    let site = Site::new(405, adjust).await;
    for _ in 0..16 {
        for owner in &site.owners {
            owner.write(1, 100_000).await;
        }
        site.node.streams.flush().await.expect("flushed");
        site.world.hand.advance(1_000);
    }
    site.store.set_latency(StoreLatency { put: 2 * SECOND, ..StoreLatency::default() });
    let mut most = 0;
    for _ in 0..120 {
        most = most.max(site.world.store.metrics().upload_bytes_in_flight >> 20);
        sleep(SECOND).await;
    }
    assert!((4..=6).contains(&most), "{most} parts were in flight");
    assert!(site.node.streams.stats().ranges_merged >= 16 * PARTITIONS);
}

#[tokio::test(start_paused = true)]
async fn stalled_merges_throttle_and_then_block_producers_until_they_resume() {
    let site = Site::new(401, |_| ()).await;
    let (pauses, streams) = (site.block().await, &site.node.streams);
    assert!(pauses.is_sorted() && pauses.iter().filter(|it| !it.is_zero()).count() == 10, "{pauses:?}");
    assert!(streams.write_readiness().is_err_and(|reason| reason.contains("store.merge.max.backlog.ranges")));
    assert!(streams.merge_concern().is_some() && streams.stats().is_throttled_by_merging);
    assert!(site.owners[0].stream.check_merge_backlog().is_err());
    // Coordinators and transaction markers need no reservation.
    site.upload().await;

    site.store.stall_downloads(false);
    sleep(30 * SECOND).await;
    assert_eq!((streams.write_readiness(), streams.stats().merge_backlog_ranges), (Ok(()), 0));
    site.upload_unthrottled(1, SECOND).await;
    site.check_all().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_lifts_the_block_and_its_uploads_do_not_count() {
    let site = Site::new(402, |_| ()).await;
    site.block().await;
    let backlog = site.node.streams.stats().merge_backlog_ranges;
    site.store.set_faults(SILENT());
    sleep(60 * SECOND).await;
    assert_eq!(site.node.streams.backpressure(), Backpressure::Free);
    site.upload_unthrottled(25, SECOND).await;
    assert!(site.node.streams.stats().merge_backlog_ranges <= backlog);
    site.store.stall_downloads(false);
    site.store.set_faults(StoreFaults::default());
    outages::until_stored(&site.world, &site.node).await;
    sleep(30 * SECOND).await;
    site.upload_unthrottled(5, SECOND).await;
    site.check_all().await;
}

#[tokio::test(start_paused = true)]
async fn old_ranges_and_unreadable_objects_throttle_no_producer() {
    let site = Site::new(403, |config| config.merge_interval = 100 * SECOND).await;
    site.upload_unthrottled(30, SECOND).await;
    let keys = site.world.objects().await;
    keys[..12].iter().for_each(|key| site.store.remove(key));
    site.store.refuse_reads(&keys[12]);
    site.upload_unthrottled(40, 10 * SECOND).await;
    let stats = site.node.streams.stats();
    assert!(stats.merge_failures == 14 && stats.ranges_merged >= 40 * PARTITIONS, "{stats:?}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_can_read_no_upload_blocks_producers() {
    let site = Site::new(404, |_| ()).await;
    for _ in 0..150 {
        if site.node.streams.backpressure() == Backpressure::Refuse {
            return;
        }
        site.upload().await;
        site.world.objects().await.iter().for_each(|key| site.store.refuse_reads(key));
        sleep(5 * SECOND).await;
    }
    panic!("the ranges are not bounded: {:?}", site.node.streams.stats());
}
