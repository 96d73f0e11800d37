use std::time::Duration;

use aquifer_image::Image;
use aquifer_objects::StoreFaults;
use aquifer_stream::{Filler, StoreSet};
use aquifer_types::{LogIndex, NodeId};

use super::assert_fails;
use super::broker::{Broker, batch, register};
use crate::error::Result;
use crate::{
    AffectedRange, ForcePlan, RecoveryError, RestoreOptions, RestorePlan, RestoreTarget, newer_points,
};

const FILLER: Filler = |offsets| vec![batch(offsets, 0)];

fn offsets(ranges: &[AffectedRange]) -> Vec<Option<(u64, u64)>> {
    ranges.iter().map(|range| range.offsets).collect()
}

async fn execute(broker: &Broker, plan: RestorePlan) -> Result<Image> {
    let target =
        RestoreTarget { brokers: [NodeId(5)].into(), offset_gap: 1_000, filler: FILLER, lost_filler: FILLER };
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
async fn a_slow_broker_gets_more_time_only_after_repeated_attempts_at_a_point() {
    let broker = Broker::start().await;
    for attempt in 1..=14 {
        assert_eq!(broker.delay_point(Duration::from_secs(3)).await, attempt % 7 == 0, "attempt {attempt}");
    }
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
    assert_eq!(offsets(&plan.other_points[0].ahead), [Some((0, 9))]);
    let announced = plan.skipped[0].gaps.clone().unwrap();
    let plan =
        broker.plan(RestoreOptions { accept_missing: true, ..RestoreOptions::default() }).await.unwrap();
    assert_eq!((plan.point.id, plan.missing_objects.len()), (incomplete, 1));
    assert_eq!((offsets(&plan.gaps), &plan.gaps), (vec![None, Some((0, 9))], &announced));
    let restored = execute(&broker, plan).await.unwrap();
    assert_eq!((restored.check(), broker.end_in(&restored)), (Ok(()), 1_010));
    let repeated = broker.plan(RestoreOptions::default()).await.unwrap();
    assert_eq!(Some(repeated.point), restored.restore_point(), "the restored image needs no missing object");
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
async fn an_unreadable_image_is_not_downloaded_again_for_each_of_its_deltas() {
    let broker = Broker::start().await;
    // A delta is written only if it is much smaller than the image.
    for _ in 0..30 {
        broker.upload().await;
    }
    let base = broker.next_point().await;
    for _ in 0..10 {
        broker.next_point().await;
    }
    broker.damage(&broker.point_key(base), 0).await;
    let before = broker.backends[0].traffic().gets;
    assert_fails(broker.plan(RestoreOptions::default()).await, "10 older points cannot be used");
    assert!(broker.backends[0].traffic().gets - before < 10);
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
    let plan =
        broker.plan(RestoreOptions { accept_missing: true, ..RestoreOptions::default() }).await.unwrap();
    broker.backends[0].remove(&key);
    assert_fails(execute(&broker, plan).await, &key);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_lost_its_marker_can_be_restored() {
    let broker = Broker::start().await;
    broker.write().await;
    broker.next_point().await;
    broker.backends[0].remove("cluster");
    let both = StoreSet::new(broker.stores[0].clone(), Some(broker.stores[0].clone()));
    assert_fails(RestorePlan::new(&both, RestoreOptions::default()).await, "configure only one store");
    assert_fails(
        ForcePlan::new(broker.recovery.parts.streams.stores(), None, &broker.image()).await,
        "cluster.id=",
    );
    let restored = execute(&broker, broker.plan(RestoreOptions::default()).await.unwrap()).await.unwrap();
    assert_eq!((broker.end_in(&restored), restored.store_id()), (1_010, broker.image().store_id()));
}

#[tokio::test(start_paused = true)]
async fn an_idle_store_counts_as_full_only_on_a_broker_that_writes_no_restore_points() {
    // The broker with the lowest id writes the points.
    for (other, is_full) in [(NodeId(0), true), (NodeId(2), false)] {
        let broker = Broker::start().await;
        let parts = &broker.recovery.parts;
        broker.upload().await;
        broker.next_point().await;
        broker.backends[0].set_faults(StoreFaults { rejects_writes: true, ..StoreFaults::default() });
        register(&parts.metadata, other, &parts.random).await;
        broker.delete_topic().await;
        // The other broker never joins a point, so these writes take the place of the journal's.
        let writing = async {
            loop {
                if !is_full {
                    broker.stores[0].test_write().await;
                }
                tokio::time::sleep(Duration::from_secs(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_mins(10), writing).await.unwrap_err();
        assert_eq!(parts.streams.tier().access.is_store_full(), is_full);
    }
}

#[tokio::test(start_paused = true)]
async fn every_request_of_a_restore_is_retried() {
    let broker = Broker::start().await;
    broker.next_point().await;
    broker.backends[0].set_faults(StoreFaults { refused_per_mille: 200, ..StoreFaults::default() });
    for _ in 0..20 {
        execute(&broker, broker.plan(RestoreOptions::default()).await.unwrap()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_restore_reports_the_newer_point_that_the_first_one_has_superseded() {
    let broker = Broker::start().await;
    let older = broker.next_point().await;
    broker.write().await;
    let newer = broker.next_point().await;
    let at = |point| broker.plan(RestoreOptions { point, ..RestoreOptions::default() });
    execute(&broker, at(Some(older)).await.unwrap()).await.unwrap();

    let repeated = at(None).await.unwrap();
    let other = &repeated.other_points[0];
    assert_eq!((repeated.superseded_by, other.point, other.is_newer), (None, newer, true));
    assert_eq!(at(Some(newer)).await.unwrap().superseded_by, Some(repeated.history));
}

#[tokio::test(start_paused = true)]
async fn an_outdated_survivor_is_compared_with_the_newest_point_and_fences_only_its_own_store() {
    let broker = Broker::start().await;
    let key = broker.upload().await;
    let (parts, survivor) = (&broker.recovery.parts, broker.image());
    let stores = parts.streams.stores();
    broker.write().await;
    let point = broker.next_point().await;
    broker.upload().await;
    let current = ForcePlan::new(stores, None, &broker.image()).await.unwrap().comparison;
    assert!(!current.is_behind(), "{current:?}");
    assert_eq!(offsets(&current.lost_by_restore.unwrap()), [Some((20, 29))]);
    assert_fails(ForcePlan::new(&broker.stores[1].clone().into(), None, &survivor).await, "check store.url");

    broker.backends[0].remove(&key);
    let plan = ForcePlan::new(stores, None, &survivor).await.unwrap();
    let outdated = plan.comparison.clone();
    assert!(outdated.generations_behind > 0 && outdated.has_unknown_objects);
    assert_eq!(offsets(&outdated.newer_points[0].ahead), [Some((10, 19))]);
    assert_eq!(offsets(&outdated.gaps), [None, Some((0, 9))]);
    let forced = plan.execute(FILLER, &parts.clock, &parts.random).await.unwrap();
    assert_eq!((forced.recoveries(), forced.check()), (1, Ok(())));
    assert_fails(parts.streams.check_store().await.map_err(Into::into), "which this cluster did not write");
    assert_eq!(newer_points(stores, None, &forced).await.unwrap(), outdated.newer_points);

    // The operator prefers a restore after all. It must not repeat the ids and epochs of the forced quorum.
    let plan =
        broker.plan(RestoreOptions { accept_missing: true, ..RestoreOptions::default() }).await.unwrap();
    assert!(plan.point.id == point && plan.superseded_by.is_some());
    assert_eq!(execute(&broker, plan).await.unwrap().recoveries(), 2);
}
