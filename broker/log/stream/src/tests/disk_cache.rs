//! Tests of the disk cache of one broker. The simulation covers moves, compaction and restores.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Level;
use aquifer_objects::{SimulatedStore, StoreFaults};
use aquifer_spool::{CacheStatus, SimulatedCache, SimulatedCacheState};
use aquifer_tier::object_key;
use aquifer_types::ObjectId;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::outages::{self, SILENT, begun, produce, until_stored};
use super::world::{Node, Owner, World};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn world(spool_bytes: u64) -> (World, SimulatedStore, Arc<SimulatedCache>) {
    let (mut world, store) = outages::world(7, spool_bytes).await;
    let cache = Arc::clone(world.cache.insert(Arc::default()));
    (world, store, cache)
}

fn status(node: &Node) -> CacheStatus {
    node.streams.cache_status().expect("the node has a cache")
}

async fn upload(node: &Node, owners: &[Arc<Owner>], times: usize, bytes: usize) {
    for _ in 0..times {
        for owner in owners {
            owner.write(3, bytes).await;
        }
        node.streams.flush().await.expect("flushed");
        sleep(SECOND).await;
    }
}

pub(super) async fn replay(node: &Node, owner: &Owner) {
    node.empty_caches();
    timeout(5 * SECOND, owner.check_all(100_000)).await.expect("the replay does not wait");
}

#[tokio::test(start_paused = true)]
async fn merged_records_are_replayed_without_the_store_also_after_a_restart() {
    let (mut world, store, cache) = world(64 * MIB).await;
    world.config.merge_from = 8;
    let (node, topic, owner) = begun(&world).await;
    upload(&node, &[owner], 40, 500).await;
    sleep(30 * SECOND).await;
    assert!(node.streams.stats().ranges_merged >= 32);
    assert_eq!(status(&node).miss_bytes, 0);
    let files = cache.state().files.clone();
    assert_eq!(files.len(), node.metadata.image().committed_object_count());
    for (name, file) in files {
        assert!(store.content(&object_key(ObjectId(name[..20].parse().unwrap()))).unwrap() == file, "{name}");
    }
    store.set_faults(SILENT());
    world.kill(node).await;
    let node = world.start().await;
    replay(&node, &*node.open(topic, 0).await).await;
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn no_fault_of_the_cache_reaches_a_client() {
    type Fault = fn(&mut SimulatedCacheState);
    let faults: [(Fault, bool); 7] = [
        (|cache| cache.files.values_mut().for_each(|file| file[500] ^= 1), true),
        (|cache| cache.files.values_mut().for_each(|file| file.fill(0)), true),
        (|cache| cache.files.values_mut().for_each(|file| file.truncate(4_096)), true),
        (|cache| cache.is_failing = true, true),
        (|cache| cache.files.clear(), false),
        (|cache| cache.is_full = true, false),
        (|cache| cache.latency = 3_600 * SECOND, false),
    ];
    for (number, (fault, is_damage)) in faults.into_iter().enumerate() {
        let (world, _, cache) = world(64 * MIB).await;
        let (node, _, owner) = begun(&world).await;
        upload(&node, std::slice::from_ref(&owner), 10, 20_000).await;
        fault(&mut cache.state());
        produce(&node, &owner, 10).await;
        replay(&node, &owner).await;
        let status = status(&node);
        assert!(status.miss_bytes > 0 && status.queued_bytes <= MIB / 2, "fault {number}: {status:?}");
        assert_eq!(
            (status.damaged_objects > 0, node.streams.stats().damaged),
            (is_damage, 0),
            "fault {number}"
        );
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_cache_still_serves_what_the_store_has_lost_and_does_not_hold_up_merges() {
    let (mut world, store, cache) = world(64 * MIB).await;
    world.config.merge_from = 8;
    let (node, _, owner) = begun(&world).await;
    sleep(SECOND).await;
    let lost = world.objects().await.remove(0);
    let content = store.content(&lost).unwrap();
    store.remove(&lost);
    cache.state().latency = 2 * SECOND;
    replay(&node, &owner).await;
    world.store.put_new(&lost, vec![content]).await.unwrap();
    cache.state().latency = 3_600 * SECOND;
    upload(&node, &[owner], 40, 500).await;
    assert!(node.streams.stats().ranges_merged >= 16);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_file_of_another_commit_with_the_same_object_id_is_not_used() {
    let mut outdated = None;
    for ms in [0, 1] {
        let (world, _, cache) = world(64 * MIB).await;
        world.hand.advance(ms);
        let (node, topic, _) = begun(&world).await;
        world.stop(node).await;
        let files = cache.state().files.clone();
        cache.state().files.clone_from(outdated.get_or_insert(files));
        let node = world.start().await;
        replay(&node, &*node.open(topic, 0).await).await;
        sleep(SECOND).await;
        assert_eq!([status(&node).hit_bytes == 0, cache.state().files.is_empty()], [ms == 1; 2]);
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_spool_displaces_the_cache_which_then_keeps_the_newest_objects() {
    let (world, store, cache) = world(4 * MIB).await;
    let cached = || cache.state().files.values().map(|file| file.len() as u64).sum::<u64>();
    let (node, _, owner) = begun(&world).await;
    produce(&node, &owner, 30).await;
    sleep(SECOND).await;
    assert!((3 * MIB..=4 * MIB).contains(&cached()), "{}", cached());
    let recent = owner.stream.end();
    store.set_faults(SILENT());
    produce(&node, &owner, 12).await;
    assert!(cached() < 2 * MIB, "{}", cached());

    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    replay(&node, &owner).await;
    node.empty_caches();
    let missed = status(&node).miss_bytes;
    // The cache had less space while the first of the spooled objects were uploaded.
    owner.read_from(recent + 800, 100_000).await.expect("read");
    assert!(missed > 0 && status(&node).miss_bytes == missed);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_written_only_if_it_is_not_merged_within_a_minute() {
    let (mut world, ..) = world(1_024 * MIB).await;
    (world.config.upload_bytes, world.config.unoffloaded_max_bytes) = (32 * MIB, 256 * MIB);
    (world.config.log_cache_bytes, world.config.merge_from) = (1_024 * MIB, 2);
    world.wal.capacity_bytes = 256 * MIB;
    let node = world.start().await;
    let topic = node.create_topic("a", 51).await;
    let owners = join_all((0..51).map(|partition| node.open(topic, partition))).await;
    let (small, large) = owners.split_at(34);
    upload(&node, small, 2, MIB as usize / 2).await;
    sleep(90 * SECOND).await;
    let merged_bytes = node.streams.stats().merged_bytes;
    upload(&node, small, 1, MIB as usize / 2).await;
    replay(&node, &owners[3]).await;
    assert_eq!((status(&node).written_bytes, status(&node).miss_bytes), (merged_bytes, 0));
    sleep(61 * SECOND).await;
    assert_eq!((status(&node).written_bytes / MIB, status(&node).queued_bytes), (3 * 17, 0));
    // A final upload waits for no merge.
    upload(&node, large, 1, MIB as usize).await;
    assert_eq!((status(&node).written_bytes / MIB, status(&node).queued_bytes), (4 * 17, 0));
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn no_file_remains_if_the_cache_is_disabled_or_a_rollback_is_possible() {
    for level in [Level::THROUGHPUT, Level::NEWEST] {
        let (mut world, _, cache) = world(64 * MIB).await;
        world.level = level;
        world.stop(begun(&world).await.0).await;
        assert_eq!(cache.state().files.is_empty(), level == Level::THROUGHPUT);
        world.spool.as_mut().unwrap().cache_bytes = Some(0);
        let node = world.start().await;
        sleep(SECOND).await;
        assert!(cache.state().files.is_empty());
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_scrub_succeeds_only_when_the_files_of_deleted_records_are_gone() {
    let (world, _, files) = world(64 * MIB).await;
    let (node, topic, _) = begun(&world).await;
    sleep(SECOND).await;
    files.state().is_failing = true;
    node.delete_topic(topic, world.clock.wall_ms()).await;
    sleep(30 * SECOND).await;
    let cache = node.streams.tier().cold.disk_cache().unwrap();
    assert!(cache.scrub(&node.metadata).await.is_err() && !files.state().files.is_empty());
    files.state().is_failing = false;
    cache.scrub(&node.metadata).await.unwrap();
    assert!(files.state().files.is_empty());
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn several_objects_are_written_to_a_slow_drive_at_the_same_time() {
    let (world, _store, cache) = world(64 * MIB).await;
    let (node, _, owner) = begun(&world).await;
    sleep(5 * SECOND).await;
    let written_before = status(&node).written_bytes;
    cache.state().latency = 10 * SECOND;
    upload(&node, &[owner], 3, 10_000).await;
    sleep(10 * SECOND).await;
    // The first write of each object has its two whole blocks.
    assert!(status(&node).written_bytes - written_before >= 3 * 8_192, "{:?}", status(&node));
    cache.state().latency = Duration::ZERO;
    world.stop(node).await;
}
