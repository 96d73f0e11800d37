//! Tests of the uploads that are never merged. All sizes are a 256th of the real ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::retention::Retention;
use aquifer_image::{Level, ObjectState};
use aquifer_sizing::FinalSizes;
use aquifer_tier::MergePolicy;
use aquifer_types::ObjectId;
use tokio::time::sleep;

use super::outages::{self, SILENT, until_stored};
use super::world::{Node, Owner, World};

const SIZES: FinalSizes = FinalSizes { range_bytes: 4 << 10, object_bytes: 32 << 10 };
const LARGE: usize = 10 << 10;
const SMALL: usize = 100;
const UPLOADS: u64 = 40;

fn scale_down(world: &mut World) {
    let config = &mut world.config;
    (config.final_sizes, config.upload_bytes, config.merge_from) = (SIZES, 128 << 10, 8);
    config.merge_age = Duration::from_secs(20);
}

async fn world() -> World {
    let mut world = World::new(90).await;
    scale_down(&mut world);
    world
}

async fn topic(node: &Node, name: &str, partitions: i32) -> Vec<Arc<Owner>> {
    let (topic, mut owners) = (node.create_topic(name, partitions as usize).await, Vec::new());
    for partition in 0..partitions {
        owners.push(node.open(topic, partition).await);
    }
    owners
}

/// Each upload has one batch of the given size for each partition.
async fn upload(node: &Node, times: u64, topics: &[(&[Arc<Owner>], usize)]) {
    for _ in 0..times {
        for (owners, bytes) in topics {
            for owner in *owners {
                owner.write(3, *bytes).await;
            }
        }
        node.streams.flush().await.expect("flushed");
    }
}

/// Waits until every kind of merge has been due.
async fn until_merged(world: &World) {
    sleep(Duration::from_secs(60)).await;
    world.hand.advance(600_000);
    sleep(Duration::from_secs(60)).await;
}

/// The ranges of a partition, whether they are listed or sealed.
fn ranges(node: &Node, owner: &Owner) -> u64 {
    let image = node.metadata.image();
    image.extents(owner.stream.id(), 0).map(|extent| extent.summary(&image).ranges).sum()
}

fn listed_objects(node: &Node, owners: &[Arc<Owner>]) -> BTreeSet<ObjectId> {
    let image = node.metadata.image();
    owners.iter().flat_map(|owner| image.ranges(owner.stream.id(), 0)).map(|range| range.object).collect()
}

fn final_objects(node: &Node) -> u64 {
    let is_final =
        |state: &ObjectState| matches!(state, ObjectState::Committed { commit, .. } if commit.is_final);
    node.metadata.image().objects().filter(|(_, state)| is_final(state)).count() as u64
}

async fn check_all(node: &Node, owners: &[Arc<Owner>]) {
    node.empty_caches();
    for owner in owners {
        owner.check_all(50_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_partitions_are_sealed_as_they_are_while_their_small_neighbours_are_merged() {
    let world = world().await;
    let node = world.start().await;
    let (large, small) = (topic(&node, "large", 8).await, topic(&node, "small", 20).await);
    upload(&node, UPLOADS, &[(&large, LARGE), (&small, SMALL)]).await;
    until_merged(&world).await;

    assert_eq!(final_objects(&node), UPLOADS);
    assert!(large.iter().all(|owner| ranges(&node, owner) == UPLOADS));
    assert!(listed_objects(&node, &large).len() < 16, "the ranges are in manifests");
    assert!(small.iter().all(|owner| ranges(&node, owner) < UPLOADS / 4));
    check_all(&node, &[large, small].concat()).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn final_objects_stay_after_a_restart_and_are_deleted_with_their_records() {
    let world = world().await;
    let node = world.start().await;
    let topic = node.create_topic("large", 1).await;
    upload(&node, UPLOADS, &[(&[node.open(topic, 0).await], 5 * LARGE)]).await;
    world.kill(node).await;

    let node = world.start().await;
    let owners = [node.open(topic, 0).await];
    upload(&node, 1, &[(&owners, 5 * LARGE)]).await;
    until_merged(&world).await;
    assert_eq!(final_objects(&node), UPLOADS + 1);
    check_all(&node, &owners).await;
    owners[0].stream.trim(3 * UPLOADS).await.expect("trimmed");
    until_merged(&world).await;
    assert_eq!(final_objects(&node), 1);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn topics_with_different_retention_share_no_final_object_and_compacted_ones_have_none() {
    let world = world().await;
    let node = world.start().await;
    node.streams.tier().merging.set_policy(Box::new(|_, topic| MergePolicy {
        retention: Retention { ms: (&*topic.name == "brief").then_some(86_400_000), bytes: None },
        uncompacted_span_ms: (&*topic.name == "compacted").then_some(86_400_000),
        ..MergePolicy::default()
    }));
    let brief = topic(&node, "brief", 4).await;
    let (lasting, compacted) = (topic(&node, "lasting", 4).await, topic(&node, "compacted", 4).await);
    upload(&node, 3, &[(&brief, LARGE), (&lasting, LARGE), (&compacted, LARGE)]).await;

    let objects = [&brief, &lasting, &compacted].map(|owners| listed_objects(&node, owners));
    assert_eq!(objects.iter().flatten().collect::<BTreeSet<_>>().len(), 9);
    assert_eq!(final_objects(&node), 6);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn brief_bursts_between_trickles_are_merged() {
    let world = world().await;
    let node = world.start().await;
    let bursty = topic(&node, "bursty", 1).await;
    for _ in 0..20 {
        upload(&node, 2, &[(&bursty, 10 * LARGE)]).await;
        upload(&node, 7, &[(&bursty, SMALL)]).await;
    }
    until_merged(&world).await;
    assert_eq!(final_objects(&node), 4, "only the first burst, and two ranges after it");
    let left = ranges(&node, &bursty[0]);
    assert!(left < 90, "{left} ranges of 180 uploads");
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn ranges_between_final_ones_do_not_hide_later_ranges_and_are_sealed() {
    let mut world = world().await;
    (world.config.merge_from, world.config.merge_age) = (4, Duration::from_secs(3_600));
    let node = world.start().await;
    let bursty = topic(&node, "bursty", 1).await;
    for _ in 0..30 {
        upload(&node, 9, &[(&bursty, 4 * LARGE)]).await;
        upload(&node, 3, &[(&bursty, SMALL)]).await;
        sleep(Duration::from_secs(20)).await;
    }
    let before = ranges(&node, &bursty[0]);
    upload(&node, 2 * UPLOADS, &[(&bursty, SMALL)]).await;
    until_merged(&world).await;
    let added = ranges(&node, &bursty[0]) - before;
    assert!(added < UPLOADS, "{added} ranges of the trickle");

    for _ in 0..3 {
        world.hand.advance(4_000_000);
        sleep(Duration::from_secs(3_600)).await;
    }
    let listed = node.metadata.image().ranges(bursty[0].stream.id(), 0).count();
    assert!(listed < 20, "{listed} ranges are listed");
    check_all(&node, &bursty).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn too_few_large_partitions_and_an_earlier_level_have_no_final_objects() {
    for (partitions, level) in [(2, Level::NEWEST), (8, Level::INTEGRITY)] {
        let mut world = world().await;
        world.level = level;
        let node = world.start().await;
        let large = topic(&node, "large", partitions).await;
        upload(&node, UPLOADS, &[(&large, LARGE)]).await;
        until_merged(&world).await;
        assert_eq!(final_objects(&node), 0);
        assert!(ranges(&node, &large[0]) < UPLOADS / 4);
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_are_merged_again_once_the_cluster_has_too_many_objects_for_their_size() {
    let mut world = world().await;
    world.config.final_sizes = FinalSizes { range_bytes: 1_000, object_bytes: 1_000 };
    world.config.removal_delay_ms = 0;
    let node = world.start().await;
    let large = topic(&node, "large", 1).await;
    // 2 000 bytes stay final until the cluster has 125 objects.
    for _ in 0..15 {
        upload(&node, 20, &[(&large, 2_000)]).await;
        until_merged(&world).await;
    }
    let objects = node.metadata.image().object_count();
    assert!((100..150).contains(&objects), "{objects} objects of 300 uploads");
    check_all(&node, &large).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn spooled_final_objects_are_uploaded_once_after_the_outage() {
    let (mut world, store) = outages::world(91, 64 << 20).await;
    scale_down(&mut world);
    let node = world.start().await;
    let (large, small) = (topic(&node, "large", 8).await, topic(&node, "small", 2).await);
    store.set_faults(SILENT());
    upload(&node, UPLOADS, &[(&large, LARGE), (&small, SMALL)]).await;
    assert!(node.metadata.image().backlog().count() as u64 >= UPLOADS);
    store.set_faults(Default::default());
    until_stored(&world, &node).await;
    until_merged(&world).await;
    assert_eq!(final_objects(&node), UPLOADS);
    check_all(&node, &[large, small].concat()).await;
    world.stop(node).await;
}
