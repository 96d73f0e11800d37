//! Deferred checkpoints and outages of the store.

use std::time::Duration;

use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{FeatureChange, FeatureUpdate, Level, UpdateFeatures};
use aquifer_objects::{SimulatedStore, StoreFaults};
use aquifer_tier::state::state_from;
use aquifer_tier::{RangeLocation, object_of};
use tokio::time::{sleep, timeout};

use super::outages::{SILENT, begun, parked, until_stored, world};
use super::world::{NOON_MS, Node, Owner, World, batch};
use crate::Header;
use crate::state_index::{ROUTINE_PACE, StateIndex};

/// Uploads batches of 100 bytes without a checkpoint.
async fn upload(node: &Node, owner: &Owner, uploads: usize) {
    *owner.defers.lock() = true;
    for _ in 0..uploads {
        owner.write(1, 100).await;
        node.streams.flush().await.expect("flushed");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Checks the headers of all batches after those of [`begun`].
async fn check_headers(node: &Node, owner: &Owner) {
    node.empty_caches();
    let (id, end, mut next, mut all) = (owner.stream.id(), owner.stream.end(), 100, Vec::new());
    assert_eq!(node.metadata.image().stream(id).expect("exists").replay_from, Some(100));
    assert!(owner.stream.load_checkpoint().await.expect("readable").is_some());
    while next < end {
        let (headers, after) = owner.stream.read_headers(next, end).await.expect("readable");
        all.extend(headers);
        next = after;
    }
    assert!(all.into_iter().eq((100..end).map(|first| Header::of(&batch(id.get(), first, 1, 100, NOON_MS)))));
}

async fn check_without_store(store: &SimulatedStore, node: &Node, owner: &Owner) {
    store.set_faults(SILENT());
    timeout(Duration::from_secs(1), check_headers(node, owner)).await.expect("excerpts have them");
    store.set_faults(StoreFaults::default());
}

#[tokio::test(start_paused = true)]
async fn batches_after_the_checkpoint_can_be_replayed_without_the_store() {
    for level in [Level::RECOVERY, Level::THROUGHPUT] {
        let (mut world, store) = world(410, 64 << 20).await;
        world.level = level;
        let (node, _, owner) = begun(&world).await;
        // Enough uploads for a merge, which moves the batches to another object.
        upload(&node, &owner, 4 * world.config.merge_from).await;
        sleep(3 * world.config.sweep_interval).await;
        assert!(owner.stream.ranges().len() < 3 * world.config.merge_from);
        check_without_store(&store, &node, &owner).await;
        let image = node.metadata.image();
        for range in image.ranges(owner.stream.id(), 100) {
            let place = RangeLocation::of(&image, range).expect("committed");
            let index = node.streams.tier().cold.read_checked_index(&place).await.expect("readable");
            assert_eq!(index.headers.is_empty(), level < Level::THROUGHPUT);
        }
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_spans_the_excerpts_of_both_levels_even_after_they_were_rebuilt() {
    let (mut world, store) = world(412, 64 << 20).await;
    (world.level, world.config.upload_bytes) = (Level::RECOVERY, 256 << 10);
    let (node, topic, owner) = begun(&world).await;
    upload(&node, &owner, 2).await;
    let (feature, level) = (AQUIFER_VERSION.to_owned(), Level::THROUGHPUT.0);
    let updates = vec![FeatureUpdate { feature, level, change: FeatureChange::Upgrade }];
    node.metadata.propose(UpdateFeatures { updates }).await.expect("raised");
    // This range has several header blocks.
    for _ in 0..2_100 {
        owner.append(1, 100).expect("there is room");
    }
    upload(&node, &owner, 2).await;
    check_without_store(&store, &node, &owner).await;

    world.kill(node).await;
    world.replace_spool_disk();
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    sleep(Duration::from_secs(3)).await;
    check_without_store(&store, &node, &owner).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_excerpt_keeps_a_header_block_whose_last_stream_has_a_checkpoint() {
    let (mut world, store) = world(414, 64 << 20).await;
    let (node, topic, owner) = begun(&world).await;
    let last = node.open(node.create_topic("b", 1).await, 0).await;
    *last.defers.lock() = true;
    last.write(1, 100).await;
    upload(&node, &owner, 1).await;
    *last.defers.lock() = false;
    last.write(1, 100).await;
    node.streams.flush().await.expect("flushed");

    world.kill(node).await;
    world.replace_spool_disk();
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    sleep(Duration::from_secs(3)).await;
    check_without_store(&store, &node, &owner).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_records_replace_a_damaged_header_block() {
    let world = World::new(413).await;
    let (node, _, owner) = begun(&world).await;
    upload(&node, &owner, 1).await;
    let key = world.objects().await.pop().expect("uploaded");
    let place =
        RangeLocation::of_object(&node.metadata.image(), object_of(&key).expect("valid")).expect("live");
    let mut bytes = world.store.get(&key).await.expect("stored").to_vec();
    bytes[(place.object_bytes - place.index_bytes - 1) as usize] ^= 1;
    world.store.delete(&key).await.expect("deleted");
    world.store.put_new(&key, vec![bytes.into()]).await.expect("stored");
    check_headers(&node, &owner).await;
    assert_eq!(node.streams.stats().damaged, 1);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_image_is_scanned_only_after_a_pause() {
    let world = World::new(414).await;
    let (node, _, owner) = begun(&world).await;
    node.create_topic("b", 3_000).await;
    let mut index = StateIndex::new(state_from);
    assert!(index.follow(&node.metadata.image(), ROUTINE_PACE).await);
    let old = index.objects().next().expect("a checkpoint");
    owner.write(1, 100).await;
    node.streams.flush().await.expect("flushed");
    let image = node.metadata.image();
    let new = image.last_range(owner.stream.meta_id()).expect("a checkpoint").object;
    assert!(!index.follow(&image, ROUTINE_PACE).await);
    assert!(index.may_contain(old) && index.may_contain(new));
    sleep(6_000 * ROUTINE_PACE).await;
    assert!(index.follow(&image, ROUTINE_PACE).await);
    assert!(!index.may_contain(old) && index.may_contain(new));
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_without_a_checkpoint_does_not_stay_in_the_spool() {
    let (world, store) = world(411, 64 << 20).await;
    let (node, _, owner) = begun(&world).await;
    *owner.defers.lock() = true;
    store.set_faults(SILENT());
    owner.write(1, 100).await;
    node.streams.flush().await.expect("spooled");
    assert_eq!(parked(&node), 1);
    store.set_faults(StoreFaults::default());
    until_stored(&world, &node).await;
    assert_eq!(node.streams.outage(), None);
    world.stop(node).await;
}
