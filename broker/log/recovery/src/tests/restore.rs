use aquifer_image::Image;
use aquifer_objects::StoreFaults;
use aquifer_types::{LogIndex, NodeId};

use super::assert_fails;
use super::broker::{Broker, batch};
use crate::error::Result;
use crate::{
    RecoveryError, RestoreOptions, RestorePlan, RestoreTarget, generations_behind, prepare_survivor,
};

async fn execute(broker: &Broker, plan: RestorePlan) -> Result<Image> {
    let target = RestoreTarget {
        brokers: [NodeId(5)].into(),
        offset_gap: 1_000,
        filler: |offsets| vec![batch(offsets, 0)],
    };
    plan.execute(&target, &broker.recovery.parts.clock, &broker.recovery.parts.random).await
}

#[tokio::test(start_paused = true)]
async fn a_point_contains_the_records_in_the_wal_and_no_later_ones() {
    let broker = Broker::start().await;
    assert_fails(broker.plan(RestoreOptions::default()).await, "has no restore point");
    broker.write().await;
    let first = broker.next_point().await;
    broker.write().await;
    let second = broker.next_point().await;
    broker.upload().await;

    let at = |point| broker.plan(RestoreOptions { point, ..RestoreOptions::default() });
    let newest = at(None).await.unwrap();
    assert_eq!(newest.points, [second, first]);
    assert_eq!((newest.point.id, broker.end_in(&newest.image)), (second, 20));
    assert_eq!(broker.end_in(&at(Some(first)).await.unwrap().image), 10);
    assert_fails(at(Some(LogIndex(u64::MAX))).await, "its newest restore point is");
}

#[tokio::test(start_paused = true)]
async fn a_point_with_a_missing_object_is_skipped_unless_the_loss_is_accepted() {
    let broker = Broker::start().await;
    let complete = broker.next_point().await;
    let key = broker.upload().await;
    let incomplete = broker.next_point().await;
    broker.backends[0].remove(&key);

    let plan = broker.plan(RestoreOptions::default()).await.unwrap();
    assert_eq!((plan.point.id, plan.skipped[0].point), (complete, incomplete));
    assert!(plan.skipped[0].reason.contains(&key), "{:?}", plan.skipped);
    let plan =
        broker.plan(RestoreOptions { accept_missing: true, ..RestoreOptions::default() }).await.unwrap();
    assert_eq!((plan.point.id, plan.missing_objects.len()), (incomplete, 1));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_point_is_skipped_but_a_store_failure_is_an_error() {
    let broker = Broker::start().await;
    let (intact, damaged) = (broker.next_point().await, broker.next_point().await);
    broker.damage(&broker.point_key(damaged), 0).await;
    let plan = broker.plan(RestoreOptions::default()).await.unwrap();
    assert_eq!((plan.point.id, plan.skipped[0].point), (intact, damaged));

    broker.backends[0].set_faults(StoreFaults { denied: true, ..StoreFaults::default() });
    assert!(matches!(broker.plan(RestoreOptions::default()).await, Err(RecoveryError::Store(_))));
}

#[tokio::test(start_paused = true)]
async fn a_restore_fences_the_old_cluster_skips_offsets_and_becomes_the_newest_point() {
    let broker = Broker::start().await;
    broker.write().await;
    broker.next_point().await;
    let plan = broker.plan(RestoreOptions::default()).await.unwrap();
    let streams = &broker.recovery.parts.streams;
    assert_eq!(streams.check_store().await, Ok(()), "a plan fences nothing");

    let restored = execute(&broker, plan).await.unwrap();
    assert_eq!((broker.end_in(&restored), restored.led_by(NodeId(5)).count()), (1_010, 1));
    assert_fails(streams.check_store().await.map_err(Into::into), "which this cluster did not write");
    let repeated = broker.plan(RestoreOptions::default()).await.unwrap();
    assert_eq!((Some(repeated.point), broker.end_in(&repeated.image)), (restored.restore_point(), 1_010));
}

#[tokio::test(start_paused = true)]
async fn a_restore_fails_if_an_object_was_deleted_after_the_plan() {
    let broker = Broker::start().await;
    let key = broker.upload().await;
    broker.next_point().await;
    let plan = broker.plan(RestoreOptions::default()).await.unwrap();
    broker.backends[0].remove(&key);
    assert_fails(execute(&broker, plan).await, &key);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_survivor_is_detected_and_fences_only_the_store_of_its_cluster() {
    let broker = Broker::start().await;
    let (parts, mut survivor) = (&broker.recovery.parts, Image::clone(&broker.image()));
    let stores = parts.streams.stores();
    broker.next_point().await;
    assert_eq!(generations_behind(stores, &broker.image()).await.unwrap(), 0);
    assert!(generations_behind(stores, &survivor).await.unwrap() > 0);

    let wrong = broker.stores[1].clone().into();
    assert_fails(prepare_survivor(Some(&wrong), &mut survivor, &parts.random).await, "check store.url");
    assert_eq!((survivor.recoveries(), broker.backends[1].objects().len()), (0, 0));

    prepare_survivor(Some(stores), &mut survivor, &parts.random).await.unwrap();
    assert_eq!(survivor.recoveries(), 1);
    assert_fails(parts.streams.check_store().await.map_err(Into::into), "which this cluster did not write");
}
