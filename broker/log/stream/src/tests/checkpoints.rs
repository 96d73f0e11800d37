//! Deferred checkpoints and outages of the store.

use std::time::Duration;

use aquifer_objects::StoreFaults;
use tokio::time::{sleep, timeout};

use super::outages::{SILENT, begun, parked, until_stored, world};

#[tokio::test(start_paused = true)]
async fn batches_after_the_checkpoint_can_be_replayed_without_the_store() {
    let (world, store) = world(410, 64 << 20).await;
    let (node, _, owner) = begun(&world).await;
    *owner.defers.lock() = true;
    // Enough uploads for a merge, which moves the batches to another object.
    for _ in 0..4 * world.config.merge_from {
        owner.write(1, 100).await;
        node.streams.flush().await.expect("flushed");
        sleep(Duration::from_secs(1)).await;
    }
    sleep(3 * world.config.sweep_interval).await;
    assert_eq!(node.metadata.image().stream(owner.stream.id()).expect("exists").replay_from, Some(100));
    store.set_faults(SILENT());
    node.empty_caches();
    let opening = async { (owner.stream.load_checkpoint().await, owner.read_from(100, 1 << 20).await) };
    let (checkpoint, batches) = timeout(Duration::from_secs(1), opening).await.expect("excerpts have them");
    assert!(checkpoint.expect("readable").is_some());
    assert_eq!(batches.expect("readable").len(), 4 * world.config.merge_from);
    store.set_faults(StoreFaults::default());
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
