//! The images that a cluster restarts from after a disaster, and the deltas of the journal.

use std::collections::BTreeSet;

use aquifer_image::*;
use aquifer_types::NodeId;
use uuid::Uuid;

use crate::fixture::*;

const GENERATION: Generation = Generation { number: 9, token: Uuid::from_u128(9) };

pub(crate) fn restored(point: &Image, newest: &Image, brokers: &[u32]) -> Image {
    let brokers: BTreeSet<_> = brokers.iter().copied().map(NodeId).collect();
    let mut image = point.clone();
    image.restore(Restore {
        newest,
        brokers: &brokers,
        generation: GENERATION,
        keeps_other_store: false,
        now_ms: 7,
    });
    decode_snapshot(&encode_snapshot(&image)).expect("a restored image is valid")
}

#[test]
fn a_restored_image_has_new_brokers_and_continues_above_everything_that_was_lost() {
    let mut cluster = Cluster::new();
    cluster.ok(create_topic("wide", &[NODE, NODE, OTHER, OTHER]));
    let stream = cluster.data(0);
    let (kept, prepared) = (cluster.commit(vec![range(stream, 0, 10)]), cluster.prepare());
    let point = cluster.image.clone();
    cluster.commit(vec![range(stream, 10, 20)]);
    cluster.ok(register(NODE, 77));
    cluster.ok(AllocateProducerIds { node: NODE, broker_epoch: cluster.epoch(NODE), count: 1_000 });

    let image = restored(&point, &cluster.image, &[7, 8]);
    assert_eq!(
        image.brokers().map(|it| (it.node.get(), it.serves())).collect::<Vec<_>>(),
        [(7, false), (8, false)]
    );
    assert!(image.led_count(NodeId(7)).abs_diff(image.led_count(NodeId(8))) <= 1);
    assert_eq!(image.stream(stream).unwrap().end, 10);
    assert!(image.is_stored(kept));
    assert_eq!(image.object(prepared), Some(&ObjectState::Marked { at_ms: 7, commit: None }));
    assert_eq!(image.generations(), Generations { confirmed: Some(GENERATION), pending: None });

    let lost = &cluster.image;
    assert!(image.applied() > lost.applied() && image.next_object() > lost.next_object());
    assert!(image.is_producer_from_before_restore(lost.next_producer().get() - 1));
    assert!(!image.is_producer_from_before_restore(image.next_producer().get()));
    let topic = lost.stream(stream).unwrap().topic;
    let partition = image.partition(topic, 0).unwrap();
    assert!(partition.leader_epoch > lost.partition(topic, 0).unwrap().leader_epoch);
    assert_eq!(image.restored_epoch(partition), Some(partition.leader_epoch));

    let again = restored(&point, &image, &[1]);
    assert_eq!((image.recoveries(), again.recoveries()), (1, 2));
    assert!(again.partition(topic, 0).unwrap().leader_epoch > partition.leader_epoch);
}

#[test]
fn a_surviving_image_fences_all_brokers_and_keeps_their_partitions() {
    let mut cluster = Cluster::new();
    cluster.commit(vec![range(cluster.data(0), 0, 10)]);
    let mut image = cluster.image.clone();
    image.survive(Some(GENERATION));
    image.check().unwrap();
    image.check_follows(&cluster.image).unwrap();
    assert!(image.brokers().all(|broker| !broker.is_live()));
    assert_eq!(image.led_count(NODE), cluster.image.led_count(NODE));
    assert_eq!((image.restored(), image.recoveries()), (None, 1));
}

#[test]
fn a_delta_is_as_small_as_the_change_and_rebuilds_the_image() {
    let mut cluster = Cluster::new();
    cluster.ok(create_topic("idle", &[OTHER; 2_000]));
    cluster.ok(create_topic("gone", &[OTHER]));
    let stream = cluster.data(0);
    cluster.commit(vec![range(stream, 0, 10)]);
    let base = cluster.image.clone();
    cluster.commit(vec![range(stream, 10, 20)]);
    cluster.ok(cluster.trim(stream, 10));
    cluster.ok(cluster.delete_topic("gone"));
    cluster.ok(create_topic("new", &[NODE]));

    let (mut delta, stored) = (encode_delta(&cluster.image, &base), encode_snapshot(&base));
    assert!(delta.len() * 100 < stored.len(), "{} of {} bytes", delta.len(), stored.len());
    let base = decode_snapshot(&stored).unwrap();
    assert_eq!(decode_delta(&delta, &base).unwrap(), cluster.image);
    assert!(matches!(decode_delta(&delta, &Image::new()), Err(DecodeError::Malformed { .. })));
    *delta.last_mut().unwrap() ^= 1;
    assert!(matches!(decode_delta(&delta, &base), Err(DecodeError::Damaged { .. })));
}

#[test]
fn a_cluster_that_has_lost_the_jump_to_nested_folders_reuses_no_id() {
    let raise = |cluster: &mut Cluster, Level(level)| {
        let (feature, change) = (features::AQUIFER_VERSION.to_owned(), FeatureChange::Upgrade);
        cluster.ok(UpdateFeatures { updates: vec![FeatureUpdate { feature, level, change }] });
    };
    let mut cluster = Cluster { image: Image::new() };
    let features = vec![(features::AQUIFER_VERSION.to_owned(), Level::RECOVERY.0)];
    cluster.ok(Bootstrap { features, ..Bootstrap::new(CLUSTER) });
    cluster.ok(register(NODE, 1));
    let broker_epoch = cluster.epoch(NODE);
    cluster.ok(PrepareObjects { node: NODE, broker_epoch, count: 1_500, now_ms: 0, time_limit_ms: 100 });
    let point = cluster.image.clone();
    raise(&mut cluster, Level::THROUGHPUT);
    assert_eq!([cluster.prepare().get(), cluster.prepare().get()], [1_501, NESTED_OBJECTS + 1_502]);

    for newest in [&point, &cluster.image] {
        let mut again = Cluster { image: restored(&point, newest, &[NODE.get()]) };
        again.ok(register(NODE, 2));
        assert!(again.prepare().get() < NESTED_OBJECTS, "older releases must find the object");
        raise(&mut again, Level::THROUGHPUT);
        again.prepare();
        assert!(again.prepare() > cluster.image.next_object());
    }
}
