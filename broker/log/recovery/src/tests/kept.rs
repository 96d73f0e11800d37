//! Kept points in the journal, in a full store, in a change of the store, and in the restore of a cluster.

use std::time::Duration;

use aquifer_image::{Cleanup, KeepPoints, KeepSettings, KeepStep, Point};
use tokio::time::sleep;

use super::assert_fails;
use super::broker::Broker;
use super::change::copy;
use super::full_store::{FULL, start_maintenance};
use crate::{RestoreOptions, VerifyOptions};

/// A broker whose first ten records are only in a kept point that is three hours old. Returns that point and its object.
async fn with_old_point() -> (Broker, Point, String) {
    let broker = Broker::start().await;
    let parts = &broker.recovery.parts;
    let (node, broker_epoch) = parts.streams.registration();
    let settings =
        KeepSettings { writes_points: true, keep_ms: i64::MAX, default_cleanup: Cleanup::default() };
    let step = KeepStep::Declare { node, broker_epoch, settings, undo_ms: 0 };
    parts.metadata.propose(KeepPoints { now_ms: 0, step }).await.unwrap();
    let key = broker.upload().await;
    broker.next_point().await;
    let point = broker.image().restore_point().unwrap();
    broker.trim(10).await;
    broker.pass(Duration::from_hours(3));
    // The second point prunes the journal by the time of the first.
    for _ in 0..2 {
        broker.upload().await;
        broker.next_point().await;
    }
    (broker, point, key)
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_restored_from_an_old_point_only_on_request() {
    let (broker, old, _) = with_old_point().await;
    let at = |at_ms| broker.plan(RestoreOptions { at_ms: Some(at_ms), ..RestoreOptions::default() });
    let plan = at(old.at_ms + 3_600_000).await.unwrap();
    assert_eq!((plan.point, broker.end_in(&plan.image)), (old, 10));
    assert_fails(at(0).await, "no restore point at or before the requested time");

    let stream = broker.image().streams().map(|stream| stream.id).next().unwrap();
    let first_live = broker.image().ranges(stream, 10).next().unwrap().object;
    broker.backends[0].remove(&aquifer_tier::object_key(first_live));
    assert_fails(broker.plan(RestoreOptions::default()).await, "add --at TIME");
}

#[tokio::test(start_paused = true)]
async fn a_full_store_costs_the_kept_points_before_the_newest_point() {
    let (broker, old, key) = with_old_point().await;
    start_maintenance(&broker);
    let exists = || broker.backends[0].content(&key).is_some();
    sleep(Duration::from_mins(10)).await;
    assert!(exists() && broker.image().held_bytes() > 0);

    broker.backends[0].set_faults(FULL());
    broker.pass_deletion_delay();
    sleep(Duration::from_mins(4)).await;
    assert!(exists(), "a short shortage costs nothing");
    sleep(Duration::from_mins(3)).await;
    let image = broker.image();
    assert!(image.kept_point(old.id).is_none() && image.given_up_points() > 0);
    assert!(!exists());
    assert!(broker.verify(VerifyOptions::default()).await.restore_point_bad_objects.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_store_takes_the_kept_points_along() {
    let (broker, old, key) = with_old_point().await;
    broker.recovery.add_store().await.unwrap();
    broker.recovery.switch_store(false).await.unwrap();
    assert_eq!(broker.end_in(&broker.recovery.load_kept_point(old.id).await.unwrap()), 10);
    copy(&broker, false).await;
    broker.recovery.detach_store(false).await.unwrap();
    assert_eq!(broker.backends[1].content(&key), broker.backends[0].content(&key));
    broker.backends[0].remove(&broker.point_key(old.id));
    assert_eq!(broker.end_in(&broker.recovery.load_kept_point(old.id).await.unwrap()), 10);
}
