//! The stored form of level 10. A restore reads snapshots and deltas that an earlier release has written, so none of it may change.

use aquifer_image::*;
use aquifer_types::{LogIndex, ObjectId, StoreId, TopicId};
use uuid::Uuid;

use crate::fixture::*;
use crate::points::step;

const GOLDEN: &str = include_str!("../golden/recovery-v10.txt");

fn commands(cluster: &Cluster) -> Vec<Command> {
    let (id, at, store) = (TopicId(Uuid::from_u128(1)), LogIndex(2), StoreId(Uuid::from_u128(3)));
    let stages =
        [Stage::Asked, Stage::Held, Stage::Cut, Stage::Uploaded(Boundary { trims: at, commits: at.next() })];
    let points =
        [PointStep::Begin { now_ms: 4 }, PointStep::Abandon(at), PointStep::Publish(at), PointStep::Disable];
    let points = points.into_iter().chain(stages.map(|stage| PointStep::Reached(at, stage)));
    let stores = [
        StoreStep::Add(store),
        StoreStep::Confirm(store),
        StoreStep::Switch {
            to: store,
            generation: Some(Generation { number: 5, token: store.0 }),
            now_ms: 6,
        },
        StoreStep::Copy { bytes_per_second: 7, again: true },
        StoreStep::Copied { pass: at, lanes: 8, next: ObjectId(9) },
        StoreStep::Detach { store, accept_loss: true },
    ];
    let topics = [
        SoftDeleteTopic { id, now_ms: 10, grace_ms: 11 }.into(),
        UndeleteTopic {
            id,
            name: "t".to_owned(),
            configs: vec![("a".to_owned(), "b".to_owned())],
            new_id: None,
        }
        .into(),
        PurgeTopic { id, deleted_at: at, now_ms: 12, erase_delay_ms: None }.into(),
    ];
    let stores =
        stores.map(|step| ChangeStore { node: NODE, broker_epoch: cluster.epoch(NODE), step }.into());
    points.map(|it| step(cluster, NODE, it)).chain(stores).chain(topics).collect()
}

/// A restored image, and a later one that has every other kind of state of level 10.
fn images() -> (Image, Image) {
    let mut cluster = Cluster::at_level(Level::RECOVERY);
    let store = StoreId(Uuid::from_u128(3));
    let generation = Generation { number: 5, token: store.0 };
    cluster.commit(vec![range(cluster.data(0), 0, 10)]);
    let (newest, brokers) = (&cluster.image.clone(), &[NODE, OTHER].into());
    cluster.image.restore(Restore { newest, brokers, generation, keeps_other_store: false, now_ms: 1 });
    cluster.ok(register(NODE, 2));
    cluster.ok(register(OTHER, 2));
    let base = cluster.image.clone();

    cluster.ok(create_topic("back", &[NODE]));
    let (back, gone) = (cluster.topic("back"), cluster.topic("t"));
    cluster.ok(cluster.trim(cluster.data(0), 10));
    for id in [back, gone] {
        cluster.ok(SoftDeleteTopic { id, now_ms: 2, grace_ms: 3 });
    }
    cluster.ok(UndeleteTopic { id: back, name: "back".to_owned(), configs: Vec::new(), new_id: None });
    let switch = StoreStep::Switch { to: store, generation: Some(generation), now_ms: 4 };
    let steps = [
        (NODE, StoreStep::Add(store)),
        (NODE, StoreStep::Confirm(store)),
        (OTHER, StoreStep::Confirm(store)),
    ];
    for (node, step) in steps.into_iter().chain([(NODE, switch)]) {
        cluster.ok(ChangeStore { node, broker_epoch: cluster.epoch(node), step });
    }
    cluster.ok(step(&cluster, NODE, PointStep::Begin { now_ms: 5 }));
    (base, cluster.image)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("hex")).collect()
}

/// The images contain the feature levels of the release that writes them, so only their stored form is compared with itself.
#[test]
fn the_command_snapshot_and_delta_formats_of_level_10_are_stable() {
    let (commands, (base, image)) = (commands(&Cluster::new()), images());
    let encoded: Vec<_> = commands.iter().map(encode_command).collect();
    let images = [encode_snapshot(&base), encode_delta(&image, &base)];
    let written: String = encoded.iter().chain(&images).map(|bytes| hex(bytes) + "\n").collect();
    let golden: Vec<_> = GOLDEN.lines().map(unhex).collect();
    assert!(golden.starts_with(&encoded), "the format changed; it is now:\n{written}");

    let [snapshot, delta] = &golden[encoded.len()..] else {
        panic!("a snapshot and a delta follow the commands")
    };
    let stored_base = decode_snapshot(snapshot).unwrap();
    let stored = decode_delta(delta, &stored_base).unwrap();
    assert_eq!((&encode_snapshot(&stored_base), &encode_delta(&stored, &stored_base)), (snapshot, delta));
    assert!(stored.deleted_topics().eq(image.deleted_topics()));
    assert_eq!((stored.restored(), stored.open_point()), (image.restored(), image.open_point()));
    assert_eq!(stored.store_change(), image.store_change());
}
