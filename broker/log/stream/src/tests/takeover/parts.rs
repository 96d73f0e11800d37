//! Takeovers that need several metadata entries.

use aquifer_image::{Image, ObjectState};

use super::*;

const PARTITIONS: usize = 7;

/// A fenced owner with one record in each partition.
async fn dead_owner(node: &Node) -> Owner<'_> {
    let mut owner = Owner::leading(node, 0, PARTITIONS).await;
    for partition in (0..).take(PARTITIONS) {
        owner.write(partition, 3, 100).await;
    }
    owner.fence().await;
    owner
}

fn recoverer(owner: &Owner<'_>, world: &World, partitions_per_entry: usize) -> Recoverer<Stores> {
    Recoverer { partitions_per_entry, ..owner.recoverer(world, owner.stores.clone()) }
}

fn committed_objects(image: &Image) -> usize {
    image.objects().filter(|(_, state)| matches!(state, ObjectState::Committed { .. })).count()
}

/// Runs a takeover with two partitions per entry, and drops it as soon as `dies` holds.
async fn interrupt(owner: &Owner<'_>, world: &World, dies: impl Fn(&Image) -> bool) {
    let (recoverer, mut changes) = (recoverer(owner, world, 2), owner.node.metadata.changes());
    let died = async { changes.wait_for(|image| dies(image)).await.is_ok() };
    tokio::select! {
        biased;
        died = died => assert!(died),
        result = recoverer.take_over(OWNER, Loss::Refused) => panic!("the takeover ended early: {result:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_takeover_is_committed_in_parts() {
    let world = World::new(31).await;
    let node = world.start().await;
    let owner = dead_owner(&node).await;
    let taken =
        recoverer(&owner, &world, 2).take_over(OWNER, Loss::Refused).await.expect("all copies respond");
    assert_eq!((taken.segments.len(), taken.records), (1, 7));
    assert_eq!(committed_objects(&node.metadata.image()), 4);
    owner.check().await;
}

#[tokio::test(start_paused = true)]
async fn another_recoverer_continues_after_some_records_were_committed() {
    let world = World::new(32).await;
    let node = world.start().await;
    let owner = dead_owner(&node).await;
    interrupt(&owner, &world, |image| committed_objects(image) == 1).await;
    let image = node.metadata.image();
    assert_eq!((image.led_count(OWNER), image.segments_left_by(OWNER).count()), (PARTITIONS, 1));
    let taken =
        recoverer(&owner, &world, 3).take_over(OWNER, Loss::Refused).await.expect("all copies respond");
    assert_eq!(taken.records, 5);
    owner.check().await;
}

#[tokio::test(start_paused = true)]
async fn another_recoverer_continues_after_some_partitions_were_assigned() {
    let world = World::new(33).await;
    let node = world.start().await;
    let owner = dead_owner(&node).await;
    interrupt(&owner, &world, |image| image.led_count(OWNER) < PARTITIONS).await;
    assert_eq!(node.metadata.image().led_count(OWNER), PARTITIONS - 2);
    let taken =
        recoverer(&owner, &world, 2).take_over(OWNER, Loss::Refused).await.expect("no copy is needed");
    assert_eq!((taken.segments.len(), taken.records), (0, 0));
    owner.check().await;
}

#[tokio::test(start_paused = true)]
async fn two_recoverers_with_different_parts_commit_each_record_once() {
    let world = World::new(34).await;
    let node = world.start().await;
    let owner = dead_owner(&node).await;
    let until_done = async |partitions_per_entry| {
        let recoverer = recoverer(&owner, &world, partitions_per_entry);
        while node.metadata.image().led_count(OWNER) > 0 {
            let result = recoverer.take_over(OWNER, Loss::Refused).await;
            assert!(matches!(result, Ok(_) | Err(TakeOverError::Overtaken { .. })), "{result:?}");
        }
    };
    tokio::join!(until_done(2), until_done(3));
    owner.check().await;
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_returns_between_two_parts_recovers_the_rest() {
    let world = World::new(35).await;
    let node = world.start().await;
    let owner = dead_owner(&node).await;
    interrupt(&owner, &world, |image| committed_objects(image) == 1).await;
    let broker_epoch = register_again(&node).await;
    let own = Recoverer { node: OWNER, broker_epoch, ..recoverer(&owner, &world, 2) };
    assert_eq!(own.take_over(OWNER, Loss::Refused).await.expect("its mirrors respond").records, 5);
    let image = node.metadata.image();
    assert_eq!((image.led_count(OWNER), image.segments_left_by(OWNER).count()), (PARTITIONS, 0));
    for (_, partition) in image.partitions_of(owner.topic) {
        assert_eq!(image.stream(partition.data).expect("the stream exists").end, 3);
    }
}
