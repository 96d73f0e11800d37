//! A node without mirrors whose WAL or metadata is an older copy.

use std::time::Duration;

use aquifer_types::TopicId;
use tokio::time::sleep;

use super::world::{Node, World};
use crate::OpenError;

const SETTLED: Duration = Duration::from_secs(3);

/// Equal seeds give equal histories, so a world that ends here has older copies of the disks of one that continues.
async fn begun() -> (World, Node, TopicId) {
    let world = World::new(60).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 3).await;
    node.open(topic, 0).await.write(1, 100).await;
    sleep(SETTLED).await;
    (world, node, topic)
}

async fn older() -> World {
    let (world, node, _) = begun().await;
    world.kill(node).await;
    world
}

/// The error of a start, which must not change however often a supervisor restarts the node.
async fn refusal(world: &World) -> OpenError {
    let first = world.try_start().await.err().expect("refused");
    for _ in 0..10 {
        assert_eq!(world.try_start().await.err().expect("refused again").to_string(), first.to_string());
    }
    first
}

#[tokio::test(start_paused = true)]
async fn an_older_wal_is_refused_and_its_records_are_kept_once_it_is_accepted() {
    for restarts in [false, true] {
        let (mut world, mut node, topic) = begun().await;
        if restarts {
            world.kill(node).await;
            node = world.start().await;
        }
        node.open(topic, 1).await.write(1, 100).await;
        sleep(SETTLED).await;
        world.kill(node).await;
        world.disk = older().await.disk;
        let error = refusal(&world).await;
        let OpenError::Wal(aquifer_wal::OpenError::Corrupt(damage)) = error else { panic!("{error}") };
        assert_eq!(damage.unrecoverable, Some(1), "{damage}");

        world.wal.accept_loss = Some(damage.at);
        let node = world.start().await;
        node.open(topic, 1).await.write(5, 100).await;
        world.kill(node).await;
        world.wal.accept_loss = None;
        let node = world.start().await;
        assert_eq!((node.open(topic, 0).await.stream.end(), node.open(topic, 1).await.stream.end()), (1, 5));
        world.stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn older_metadata_is_refused_and_the_records_that_fit_are_kept_once_it_is_accepted() {
    let (newer, node, topic) = begun().await;
    let uploaded = node.open(topic, 1).await;
    uploaded.write(1, 100).await;
    node.streams.flush().await.expect("flushed");
    sleep(SETTLED).await;
    uploaded.write(1, 100).await;
    node.open(topic, 2).await.write(7, 100).await;
    node.open(node.create_topic("lost", 1).await, 0).await.write(1, 100).await;
    sleep(SETTLED).await;
    newer.kill(node).await;
    let mut world = older().await;
    world.disk = newer.disk;
    let error = refusal(&world).await;
    let OpenError::OlderMetadata { value } = error else { panic!("{error}") };

    world.wal.accept_loss = Some(value);
    let node = world.start().await;
    let successor = node.create_topic("same-stream-ids", 1).await;
    node.open(topic, 1).await.write(3, 100).await;
    world.kill(node).await;
    world.wal.accept_loss = None;
    let node = world.start().await;
    for (topic, partition, end) in [(topic, 1, 3), (topic, 2, 7), (successor, 0, 0)] {
        assert_eq!(node.open(topic, partition).await.stream.end(), end);
    }
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn metadata_from_before_the_last_start_stays_refused() {
    let newer = older().await;
    newer.kill(newer.start().await).await;
    let mut world = older().await;
    world.disk = newer.disk;
    let error = refusal(&world).await;
    assert!(matches!(error, OpenError::Wal(aquifer_wal::OpenError::StaleSegment { .. })), "{error}");
}

#[tokio::test(start_paused = true)]
async fn damage_to_uploaded_records_that_the_wal_retains_does_not_prevent_a_start() {
    let mut world = World::new(61).await;
    world.config.retain_after_offload = Duration::from_secs(3600);
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 100).await;
    node.streams.flush().await.expect("flushed");
    owner.write(1, 100).await;
    sleep(SETTLED).await;
    world.kill(node).await;
    world.disk.overwrite("ring-00000001.wal", 0, &[0; 8192]);
    let node = world.start().await;
    assert_eq!(node.open(topic, 0).await.stream.end(), 2);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_graceful_stop_right_after_a_recovery_leaves_nothing_that_needs_the_wal() {
    let (world, node, topic) = begun().await;
    world.kill(node).await;
    world.storage.set_sync_time(&aquifer_runtime::Random::seeded(1), Duration::from_millis(100));
    let node = world.start().await;
    node.open(topic, 0).await;
    let metadata = node.metadata.clone();
    world.stop(node).await;
    assert_eq!(metadata.image().segments().count(), 0);
}
