use aquifer_image::StoreCopy;
use aquifer_tier::marker::Marker;
use aquifer_types::{ClusterId, StoreId};

use super::assert_fails;
use super::broker::Broker;
use crate::{RestoreOptions, RestorePlan, VerifyOptions};

/// A broker that has switched to its second store, and the key of an object in the first one.
async fn switched() -> (Broker, String) {
    let broker = Broker::start().await;
    let key = broker.upload().await;
    broker.next_point().await;
    assert!(broker.recovery.add_store().await.unwrap().unconfirmed_brokers.is_empty());
    assert!(broker.recovery.switch_store(false).await.unwrap().is_secondary_current);
    (broker, key)
}

pub(super) async fn copy(broker: &Broker, again: bool) {
    broker.recovery.copy_store(1 << 20, again).await.unwrap();
    broker.wait_for(|image| image.store_copy().is_some_and(StoreCopy::is_complete)).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_change_the_new_store_alone_restores_all_records() {
    let (broker, old) = switched().await;
    let new = broker.upload().await;
    assert_eq!(broker.backends[0].content(&new), None);
    assert_eq!(broker.verify(VerifyOptions::default()).await.uncopied_objects, 1);
    assert!(broker.recovery.detach_store(false).await.is_err(), "the copy has not started");

    copy(&broker, false).await;
    assert_eq!(broker.backends[1].content(&old).unwrap(), broker.backends[0].content(&old).unwrap());
    assert!(!broker.recovery.detach_store(false).await.unwrap().is_attached);
    broker.next_point().await;
    let [previous, current] = broker.stores.clone().map(Into::into);
    assert_fails(RestorePlan::new(&previous, RestoreOptions::default()).await, "the cluster has detached");
    let plan = RestorePlan::new(&current, RestoreOptions::default()).await.unwrap();
    assert_eq!(broker.end_in(&plan.image), 20);
}

#[tokio::test(start_paused = true)]
async fn a_restore_reports_that_the_cluster_has_switched_away_from_its_store() {
    let (broker, _) = switched().await;
    let first = broker.stores[0].clone().into();
    assert!(RestorePlan::new(&first, RestoreOptions::default()).await.unwrap().lacks_newer_store);
    assert!(!broker.plan(RestoreOptions::default()).await.unwrap().lacks_newer_store);
    broker.recovery.switch_store(true).await.unwrap();
    assert!(!RestorePlan::new(&first, RestoreOptions::default()).await.unwrap().lacks_newer_store);
}

#[tokio::test(start_paused = true)]
async fn a_store_is_not_detached_while_it_has_the_only_copy_of_an_object() {
    let (broker, key) = switched().await;
    copy(&broker, false).await;
    broker.backends[1].remove(&key);
    assert_fails(broker.recovery.detach_store(false).await, "copy --again");
    copy(&broker, true).await;
    assert!(!broker.recovery.detach_store(false).await.unwrap().is_attached);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_in_use_cannot_be_added() {
    let broker = Broker::start().await;
    let (recovery, store) = (&broker.recovery, &broker.stores[1]);
    store.create_empty("data/unknown").await.unwrap();
    assert_fails(recovery.add_store().await, "already contains objects");
    Marker::write(store, ClusterId(recovery.parts.random.uuid()), StoreId::default()).await.unwrap();
    assert_fails(recovery.add_store().await, "belongs to another cluster");
    assert_fails(recovery.switch_store(false).await, "has not been added");
}
