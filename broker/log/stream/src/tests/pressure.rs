use std::time::Duration;

use aquifer_sizing::LOG_CACHE_AGE;
use aquifer_tier::UnusableStore;
use tokio::time::{Instant, sleep};

use super::Stage;
use super::world::{NOON_MS, World};
use crate::shared::EVICTABLE_LIMIT;
use crate::upload_rate::UNAVAILABLE_AFTER;
use crate::{AppendError, Backpressure, OpenError, ReadRequest};

#[tokio::test(start_paused = true)]
async fn an_unavailable_store_throttles_and_then_rejects_appends_without_data_loss() {
    let mut world = World::new(70).await;
    world.config.unoffloaded_max_bytes = 1 << 20;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    node.streams.0.faults.stop_at(Stage::Prepared);
    assert_eq!(node.streams.backpressure(), Backpressure::Free);
    let mut throttled = Vec::new();
    let refused = loop {
        match owner.append(1, 10_000) {
            Ok(lsn) => owner.stream.durable(lsn).await.expect("the disk works"),
            Err(error) => break error,
        }
        if let Backpressure::Throttle(pause) = node.streams.backpressure() {
            throttled.push(pause);
        }
    };
    assert!(matches!(refused, AppendError::Full { .. }), "{refused}");
    assert!(throttled.len() > 10 && throttled.is_sorted(), "{throttled:?}");
    assert!(node.streams.stats().unoffloaded_bytes > 900_000);
    let end = owner.stream.committed_end();
    drop(owner);
    world.kill(node).await;

    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    assert_eq!(owner.stream.committed_end(), end);
    owner.check_all(100_000).await;
    node.streams.flush().await.expect("flushed");
    assert_eq!(node.streams.backpressure(), Backpressure::Free);
    owner.write(1, 10_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn producers_are_throttled_to_the_upload_rate_only_while_the_store_is_available() {
    let mut world = World::new(78).await;
    (world.config.upload_bytes, world.config.uploads_in_flight) = (100_000, 3);
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    node.streams.0.faults.stop_at(Stage::Prepared);
    owner.write(1, 300_000).await;
    node.streams.0.signals.upload_rate.lock().begins(Instant::now());
    sleep(Duration::from_millis(100)).await;
    node.streams.0.signals.upload_rate.lock().ends(100_000, Instant::now());
    assert_eq!(node.streams.backpressure(), Backpressure::Free, "so much keeps it busy");
    owner.write(1, 20_000).await;
    let pause = node.streams.backpressure().pause().as_millis();
    assert!((18..30).contains(&pause), "it takes about a megabyte a second: {pause} ms");
    sleep(UNAVAILABLE_AFTER).await;
    assert_eq!(node.streams.backpressure(), Backpressure::Free, "the WAL has room for an outage");
    drop(owner);
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn reserved_space_is_unavailable_to_other_appends() {
    let mut world = World::new(79).await;
    world.config.unoffloaded_max_bytes = 1 << 20;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    let first = node.streams.try_reserve(1, 2 << 20).expect("who is alone may append whatever it is");
    assert!(node.streams.try_reserve(1, 10).is_none());
    drop(first);
    let first = node.streams.try_reserve(1, 600_000).expect("nothing waits");
    assert!(node.streams.try_reserve(1, 600_000).is_none());
    let second = node.streams.try_reserve(1, 200_000).expect("that fits beside it");
    owner.write(1, 600_000).await;
    drop((first, second));
    assert!(node.streams.try_reserve(1, 600_000).is_none(), "it was appended");
    let (_room, flushed) = tokio::join!(node.streams.reserve(1, 600_000), node.streams.flush());
    flushed.expect("flushed");
    drop(owner);
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_start_waits_for_the_store_until_its_limit() {
    let mut world = World::new(76).await;
    world.config.store_wait = Duration::from_secs(20);
    let place = tempfile::tempdir().expect("a directory");
    let here = place.path().join("store");
    let url = format!("file://{}", here.display());
    let options = aquifer_objects::StoreOptions::default();
    let random = aquifer_runtime::Random::seeded(76);
    let store = aquifer_objects::open(&url, &options, world.clock.clone(), random).await;
    world.store = store.expect("opened");
    // Restore the same directory later, because a new, empty one would be treated as an unmounted volume.
    let away = place.path().join("away");
    std::fs::rename(&here, &away).expect("renamed");
    std::fs::write(&here, b"not a directory").expect("written");
    let began = tokio::time::Instant::now();
    let error = world.try_start().await.err().expect("the store is silent");
    assert!(matches!(error, OpenError::Store(UnusableStore::SilentStore { .. })), "{error}");
    assert!(error.to_string().contains("store.start.wait.ms"), "{error}");
    assert!(began.elapsed() >= Duration::from_secs(20));

    let repaired = async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        std::fs::remove_file(&here).expect("removed");
        std::fs::rename(&away, &here).expect("renamed");
    };
    let (node, ()) = tokio::join!(world.start(), repaired);
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    drop(owner);
    world.stop(node).await;

    // A node with existing data does not wait for the store, and serves the records in its WAL.
    std::fs::rename(&here, &away).expect("renamed");
    std::fs::write(&here, b"not a directory").expect("written");
    let began = tokio::time::Instant::now();
    let node = world.start().await;
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());

    // Once the store is available again, unused objects are deleted even if nothing is uploaded.
    node.delete_topic(topic, NOON_MS).await;
    std::fs::remove_file(&here).expect("removed");
    std::fs::rename(&away, &here).expect("renamed");
    assert_eq!(world.objects().await.len(), 1);
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(world.objects().await, [""; 0]);
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_tried_until_the_store_is_back() {
    let mut world = World::new(75).await;
    let place = tempfile::tempdir().expect("a directory");
    let (here, away) = (place.path().join("store"), place.path().join("away"));
    let url = format!("file://{}", here.display());
    let options = aquifer_objects::StoreOptions::default();
    let random = aquifer_runtime::Random::seeded(75);
    let store = aquifer_objects::open(&url, &options, world.clock.clone(), random).await;
    world.store = store.expect("opened");
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    std::fs::rename(&here, &away).expect("renamed");
    std::fs::write(&here, b"not a directory").expect("written");
    let flush = tokio::time::timeout(Duration::from_secs(600), node.streams.flush()).await;
    assert!(flush.is_err(), "{flush:?}");
    let stats = node.streams.stats();
    assert!(stats.upload_failures > 2 && stats.unoffloaded_bytes == 1_000, "{stats:?}");
    // Acks do not wait for the store.
    owner.write(1, 1_000).await;
    std::fs::remove_file(&here).expect("removed");
    std::fs::rename(&away, &here).expect("renamed");
    node.streams.flush().await.expect("flushed");
    node.empty_caches();
    owner.check_all(100).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_without_a_store_keeps_everything_in_the_wal() {
    let world = World::new(71).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    node.streams.0.faults.stop_at(Stage::Prepared);
    let error = node.streams.shutdown(Duration::from_secs(5)).await.expect_err("nothing was offloaded");
    assert_eq!(error.unoffloaded_bytes, 1_000);
    drop(owner);
    world.kill(node).await;
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    assert_eq!(owner.stream.committed_end(), 1);
    owner.check_all(100).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn offloaded_bytes_stay_in_the_wal_for_their_time() {
    let mut world = World::new(72).await;
    world.config.retain_after_offload = Duration::from_secs(60);
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    node.streams.flush().await.expect("flushed");
    let trimmed = || node.streams.0.wal.usage().trimmed.0;
    tokio::time::sleep(Duration::from_secs(59)).await;
    assert_eq!(trimmed(), 0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(trimmed(), 1);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn retention_in_the_wal_gives_way_to_writers() {
    let mut world = World::new(73).await;
    world.config.retain_after_offload = Duration::from_secs(1_000_000);
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    // Three times what the WAL holds.
    for _ in 0..1_000 {
        while node.streams.backpressure() != Backpressure::Free {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        owner.write(1, 100_000).await;
    }
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_small_slice_does_not_pin_a_large_buffer() {
    let world = World::new(74).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    let large = bytes::Bytes::from(vec![0; 1 << 20]);
    for (size, copied) in [(1_000, true), (600_000, false)] {
        let first = owner.stream.end();
        let payload = large.slice(..size).into();
        let batch = crate::Batch { first, end: first + 1, records: 1, max_timestamp_ms: 0, payload };
        let lsn = owner.stream.append(batch, large.len()).expect("room");
        owner.stream.durable(lsn).await.expect("the disk works");
        let read = owner.stream.read(&crate::ReadRequest::new(first, 1)).await.expect("there");
        assert_eq!(read[0].payload.as_ptr() != large.as_ptr(), copied, "{size} bytes");
    }
    world.kill(node).await;
}

/// Records that are deleted soon leave the log cache before it is full, and nothing is evicted.
#[tokio::test(start_paused = true)]
async fn the_eviction_queue_stays_bounded_behind_an_idle_stream() {
    let world = World::new(20).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 2).await;
    let (resting, busy) = (node.open(topic, 0).await, node.open(topic, 1).await);
    resting.write(1, 100).await;
    for _ in 0..2 * EVICTABLE_LIMIT {
        busy.write(1, 100).await;
        node.streams.flush().await.expect("flushed");
        busy.stream.trim(busy.stream.committed_end()).await.expect("trimmed");
    }
    let remembered = node.streams.0.evictable.lock().len();
    assert!(remembered <= EVICTABLE_LIMIT, "{remembered} ranges");
    assert!(resting.stream.read_cached(&ReadRequest::new(0, 1_000)).is_some(), "it is cached");
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn uploads_grow_with_the_load_and_shrink_after_it() {
    let mut world = World::new(81).await;
    world.config.cluster_ranges_per_second = Some(100);
    let node = world.start().await;
    let owner = node.open(node.create_topic("a", 1).await, 0).await;
    let write = async |batches: u64, pause_ms: u64| {
        let before = node.streams.stats().objects_committed;
        for _ in 0..batches {
            owner.write(1, 16 << 10).await;
            sleep(Duration::from_millis(pause_ms)).await;
        }
        let stats = node.streams.stats();
        (stats.upload_target_bytes >> 10, stats.objects_committed - before)
    };
    assert_eq!(write(100, 50).await.0, 256);
    assert!(matches!(write(64, 50).await, (256, 3..=5)));
    assert_eq!(write(32, 5_000).await.0, 64);
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_log_cache_keeps_a_minute_and_then_frees_its_memory() {
    let mut world = World::new(82).await;
    (world.config.log_cache_bytes, world.config.log_cache_age) = (1 << 30, Some(LOG_CACHE_AGE));
    let node = world.start().await;
    let owner = node.open(node.create_topic("a", 1).await, 0).await;
    for _ in 0..36 {
        owner.write(1, 1 << 20).await;
        node.streams.flush().await.expect("flushed");
    }
    sleep(Duration::from_secs(60)).await;
    assert!(node.streams.stats().log_cache_bytes >= 36 << 20);
    sleep(LOG_CACHE_AGE).await;
    assert!((30 << 20..=32 << 20).contains(&node.streams.stats().log_cache_bytes));
    world.stop(node).await;
}
