use aquifer_image::*;
use aquifer_types::{NodeId, ObjectId};

use crate::fixture::{Cluster, NODE, OTHER, range, register};

const THIRD: NodeId = NodeId(3);

fn park(cluster: &Cluster, node: NodeId, object: ObjectId, holders: &[NodeId]) -> ParkObject {
    let (broker_epoch, seen) = (cluster.epoch(node), cluster.image.applied());
    ParkObject { node, broker_epoch, object, size_bytes: 10_000, holders: holders.to_vec(), seen }
}

fn drop_copy(cluster: &Cluster, node: NodeId, object: ObjectId) -> DropCopies {
    DropCopies {
        node,
        broker_epoch: cluster.epoch(node),
        objects: vec![object],
        seen: cluster.image.applied(),
    }
}

fn stored(cluster: &Cluster, object: ObjectId) -> MarkStored {
    MarkStored { node: OTHER, broker_epoch: cluster.epoch(OTHER), object }
}

fn holders(cluster: &Cluster, object: ObjectId) -> Option<Vec<NodeId>> {
    cluster.image.parked(object).map(|parked| parked.holders.clone())
}

/// Three brokers, and a committed object that is spooled on `holders`.
fn parked_on(holders: &[NodeId]) -> (Cluster, ObjectId) {
    let mut cluster = Cluster::new();
    cluster.ok(register(THIRD, 1));
    let object = cluster.prepare();
    cluster.ok(park(&cluster, NODE, object, holders));
    cluster.ok(stored(&cluster, object));
    assert_eq!(cluster.image.backlog().count(), 0, "nothing waits that is only prepared");
    cluster.ok(cluster.commit_of(object, vec![range(cluster.data(0), 0, 10)]));
    assert_eq!(cluster.image.backlog().count(), 1, "nor is it stored before its commit");
    (cluster, object)
}

#[test]
fn an_object_is_spooled_until_it_is_stored_and_never_again() {
    let (mut cluster, object) = parked_on(&[NODE, OTHER]);
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
    cluster.ok(park(&cluster, OTHER, object, &[THIRD, NODE]));
    assert_eq!(holders(&cluster, object), Some(vec![NODE, OTHER, THIRD]));
    cluster.ok(stored(&cluster, object));
    cluster.ok(park(&cluster, NODE, object, &[NODE]));
    assert_eq!(holders(&cluster, object), None);
}

#[test]
fn only_its_writer_spools_an_object_and_only_on_known_brokers() {
    let mut cluster = Cluster::new();
    let object = cluster.prepare();
    let foreign = cluster.refused(park(&cluster, OTHER, object, &[OTHER]));
    assert!(matches!(foreign, Rejection::ForeignObject { .. }), "{foreign}");
    let unknown = cluster.refused(park(&cluster, NODE, object, &[NODE, THIRD]));
    assert_eq!(unknown, Rejection::UnknownBroker { node: THIRD });
    assert!(matches!(cluster.refused(park(&cluster, NODE, object, &[])), Rejection::OutOfLimits { .. }));

    let mut old = Cluster::of_first_release();
    let object = old.prepare();
    assert!(matches!(old.refused(park(&old, NODE, object, &[NODE])), Rejection::LevelTooLow { .. }));
}

#[test]
fn an_unreferenced_object_is_no_longer_listed_as_spooled() {
    let (mut cluster, object) = parked_on(&[NODE]);
    cluster.ok(cluster.trim(cluster.data(0), 10));
    assert_eq!(holders(&cluster, object), None);
    let expired = cluster.prepare();
    cluster.ok(park(&cluster, NODE, expired, &[NODE]));
    cluster.ok(ExpirePrepared { now_ms: 100 });
    assert_eq!(holders(&cluster, expired), None);
}

#[test]
fn a_late_command_neither_drops_a_new_spool_replica_nor_lists_a_lost_one() {
    let (mut cluster, object) = parked_on(&[NODE, OTHER]);
    let dropping = drop_copy(&cluster, OTHER, object);
    cluster.ok(dropping.clone());
    let repair = park(&cluster, NODE, object, &[OTHER]);
    cluster.ok(repair.clone());
    cluster.ok(dropping);
    assert_eq!(holders(&cluster, object), Some(vec![NODE, OTHER]));
    cluster.ok(drop_copy(&cluster, OTHER, object));
    cluster.ok(repair);
    assert_eq!(holders(&cluster, object), Some(vec![NODE]));
    cluster.ok(drop_copy(&cluster, NODE, object));
    assert_eq!(holders(&cluster, object), Some(Vec::new()), "it is lost, and not taken for stored");
}

#[test]
fn a_broker_is_unregistered_only_once_others_have_its_spooled_objects() {
    let leaving = |holders: &[NodeId]| {
        let (mut cluster, object) = parked_on(holders);
        cluster.ok(DrainBroker { node: THIRD, for_good: true });
        (cluster, object)
    };
    let fence =
        |cluster: &mut Cluster| cluster.ok(FenceBroker { node: THIRD, broker_epoch: cluster.epoch(THIRD) });
    let forget = UnregisterBroker { node: THIRD };

    let (mut cluster, object) = leaving(&[THIRD, NODE]);
    assert!(cluster.refused(forget.clone()).to_string().contains("its spool holds 1 object"));
    cluster.ok(park(&cluster, THIRD, object, &[OTHER]));
    cluster.ok(forget.clone());
    assert_eq!(holders(&cluster, object), Some(vec![NODE, OTHER]));

    // A dead broker's replica matters only if no live broker has one.
    let (mut cluster, _) = leaving(&[THIRD, NODE]);
    fence(&mut cluster);
    cluster.ok(forget.clone());
    let (mut cluster, _) = leaving(&[THIRD]);
    fence(&mut cluster);
    assert!(matches!(cluster.refused(forget), Rejection::BrokerInUse { .. }));
}

#[test]
fn records_are_to_be_replayed_until_a_checkpoint_covers_them() {
    let mut cluster = Cluster::new();
    let Partition { data, meta, .. } = cluster.partition("t", 0);
    let checkpoint = |first| StreamRange { replaces_older: true, ..range(meta, first, first + 1) };
    let replayed = |cluster: &Cluster| -> Vec<_> {
        cluster.image.replayed_ranges(&cluster.stream(data)).map(|range| range.first).collect()
    };
    cluster.commit(vec![checkpoint(0), range(data, 0, 10)]);
    assert_eq!(cluster.stream(data).replay_from, None);
    cluster.commit(vec![range(data, 10, 20)]);
    cluster.commit(vec![range(data, 20, 30)]);
    assert_eq!(replayed(&cluster), [10, 20]);
    cluster.commit(vec![checkpoint(1)]);
    assert_eq!(cluster.stream(data).replay_from, None);

    let mut old = Cluster::of_first_release();
    old.commit(vec![range(old.data(0), 0, 10)]);
    assert_eq!(old.stream(old.data(0)).replay_from, None, "older nodes would not keep it");
}
