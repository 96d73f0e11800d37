use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    HandOver, HandedOver, MovePartition, MovePartitions, Outcome, PrepareObjects, TrimStreams,
};
use aquifer_objects::StoreOptions;
use aquifer_runtime::Random;

use super::Stage;
use super::world::{OTHERS, World};
use crate::{ReadError, ReadRequest, TrimError};

#[tokio::test(start_paused = true)]
async fn a_trim_really_deletes_objects() {
    let world = World::new(60).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    for _ in 0..5 {
        owner.write(10, 1_000).await;
        node.streams.flush().await.expect("flushed");
    }
    assert_eq!(world.objects().await.len(), 5);
    let beyond = owner.stream.trim(51).await;
    assert!(matches!(beyond, Err(TrimError::OutOfRange { new_start: 51, end: 50, .. })), "{beyond:?}");
    owner.stream.trim(25).await.expect("trimmed");
    owner.stream.trim(5).await.expect("a lower start changes nothing");
    assert_eq!(owner.stream.start(), 25);
    let early = owner.stream.read(&ReadRequest::new(24, 100)).await;
    assert!(matches!(early, Err(ReadError::OutOfRange { start: 25, .. })), "{early:?}");
    owner.check_all(100).await;
    // Newer checkpoints have replaced those in the old objects. Wait for the deletion delay that protects
    // readers.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(world.objects().await.len(), 5);
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(world.objects().await.len(), 3);
    assert_eq!(node.streams.stats().objects_deleted, 2);
    node.empty_caches();
    owner.check_all(100).await;

    owner.stream.trim(50).await.expect("trimmed to the end");
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
    // The newest object has the live checkpoint.
    assert_eq!(world.objects().await.len(), 1);
    world.stop(node).await;
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    assert_eq!((owner.stream.start(), owner.stream.end()), (50, 50));
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_outlives_its_records_does_not_keep_their_object() {
    let mut world = World::new(64).await;
    world.config.upload_bytes = 2 << 20;
    let node = world.start().await;
    let topic = node.create_topic("a", 2).await;
    let (written, other) = (node.open(topic, 0).await, node.open(topic, 1).await);
    for owner in [&written, &other] {
        owner.write(10, 100_000).await;
    }
    node.streams.flush().await.expect("flushed");
    let first = world.objects().await;
    assert_eq!(first.len(), 1, "both are in one object");

    written.stream.trim(10).await.expect("trimmed to the end");
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.objects().await, first, "half of it is needed");

    other.stream.trim(10).await.expect("trimmed to the end");
    for _ in 0..2 {
        world.hand.advance(600_000);
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    let left = world.objects().await;
    assert!(left.len() == 1 && left != first, "{left:?}");
    assert!(world.store.head(&left[0]).await.expect("there").size < 2_000);
    drop((written, other));
    world.kill(node).await;
    let node = world.start().await;
    for partition in 0..2 {
        let owner = node.open(topic, partition).await;
        assert_eq!((owner.stream.start(), owner.stream.end()), (10, 10));
        owner.write(1, 1_000).await;
        owner.check_all(10_000).await;
    }
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_sweep_deletes_an_object_that_reappears_after_its_deletion_and_no_other() {
    let world = World::new(66).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(10, 1_000).await;
    node.streams.flush().await.expect("flushed");
    owner.write(10, 1_000).await;
    node.streams.flush().await.expect("flushed");
    owner.stream.trim(15).await.expect("trimmed");
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let needed = world.objects().await;
    assert_eq!(needed.len(), 1);
    let late = "data/00000000000000000/00000000000000000000";
    assert!(!needed.iter().any(|key| key == late), "it was deleted");
    let others = ["data/00000000000000000/00000000000000999999", "data/00000000000000000/notes"];
    for key in [late, others[0], others[1]] {
        world.store.put_new(key, vec![bytes::Bytes::from_static(b"late")]).await.expect("put");
    }
    tokio::time::sleep(Duration::from_secs(3700)).await;
    let found = world.objects().await;
    assert!(!found.iter().any(|key| key == late), "{found:?}");
    assert!(needed.iter().all(|key| found.contains(key)), "{found:?}");
    assert!(others.iter().all(|key| found.iter().any(|found| found == key)), "{found:?}");
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_below_the_start_discovers_a_trim_whose_response_was_lost() {
    let world = World::new(67).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    for _ in 0..2 {
        owner.write(10, 1_000).await;
        node.streams.flush().await.expect("flushed");
    }
    let shared = &node.streams.0;
    let trims = vec![(owner.stream.id(), 12)];
    let trim = TrimStreams {
        node: shared.context.node,
        broker_epoch: shared.context.broker_epoch,
        now_ms: shared.context.clock.wall_ms(),
        trims,
    };
    node.metadata.propose(trim).await.expect("taken");
    node.empty_caches();
    assert_eq!(owner.stream.start(), 0, "nobody told it");
    let early = owner.stream.read(&ReadRequest::new(3, 100)).await;
    assert!(matches!(early, Err(ReadError::OutOfRange { start: 12, .. })), "{early:?}");
    owner.check_all(1_000).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn records_in_the_wal_can_be_trimmed_too() {
    let world = World::new(61).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    for _ in 0..5 {
        owner.write(10, 1_000).await;
    }
    owner.stream.trim(30).await.expect("trimmed");
    assert_eq!(owner.read_from(30, 1_000).await.expect("readable").len(), 2);
    world.kill(node).await;
    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    assert_eq!((owner.stream.start(), owner.stream.end()), (30, 50));
    node.streams.flush().await.expect("flushed");
    node.empty_caches();
    assert_eq!(owner.read_from(30, 1_000).await.expect("readable").len(), 2);
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_upload_of_a_dead_process_is_swept() {
    let world = World::new(62).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    node.streams.0.faults.stop_at(Stage::Put);
    let streams = node.streams.clone();
    tokio::select! {
        () = node.streams.0.faults.stopped() => {}
        _ = streams.flush() => panic!("the upload did not stop"),
    }
    drop(owner);
    world.kill(node).await;
    let orphans = world.objects().await;
    assert_eq!(orphans.len(), 1);

    let node = world.start().await;
    let owner = node.open(topic, 0).await;
    node.streams.flush().await.expect("flushed");
    assert_eq!(world.objects().await.len(), 2);
    // Wait for the upload's time limit, and then for the deletion delay.
    for _ in 0..2 {
        world.hand.advance(4_000_000);
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    let left = world.objects().await;
    assert_eq!(left.len(), 1);
    assert_ne!(left, orphans);
    node.empty_caches();
    owner.check_all(100).await;
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_a_deleted_topic_are_deleted() {
    let world = World::new(63).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(1, 1_000).await;
    node.streams.flush().await.expect("flushed");
    owner.write(1, 1_000).await;
    node.delete_topic(topic, world.clock.wall_ms()).await;
    // The uploader encounters the deletion before it has been notified.
    node.streams.flush().await.expect("flushed");
    world.hand.advance(600_000);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(world.objects().await, Vec::<String>::new());
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_moved_stream_does_not_block_the_retention_of_others() {
    let world = World::new(67).await;
    let node = world.start().await;
    let topic = node.create_topic("a", 2).await;
    let (moved, stays) = (node.open(topic, 0).await, node.open(topic, 1).await);
    for owner in [&moved, &stays] {
        owner.write(10, 1_000).await;
    }
    node.streams.flush().await.expect("flushed");
    node.streams.release(moved.stream.id());
    let trims = vec![(moved.stream.id(), 10), (stays.stream.id(), 10)];
    node.streams.trim(trims).await.expect("the others are trimmed");
    assert_eq!(stays.stream.start(), 10);
    assert!(matches!(moved.stream.trim(5).await, Err(TrimError::Closed(_))));
    world.stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_deletions_is_cleared_without_pauses_and_its_folders_are_removed_with_it() {
    let mut world = World::new(70).await;
    let simulated = aquifer_objects::SimulatedStore::new(
        70,
        aquifer_objects::StoreFaults::default(),
        world.clock.clone(),
    );
    world.store = simulated.attach(&StoreOptions::default(), world.clock.clone(), Random::seeded(70)).0;
    let node = world.start().await;
    let (broker, broker_epoch) = node.streams.registration();
    let now_ms = world.clock.wall_ms();
    let prepare = PrepareObjects { node: broker, broker_epoch, count: 3_500, now_ms, time_limit_ms: 1_000 };
    node.metadata.propose(prepare).await.expect("prepared");
    world.hand.advance(2_000);
    aquifer_maintenance::sweep_once(node.streams.tier()).await;
    assert_eq!(node.metadata.image().marked_count(), 3_500);

    // The metrics count the removal of a folder as a deletion.
    let deletes = || world.store.metrics().operations[aquifer_objects::Operation::Delete as usize].attempts;
    let before = deletes() - simulated.traffic().deletes;
    world.hand.advance(600_000);
    aquifer_maintenance::sweep_once(node.streams.tier()).await;
    assert_eq!(node.metadata.image().marked_count(), 0);
    assert_eq!(deletes() - simulated.traffic().deletes - before, 4, "the next id is in a nested folder");
    world.stop(node).await;
}

/// HDFS limits the number of entries in a directory.
#[tokio::test(start_paused = true)]
async fn an_empty_folder_is_removed_once_it_can_receive_no_more_objects() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut world = World::new(69).await;
    let url = format!("file://{}", directory.path().display());
    let options = StoreOptions::default();
    let store = aquifer_objects::open(&url, &options, world.clock.clone(), Random::seeded(69)).await;
    world.store = store.expect("opened");
    world.config.leftover_interval = Duration::from_secs(60);
    let node = world.start().await;
    let topic = node.create_topic("a", 1).await;
    let owner = node.open(topic, 0).await;
    owner.write(10, 1_000).await;
    node.streams.flush().await.expect("flushed");
    let exists = |folder: &str| directory.path().join("data").join(folder).exists();
    assert!(exists("00000000000000000"));
    let (broker, broker_epoch) = node.streams.registration();
    for (old, new) in [("00000000000000000", "1000/000/001"), ("1000/000/001", "1000/000/002")] {
        // Allocate object ids beyond the folder, and never use them.
        for _ in 0..11 {
            let now_ms = world.clock.wall_ms();
            let prepare =
                PrepareObjects { node: broker, broker_epoch, count: 100, now_ms, time_limit_ms: 1_000 };
            node.metadata.propose(prepare).await.expect("prepared");
        }
        let late =
            aquifer_tier::object_key(aquifer_types::ObjectId(node.metadata.image().next_object().get() - 1));
        owner.write(10, 1_000).await;
        node.streams.flush().await.expect("flushed");
        owner.stream.trim(owner.stream.end() - 5).await.expect("trimmed");
        // Prepared objects expire, and are deleted later.
        for _ in 0..2 {
            world.hand.advance(600_000);
            tokio::time::sleep(Duration::from_secs(100)).await;
        }
        assert!(!exists(old) && exists(new));
        world.store.create_empty(&late).await.expect("put");
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert!(!world.objects().await.contains(&late), "orphans are found in nested folders");
        node.empty_caches();
        owner.check_all(10_000).await;
    }
    world.stop(node).await;
}

/// A handover may be applied while such an upload is in flight. That must not stop the broker.
#[tokio::test(start_paused = true)]
async fn a_checkpoint_renewal_after_a_handover_does_not_fail_the_upload() {
    let world = World::new(68).await;
    let node = world.start().await;
    world.register(&node.metadata, OTHERS[0]).await;
    let topic = node.create_topic("a", 2).await;
    let (moved, stays) = (node.open(topic, 0).await, node.open(topic, 1).await);
    for owner in [&moved, &stays] {
        owner.write(10, 1_000).await;
    }
    node.streams.flush().await.expect("flushed");
    let moves = vec![MovePartition { topic, index: 0, to: Some(OTHERS[0]), replicas: None }];
    node.metadata.propose(MovePartitions { moves }).await.expect("asked for");
    let moving = node.metadata.image().partition(topic, 0).expect("exists").moving.expect("asked for");
    let (broker, broker_epoch) = node.streams.registration();
    let partitions = vec![HandedOver { topic, index: 0, asked_at: moving.asked_at, end: 10 }];
    let handed = node.metadata.propose(HandOver { node: broker, broker_epoch, partitions }).await;
    assert!(matches!(handed, Ok(Outcome::HandedOver { kept }) if kept.is_empty()));

    stays.append(5, 1_000).expect("room");
    node.streams.0.renewing.lock().insert(moved.stream.id(), Arc::clone(&moved.stream.0));
    node.streams.flush().await.expect("the other partition's records go to the store all the same");
    assert_eq!(stays.stream.offloaded_end(), 15);
    node.streams.0.renewing.lock().insert(moved.stream.id(), Arc::clone(&moved.stream.0));
    node.streams.flush().await.expect("also when there is nothing else");
    stays.check_all(10_000).await;
    world.stop(node).await;
}
