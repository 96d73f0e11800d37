//! Tests of one broker with a spool during a store outage. The simulation covers several brokers.

use std::sync::Arc;
use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreFaults, StoreLatency, StoreOptions};
use aquifer_runtime::Random;
use aquifer_spool::{Quota, SpoolConfig};
use aquifer_tier::cold::read_excerpt;
use aquifer_tier::put::prepare_object;
use aquifer_tier::{RangeLocation, object_key};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::world::{NOON_MS, Node, Owner, World, batch};
use crate::{AppendError, Batch, LostRecords, LostSpool, ReadError, ReadRequest};

const MIB: u64 = 1 << 20;
const SOON: Duration = Duration::from_secs(3);
pub(super) const SILENT: fn() -> StoreFaults = || StoreFaults { down: true, ..StoreFaults::default() };
const REFUSING: fn() -> StoreFaults = || StoreFaults { refused_per_mille: 1_000, ..StoreFaults::default() };

/// The WAL can hold 1 MiB of unoffloaded records.
pub(super) async fn world(seed: u64, spool_bytes: u64) -> (World, SimulatedStore) {
    let mut world = World::new(seed).await;
    let store = SimulatedStore::new(seed, StoreFaults::default(), world.clock.clone());
    (world.store, _) = store.attach(&StoreOptions::default(), world.clock.clone(), Random::seeded(seed));
    world.spool = Some(SpoolConfig { size_bytes: Some(spool_bytes), ..SpoolConfig::default() });
    (world.config.unoffloaded_max_bytes, world.config.log_cache_bytes) = (MIB, 64 << 10);
    (world, store)
}

/// Writes 200 kB per second, unless back-pressure slows it down.
pub(super) async fn produce(node: &Node, owner: &Owner, seconds: u64) {
    for _ in 0..seconds * 10 {
        assert!(node.streams.stats().unoffloaded_bytes < MIB * 7 / 10, "producers would be slowed down");
        owner.write(10, 20_000).await;
        sleep(Duration::from_millis(100)).await;
    }
}

pub(super) fn parked(node: &Node) -> usize {
    node.metadata.image().backlog().count()
}

pub(super) fn whole_copies(world: &World) -> Vec<String> {
    world
        .spool_disk
        .files()
        .into_iter()
        .map(|file| file.name)
        .filter(|name| name.ends_with(".object"))
        .collect()
}

pub(super) async fn until_stored(world: &World, node: &Node) {
    node.streams.flush().await.expect("flushed");
    let stored = async {
        while parked(node) > 0 || !whole_copies(world).is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(120), stored).await.expect("the store catches up");
}

/// A node with one partition, of which the store has 100 records.
pub(super) async fn begun(world: &World) -> (Node, aquifer_types::TopicId, Arc<Owner>) {
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(100, 20_000).await;
    node.streams.flush().await.expect("flushed");
    (node, topic, owner)
}

#[tokio::test(start_paused = true)]
async fn the_spool_holds_many_times_the_wal_size_and_is_uploaded_oldest_first() {
    for faults in [SILENT, REFUSING] {
        let (world, store) = world(90, 64 * MIB).await;
        let (node, _, owner) = begun(&world).await;
        store.set_faults(faults());
        produce(&node, &owner, 30).await;
        assert!(node.streams.outage().is_some() && node.streams.stats().log_cache_bytes < MIB / 4);
        assert_eq!(owner.stream.redundant_end(), 100);
        let read = owner.read_from(100, 100_000).await.expect("the spool has it");
        assert_eq!(read.len(), 300);

        store.set_faults(StoreFaults { latency_ms: 200, ..StoreFaults::default() });
        let mut waiting: Vec<_> = node.metadata.image().backlog().map(|(object, _)| object).collect();
        while !waiting.is_empty() {
            sleep(Duration::from_millis(100)).await;
            let image = node.metadata.image();
            let overtaken = waiting.iter().rposition(|object| image.parked(*object).is_none()).unwrap_or(0);
            let left = waiting[..overtaken].iter().filter(|object| image.parked(**object).is_some());
            assert!(left.count() <= 1, "only the other one that is in flight is overtaken");
            waiting.retain(|object| image.parked(*object).is_some());
        }
        until_stored(&world, &node).await;
        assert_eq!((node.streams.outage(), owner.stream.redundant_end()), (None, 3_100));
        node.empty_caches();
        owner.check_all(100_000).await;
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_from_the_spool_share_the_memory_of_the_upload_backlog() {
    let (world, store) = world(90, 64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(REFUSING());
    produce(&node, &owner, 30).await;
    node.streams.flush().await.expect("flushed");
    owner.write(1, 1_000).await;
    let accepts = |bytes| node.streams.try_reserve(1, bytes).is_some();
    assert!(accepts(880_000));

    store.set_latency(StoreLatency { put: SOON, ..StoreLatency::default() });
    store.set_faults(StoreFaults::default());
    sleep(10 * SOON).await;
    assert!(parked(&node) > 2 && accepts(600_000) && !accepts(880_000));
    store.set_faults(SILENT());
    sleep(5 * SOON).await;
    assert!(accepts(880_000), "an upload that hangs takes nothing from producers");
    store.set_faults(StoreFaults::default());

    store.set_latency(StoreLatency::default());
    until_stored(&world, &node).await;
    owner.write(1, 1_000).await;
    assert!(accepts(880_000));
}

#[tokio::test(start_paused = true)]
async fn the_block_cache_is_emptied_only_after_a_long_outage() {
    for (seconds, is_emptied) in [(10, false), (70, true)] {
        let (mut world, store) = world(90, 64 * MIB).await;
        world.config.merge_interval = Duration::from_secs(3_600);
        let (node, _, owner) = begun(&world).await;
        store.set_faults(SILENT());
        produce(&node, &owner, 5).await;
        owner.read_from(100, 100_000).await.expect("the spool has it");
        sleep(Duration::from_secs(seconds)).await;
        store.set_faults(StoreFaults::default());
        until_stored(&world, &node).await;
        assert_eq!(node.streams.stats().block_cache_bytes == 0, is_emptied, "after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_is_not_treated_as_unavailable() {
    let (world, store) = world(91, 64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(StoreFaults { latency_ms: 900, ..StoreFaults::default() });
    produce(&node, &owner, 20).await;
    assert_eq!((node.streams.stats().caught_up_bytes, parked(&node)), (0, 0));
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_opens_without_the_store_wherever_its_checkpoint_is_stored() {
    // The checkpoint is in the store from before the outage, in the spool, or in the spool after a graceful
    // stop.
    for (seconds, is_killed) in [(0, true), (10, true), (10, false)] {
        let (world, store) = world(92, 64 * MIB).await;
        let (node, topic, owner) = begun(&world).await;
        store.set_faults(SILENT());
        produce(&node, &owner, seconds).await;
        let (sum, end) = (owner.sum(), owner.stream.end());
        if is_killed {
            world.cut_power(node).await;
        } else {
            world.stop(node).await;
        }

        let node = world.start().await;
        let owner = timeout(SOON, node.open(topic, 0)).await.expect("it does not wait for the store");
        assert_eq!((owner.sum(), owner.stream.committed_end()), (sum, end));
        let old = timeout(SOON, owner.stream.read(&ReadRequest::new(0, 100_000))).await;
        assert!(old.is_err(), "only the store has these records: {old:?}");
        produce(&node, &owner, 10).await;
        store.set_faults(StoreFaults::default());
        until_stored(&world, &node).await;
        owner.check_all(100_000).await;
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_excerpt_is_fetched_and_an_unneeded_one_is_deleted() {
    let (mut world, store) = world(93, 64 * MIB).await;
    let (node, topic, owner) = begun(&world).await;
    let sum = owner.sum();
    world.stop(node).await;
    world.replace_spool_disk();
    let node = world.start().await;
    store.set_faults(StoreFaults { denied: true, ..StoreFaults::default() });
    sleep(SOON).await;
    assert!(world.spool_disk.files().is_empty(), "the first attempts fail");
    store.set_faults(StoreFaults::default());
    sleep(Duration::from_millis(500)).await;
    world.kill(node).await;

    store.set_faults(SILENT());
    let node = world.start().await;
    let owner = timeout(SOON, node.open(topic, 0)).await.expect("it does not wait for the store");
    assert_eq!(owner.sum(), sum);
    store.set_faults(StoreFaults::default());
    produce(&node, &owner, 5).await;
    until_stored(&world, &node).await;
    sleep(2 * world.config.sweep_interval).await;
    assert_eq!(world.spool_disk.files().len(), 1, "that of the newest checkpoint");
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_excerpt_of_an_object_that_was_spooled_can_be_copied_without_the_store() {
    let (world, store) = world(94, 64 * MIB).await;
    let node = world.start().await;
    let topic = node.create_topic("__consumer_offsets", 1).await;
    let owner = node.open(topic, 0).await;
    store.set_faults(SILENT());
    *owner.defers.lock() = true;
    owner.write(10, 100).await;
    node.streams.flush().await.expect("flushed");
    let object = node.metadata.image().backlog().next().expect("it is spooled").0;
    *owner.defers.lock() = false;
    store.set_faults(StoreFaults::default());
    owner.write(10, 100).await;
    until_stored(&world, &node).await;

    store.set_faults(SILENT());
    let (image, cold) = (node.metadata.image(), &node.streams.0.tier.cold);
    let place = RangeLocation { is_state: true, ..RangeLocation::of_object(&image, object).expect("stored") };
    let headers = cold.read_checked_index(&place).await.expect("the excerpt has it").headers[0];
    let block = cold.get(&place, headers.position..headers.position + headers.size);
    assert!(timeout(SOON, block).await.is_err(), "only the store has the header blocks");
    let excerpt = timeout(SOON, read_excerpt(cold, &image, &place)).await;
    assert!(!excerpt.expect("it does not wait for the store").expect("it is intact").is_empty());
    store.set_faults(StoreFaults::default());
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn with_a_full_spool_appends_are_refused_until_the_store_is_back() {
    let (world, store) = world(94, 2 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(SILENT());
    let refused = loop {
        match owner.append(10, 20_000) {
            Ok(_) => sleep(Duration::from_millis(100)).await,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, AppendError::Full { .. }), "{refused}");
    assert!((130..170).contains(&(owner.stream.end() / 10)), "the spool's 2 MiB and the WAL's one");
    assert!(!node.streams.can_stop_without_store().await);
    sleep(Duration::from_secs(600)).await;
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    produce(&node, &owner, 1).await;
    node.empty_caches();
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_put_whose_response_was_lost_does_not_block_the_upload_of_its_spooled_object() {
    let (world, store) = world(95, 64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(StoreFaults { unanswered_per_mille: 1_000, ..StoreFaults::default() });
    owner.write(10, 20_000).await;
    node.streams.flush().await.expect("parked");
    assert_eq!((parked(&node), stored_objects(&store)), (1, 2));
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    assert_eq!(stored_objects(&store), 2);
    node.empty_caches();
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_object_leaves_the_spool_immediately_and_a_committed_one_cannot_be_abandoned() {
    let (world, store) = world(102, 64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(SILENT());
    owner.write(10, 20_000).await;
    node.streams.flush().await.expect("spooled");
    let committed = node.metadata.image().backlog().next().map(|(object, _)| object).expect("one object");
    let (spool, before) =
        (node.streams.0.tier.access.spool.as_ref().expect("there is a spool"), whole_copies(&world));
    let object = prepare_object(&node.streams.0.context).await.expect("prepared");
    spool.park(object, vec![Bytes::from_static(b"records")], Quota::Reserve).await.expect("spooled");
    sleep(SOON).await;
    assert_eq!(whole_copies(&world).len(), before.len() + 1, "it may still be committed");

    spool.abandon(object, world.clock.wall_ms()).await;
    spool.abandon(committed, world.clock.wall_ms()).await;
    sleep(SOON).await;
    assert_eq!(whole_copies(&world), before);
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    node.empty_caches();
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_replica_is_read_and_verified_in_pieces() {
    let (world, _store) = world(103, 64 * MIB).await;
    let node = world.start().await;
    let (spool, size) = (node.streams.0.tier.access.spool.as_ref().expect("there is a spool"), 3 * MIB + 100);
    let bytes: Bytes = (0..size).map(|at| (at % 251) as u8).collect();
    let object = prepare_object(&node.streams.0.context).await.expect("prepared");
    spool.park(object, vec![bytes.clone()], Quota::Ordinary).await.expect("spooled");
    for range in [0..size, 7..MIB + 7, 7..MIB + 8] {
        let expected = bytes.slice(range.start as usize..range.end as usize);
        assert!(spool.read(object, range).await.expect("the spool has it") == expected);
    }
    assert_eq!(spool.verify(object, size).await, Ok(()));
    world.spool_disk.rot(&whole_copies(&world)[0], 3 * MIB, 1);
    assert!(spool.verify(object, size).await.is_err() && !spool.holds(object));
    world.stop(node).await;
}

pub(super) fn stored_objects(store: &SimulatedStore) -> usize {
    store.objects().keys().filter(|key| key.starts_with("data/")).count()
}

#[tokio::test(start_paused = true)]
async fn a_damaged_copy_is_never_uploaded_and_is_discarded_only_on_request() {
    let (world, store) = world(96, 64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(SILENT());
    for _ in 0..3 {
        owner.write(10, 20_000).await;
        node.streams.flush().await.expect("parked");
    }
    world.spool_disk.rot(&whole_copies(&world)[1], 10_000, 1);
    store.set_faults(StoreFaults::default());
    sleep(Duration::from_secs(60)).await;
    let status = node.streams.spool_status().expect("there is a spool");
    assert_eq!((status.waiting_objects, status.unreadable_objects, stored_objects(&store)), (1, 1, 3));
    node.empty_caches();
    let error = owner.read_from(0, 100_000).await.expect_err("no offset is skipped");
    assert!(matches!(error, ReadError::Store { .. }), "{error}");

    let filler = |offsets: std::ops::Range<u64>| {
        let records = u32::try_from(offsets.end - offsets.start).expect("a few");
        vec![Batch { records: 0, ..batch(0, offsets.start, records, 12, NOON_MS) }]
    };
    let lost = node.streams.give_up(LostSpool::Own, filler).await.expect("given up");
    assert_eq!(lost, [LostRecords { topic: "a".to_owned(), partition: 0, offsets: 110..120 }]);
    let read = owner.read_from(0, 100_000).await.expect("consumers go on");
    let read: Vec<_> = read.iter().map(|batch| (batch.first, batch.records)).collect();
    assert_eq!(read, [(0, 100), (100, 10), (110, 0), (120, 10)]);
    until_stored(&world, &node).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_spool_counts_as_full_when_its_objects_have_too_many_ranges() {
    let (mut world, store) = world(97, 64 * MIB).await;
    world.spool.as_mut().expect("there is one").max_ranges = Some(10);
    let (node, _, owner) = begun(&world).await;
    store.set_faults(SILENT());
    let mut flushes = 0;
    loop {
        owner.write(10, 20_000).await;
        if timeout(2 * SOON, node.streams.flush()).await.is_err() {
            break;
        }
        flushes += 1;
        sleep(Duration::from_secs(1)).await;
    }
    // A range of records each, and one checkpoint.
    assert_eq!((flushes, node.streams.spool_status().map(|status| status.room_bytes)), (9, Some(0)));
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    world.stop(node).await;
}

/// This is the state after the metadata was restored from a backup.
#[tokio::test(start_paused = true)]
async fn a_spooled_object_whose_key_is_taken_is_uploaded_under_another_key() {
    let (world, store) = world(98, 64 * MIB).await;
    let (node, topic, owner) = begun(&world).await;
    let key = object_key(node.metadata.image().next_object());
    world.store.put_new(&key, vec![Bytes::from_static(b"of another time")]).await.expect("written");
    store.set_faults(SILENT());
    produce(&node, &owner, 3).await;
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    let sum = owner.sum();
    world.stop(node).await;

    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    assert_eq!((owner.sum(), owner.stream.end()), (sum, 400));
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_spooled_object_that_has_reached_the_store_is_not_discarded() {
    let (mut world, store) = world(99, 64 * MIB).await;
    let (node, topic, owner) = begun(&world).await;
    store.set_faults(StoreFaults { unanswered_per_mille: 1_000, ..StoreFaults::default() });
    owner.write(10, 20_000).await;
    world.stop(node).await;
    world.replace_spool_disk();
    world.config.accept_blank_wal = true;
    store.set_faults(StoreFaults::default());

    let node = world.start().await;
    assert_eq!(node.streams.lost_objects(LostSpool::Own), 1);
    let lost = node.streams.give_up(LostSpool::Own, |_| unreachable!("nothing is lost")).await;
    assert_eq!((lost, parked(&node)), (Ok(Vec::new()), 0));
    let owner = node.open(topic, 0).await;
    assert_eq!(owner.stream.end(), 110);
    owner.check_all(100_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_affects_readiness_only_where_acknowledgements_wait_for_the_store() {
    for durability in [crate::Durability::Wal, crate::Durability::Store] {
        let (mut world, store) = world(100, 64 * MIB).await;
        (world.spool, world.config.durability) = (None, durability);
        world.config.upload_age = Duration::from_millis(250);
        let (node, _, owner) = begun(&world).await;
        store.set_faults(SILENT());
        owner.append(1, 100).expect("there is room");
        sleep(Duration::from_secs(10)).await;
        match (durability, node.streams.write_readiness()) {
            (crate::Durability::Wal, ready) => assert_eq!(ready, Ok(())),
            (_, ready) => assert!(ready.is_err_and(|reason| reason.contains("check the object store"))),
        }
        store.set_faults(StoreFaults::default());
        node.streams.flush().await.expect("uploaded");
        sleep(SOON).await;
        assert_eq!(node.streams.write_readiness(), Ok(()));
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_frees_a_full_spool_although_its_objects_have_other_records_too() {
    let (world, store) = world(101, 2 * MIB).await;
    let (node, large, owner) = begun(&world).await;
    let (small, idle) = (node.create_topic("small", 1).await, node.create_topic("idle", 1).await);
    let (mut small_owner, idle_owner) = (node.open(small, 0).await, node.open(idle, 0).await);
    store.set_faults(SILENT());
    idle_owner.write(1, 100).await;
    loop {
        small_owner.write(1, 100).await;
        owner.write(10, 200_000).await;
        if timeout(2 * SOON, node.streams.flush()).await.is_err() {
            break;
        }
    }
    let used_bytes = |node: &Node| node.streams.spool_status().expect("there is a spool").used_bytes;
    sleep(3 * world.config.sweep_interval).await;
    assert!(used_bytes(&node) > 3 * MIB / 2);

    node.delete_topic(large, NOON_MS).await;
    timeout(3 * world.config.sweep_interval, node.streams.flush())
        .await
        .expect("there is space")
        .expect("parked");
    sleep(3 * world.config.sweep_interval).await;
    assert!(used_bytes(&node) < MIB / 8, "{} bytes", used_bytes(&node));
    let (next_object, sums) = (node.metadata.image().next_object(), [small_owner.sum(), idle_owner.sum()]);
    sleep(10 * world.config.sweep_interval).await;
    assert_eq!(node.metadata.image().next_object(), next_object, "nothing is rewritten twice");

    world.cut_power(node).await;
    let node = world.start().await;
    small_owner = timeout(SOON, node.open(small, 0)).await.expect("it does not wait for the store");
    let idle_owner = timeout(SOON, node.open(idle, 0)).await.expect("its checkpoint was moved");
    assert_eq!([small_owner.sum(), idle_owner.sum()], sums);
    small_owner.check_all(100_000).await;
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    node.empty_caches();
    small_owner.check_all(100_000).await;
    idle_owner.check_all(100_000).await;
    world.stop(node).await;
}
