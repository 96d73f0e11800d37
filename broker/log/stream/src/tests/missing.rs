//! Tests of the report of objects that the store has lost.

use std::time::Duration;

use aquifer_objects::{StoreFaults, StoreLatency};
use aquifer_tier::object_key;
use tokio::time::sleep;

use super::outages::{self, SILENT, begun, parked, produce};
use super::world::{Node, World};

fn missing(node: &Node) -> Vec<String> {
    node.streams.tier().counters.missing_objects.lock().iter().copied().map(object_key).collect()
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_is_reported_until_it_is_back_or_no_longer_needed() {
    let mut world = World::new(1).await;
    world.config.leftover_interval = Duration::from_secs(100);
    let (node, _, owner) = begun(&world).await;
    for _ in 0..2 {
        owner.write(100, 20_000).await;
        node.streams.flush().await.expect("flushed");
    }
    let keys = world.objects().await;
    let saved = world.store.get(&keys[1]).await.expect("stored");
    for key in &keys[..2] {
        world.store.delete(key).await.expect("deleted");
    }
    world.store.put_new(&keys[0], vec![saved.slice(..10)]).await.expect("stored");
    sleep(Duration::from_secs(120)).await;
    assert_eq!(missing(&node), keys[..2]);

    world.store.put_new(&keys[1], vec![saved]).await.expect("stored");
    sleep(Duration::from_secs(20)).await;
    assert_eq!(missing(&node), keys[..1]);
    owner.stream.trim(100).await.expect("trimmed");
    sleep(Duration::from_secs(20)).await;
    assert!(missing(&node).is_empty());
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn objects_that_are_spooled_uploaded_or_deleted_during_a_listing_are_not_missing() {
    let (world, store) = outages::world(2, 64 << 20).await;
    let (node, _, owner) = begun(&world).await;
    store.set_faults(SILENT());
    produce(&node, &owner, 10).await;
    assert!(parked(&node) > 0);
    store.set_faults(StoreFaults::default());
    for _ in 0..2 {
        aquifer_maintenance::delete_orphans(node.streams.tier()).await.expect("listed");
        assert!(missing(&node).is_empty());
        outages::until_stored(&world, &node).await;
    }
    // The search takes its image, and is then suspended while the objects change.
    store.set_latency(StoreLatency { get: Duration::from_millis(1), ..StoreLatency::default() });
    let mut search = Box::pin(aquifer_maintenance::delete_orphans(node.streams.tier()));
    assert!(futures::FutureExt::now_or_never(&mut search).is_none());
    owner.write(10, 1_000).await;
    node.streams.flush().await.expect("flushed");
    owner.stream.trim(owner.stream.end()).await.expect("trimmed");
    world.hand.advance(600_000);
    aquifer_maintenance::sweep_once(node.streams.tier()).await;
    assert!(node.streams.stats().objects_deleted > 0);
    search.await.expect("listed");
    assert!(missing(&node).is_empty());
    world.stop(node).await;
}
