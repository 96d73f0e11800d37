use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;

use super::world::{Node, Owner, World};
use crate::ReadRequest;

/// Waits for the merger's checks, and for the delay that protects readers of the replaced objects.
async fn settle(world: &World) {
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
}

/// Runs `times` uploads, each with one batch per partition.
async fn upload(node: &Node, owners: &[Arc<Owner>], times: usize) {
    for _ in 0..times {
        for owner in owners {
            owner.write(3, 500).await;
        }
        node.streams.flush().await.expect("flushed");
    }
}

fn ranges(node: &Node, owner: &Owner) -> u64 {
    node.metadata.image().stream(owner.stream.id()).expect("exists").ranges
}

#[tokio::test(start_paused = true)]
async fn small_ranges_become_few_and_every_record_stays() {
    let mut world = World::new(70).await;
    world.config.merge_from = 16;
    let node = world.start().await;
    let topic = node.create_topic("a", 3).await;
    let owners = [node.open(topic, 0).await, node.open(topic, 1).await, node.open(topic, 2).await];
    for _ in 0..10 {
        upload(&node, &owners, 20).await;
        // In the middle of a range that is to be merged.
        owners[0].stream.trim(owners[0].stream.start() + 7).await.expect("trimmed");
        settle(&world).await;
    }
    for owner in &owners {
        assert!(ranges(&node, owner) < 40, "{} ranges of 200", ranges(&node, owner));
        node.empty_caches();
        owner.check_all(2_000).await;
        assert_eq!(owner.stream.end(), 600);
    }
    assert!(node.streams.stats().ranges_merged >= 3 * 160);
    let objects = world.objects().await.len();
    assert!(objects < 60, "{objects} objects of 200 uploads");
    drop(owners);
    world.kill(node).await;
    let node = world.start().await;
    for partition in 0..3 {
        let owner = node.open(topic, partition).await;
        assert_eq!(owner.stream.start(), if partition == 0 { 70 } else { 0 });
        owner.check_all(2_000).await;
    }
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_that_a_merge_overtakes_returns_no_batch_twice() {
    let mut world = World::new(73).await;
    world.config.merge_from = 16;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owners = [node.open(topic, 0).await];
    let owner = &owners[0];
    upload(&node, &owners, 20).await;
    assert_eq!(ranges(&node, owner), 20);
    node.empty_caches();

    // Only a sequential reader continues into the next range.
    let first = owner.stream.read(&ReadRequest::new(0, 1)).await.expect("readable");
    let request = ReadRequest::new(first[0].end, 1 << 20);
    let mut overtaken = Box::pin(owner.stream.read(&request));
    assert!(overtaken.as_mut().now_or_never().is_none(), "the read waits for the store");
    // Another reader puts the waiting read's block into the cache, which outlasts the object.
    owner.stream.read(&ReadRequest::new(request.offset + 1, 1)).await.expect("readable");

    settle(&world).await;
    assert!(ranges(&node, owner) < 10, "{} ranges of 20", ranges(&node, owner));
    owner.check_all(2_000).await;

    let batches = overtaken.await.expect("readable");
    assert_eq!(batches[0].first, request.offset);
    assert!(batches.is_sorted_by(|earlier, later| earlier.end == later.first), "{batches:?}");
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_rare_record_does_not_keep_a_large_object() {
    let mut world = World::new(71).await;
    world.config.upload_bytes = 2 << 20;
    world.config.leftover_interval = Duration::from_secs(200);
    let node = world.start().await;
    let topic = node.create_topic("a", 2).await;
    let (rare, busy) = (node.open(topic, 0).await, node.open(topic, 1).await);
    rare.write(1, 500).await;
    busy.write(10, 200_000).await;
    node.streams.flush().await.expect("flushed");
    let before = world.objects().await;
    busy.stream.trim(10).await.expect("trimmed to the end");
    settle(&world).await;
    tokio::time::sleep(Duration::from_secs(200)).await;
    settle(&world).await;
    let after = world.objects().await;
    assert!(!after.contains(&before[0]), "{before:?} and {after:?}");
    let mut left = 0;
    for key in &after {
        left += world.store.head(key).await.expect("there").size;
    }
    assert!(left < 5_000, "{left} bytes");
    node.empty_caches();
    rare.check_all(1_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_is_left_unchanged_and_does_not_block_other_merges() {
    let mut world = World::new(72).await;
    world.config.merge_from = 16;
    let node = world.start().await;
    let topic = node.create_topic("a", 2).await;
    let owners = [node.open(topic, 0).await, node.open(topic, 1).await];
    upload(&node, &owners[..1], 20).await;
    let damaged = world.objects().await[9].clone();
    let size = world.store.head(&damaged).await.expect("there").size;
    world.store.discard(&damaged).await.expect("deleted");
    let zeros = vec![bytes::Bytes::from(vec![0; usize::try_from(size).expect("small")])];
    world.store.put_new(&damaged, zeros).await.expect("put");
    upload(&node, &owners, 20).await;
    node.empty_caches();
    settle(&world).await;
    assert!(ranges(&node, &owners[0]) < 25, "{} ranges", ranges(&node, &owners[0]));
    assert!(ranges(&node, &owners[1]) < 10);
    assert!(world.objects().await.contains(&damaged));
    owners[1].check_all(1_000).await;
    let after = owners[0].read_from(30, 1_000).await.expect("what comes after it is readable");
    assert_eq!(after.len(), 30);
    assert!(owners[0].read_from(27, 1_000).await.is_err());
    world.stop(node).await;
}
