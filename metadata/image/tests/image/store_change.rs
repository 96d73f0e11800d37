//! The steps of a change of the store.

use aquifer_image::*;
use aquifer_types::{NodeId, StoreId};
use uuid::Uuid;

use crate::fixture::*;
use crate::points::publish;

const OLD: StoreId = StoreId(Uuid::from_u128(1));
const NEW: StoreId = StoreId(Uuid::from_u128(2));

fn step(cluster: &Cluster, node: NodeId, step: StoreStep) -> ChangeStore {
    ChangeStore { node, broker_epoch: cluster.epoch(node), step }
}

fn switch(cluster: &Cluster, to: StoreId) -> ChangeStore {
    step(cluster, NODE, StoreStep::Switch { to, generation: None, now_ms: 0 })
}

/// A cluster with one object, whose brokers have confirmed the new store.
fn with_added() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.ok(AdoptStore { node: NODE, broker_epoch: cluster.epoch(NODE), store: OLD });
    cluster.commit(vec![range(cluster.data(0), 0, 10)]);
    cluster.refused(step(&cluster, NODE, StoreStep::Add(OLD)));
    cluster.ok(step(&cluster, NODE, StoreStep::Add(NEW)));
    for node in [NODE, OTHER] {
        cluster.refused(switch(&cluster, NEW));
        cluster.ok(step(&cluster, node, StoreStep::Confirm(NEW)));
    }
    cluster
}

fn copied(cluster: &Cluster, lanes: u64) -> ChangeStore {
    let copy = cluster.image.store_copy().expect("there has been a switch");
    step(cluster, NODE, StoreStep::Copied { pass: copy.pass, lanes, next: copy.end })
}

#[test]
fn a_switch_expires_the_uploads_that_may_go_to_the_old_store() {
    let mut cluster = with_added();
    let object = cluster.prepare();
    cluster.ok(switch(&cluster, NEW));
    let switched = cluster.image.store_switched_at();
    cluster.ok(switch(&cluster, NEW));
    assert_eq!((cluster.image.store_id(), cluster.image.store_switched_at()), (Some(NEW), switched));
    let late = cluster.commit_of(object, vec![range(cluster.data(0), 10, 20)]);
    assert_eq!(cluster.refused(late), Rejection::ObjectExpired { object });
    assert_eq!(cluster.image.newest_stored().count(), 0, "the new store need not have older objects yet");
    let adopt = AdoptStore { node: OTHER, broker_epoch: cluster.epoch(OTHER), store: OLD };
    assert_eq!(cluster.ok(adopt), Outcome::StoreAdopted { store: NEW });
}

#[test]
fn a_switch_waits_for_restarted_brokers_and_for_a_pending_generation() {
    let mut cluster = with_added();
    cluster.ok(register(OTHER, 99));
    assert!(cluster.refused(switch(&cluster, NEW)).to_string().starts_with("broker 2 has not confirmed"));
    cluster.ok(step(&cluster, OTHER, StoreStep::Confirm(NEW)));
    cluster.ok(ReserveGeneration { node: NODE, broker_epoch: cluster.epoch(NODE), number: 1 });
    assert!(cluster.refused(switch(&cluster, NEW)).to_string().contains("generation"));
}

#[test]
fn a_store_is_detached_only_after_the_whole_copy_and_a_restore_point() {
    let mut cluster = with_added();
    publish(&mut cluster);
    cluster.ok(switch(&cluster, NEW));
    let detach = step(&cluster, NODE, StoreStep::Detach { store: OLD, accept_loss: false });
    cluster.ok(copied(&cluster, u64::MAX >> 1));
    assert!(cluster.refused(detach.clone()).to_string().contains("not complete"));
    cluster.ok(copied(&cluster, 1 << 63));
    assert!(cluster.refused(detach.clone()).to_string().contains("no restore point"));
    publish(&mut cluster);
    cluster.ok(detach);
    assert!(cluster.image.store_change().is_none());
    cluster.refused(switch(&cluster, OLD));
}

#[test]
fn a_reversal_starts_a_new_copy_that_ignores_the_progress_of_the_first() {
    let mut cluster = with_added();
    cluster.ok(switch(&cluster, NEW));
    let late = copied(&cluster, u64::MAX);
    cluster.ok(switch(&cluster, OLD));
    cluster.ok(late);
    assert_eq!((cluster.image.store_id(), cluster.image.store_change().unwrap().other), (Some(OLD), NEW));
    assert!(!cluster.image.store_copy().unwrap().is_complete());
    cluster.refused(step(&cluster, NODE, StoreStep::Detach { store: OLD, accept_loss: true }));
}

#[test]
fn a_switch_confirms_the_generation_that_the_old_store_has_rejected() {
    let mut cluster = with_added();
    cluster.ok(ReserveGeneration { node: NODE, broker_epoch: cluster.epoch(NODE), number: 1 });
    let generation = cluster.image.generations().pending;
    cluster.ok(step(&cluster, NODE, StoreStep::Switch { to: NEW, generation, now_ms: 0 }));
    assert_eq!(cluster.image.store_id(), Some(NEW));
    assert_eq!(cluster.image.generations(), Generations { confirmed: generation, pending: None });
}

#[test]
fn a_check_of_the_second_store_does_not_replace_a_current_store_without_an_id() {
    let mut cluster = Cluster::new();
    cluster.ok(step(&cluster, NODE, StoreStep::Add(NEW)));
    let adopt = AdoptStore { node: OTHER, broker_epoch: cluster.epoch(OTHER), store: NEW };
    assert_eq!(cluster.ok(adopt), Outcome::StoreAdopted { store: StoreId::default() });
    assert_eq!(cluster.image.store_id(), None);
}
