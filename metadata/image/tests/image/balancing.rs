use aquifer_image::*;
use aquifer_types::{NodeId, Symptom, TopicId};
use uuid::Uuid;

use crate::fixture::{Cluster, NODE, OTHER, register, register_first_release};
use crate::format::{hex, unhex};

fn mark(node: NodeId, symptom: Symptom) -> MarkDegraded {
    MarkDegraded { node, symptom: Some(symptom) }
}

/// Assigns a partition of `t` to one broker, and requests the move there.
fn pin(cluster: &mut Cluster, index: i32, node: NodeId) {
    let topic = cluster.topic("t");
    let moves = vec![MovePartition { topic, index, to: Some(node), replicas: Some(vec![node]) }];
    cluster.ok(MovePartitions { moves });
}

fn unpin(cluster: &Cluster, partitions: &[i32]) -> UnpinPartitions {
    UnpinPartitions { topic: cluster.topic("t"), partitions: partitions.to_vec() }
}

fn level_seven_snapshot() -> Vec<u8> {
    unhex(include_str!("../golden/level-7.txt").lines().last().expect("the snapshot is the last line"))
}

#[test]
fn balancing_is_paused_and_resumed() {
    let mut cluster = Cluster::new();
    assert!(!cluster.image.is_balancing_paused());
    for paused in [true, true, false] {
        cluster.ok(PauseBalancing { paused });
        assert_eq!(cluster.image.is_balancing_paused(), paused);
    }
}

#[test]
fn a_mark_survives_a_restart_and_does_not_take_the_broker_out_of_service() {
    let mut cluster = Cluster::new();
    cluster.ok(mark(NODE, Symptom::SlowDisk));
    let marked_at = cluster.image.applied();
    cluster.ok(mark(NODE, Symptom::SlowDisk));
    assert_eq!(cluster.image.changed().brokers, marked_at, "the same mark again changes nothing");
    cluster.ok(FenceBroker { node: NODE, broker_epoch: cluster.epoch(NODE) });
    cluster.ok(register(NODE, 2));
    assert_eq!(cluster.image.degraded_brokers().collect::<Vec<_>>(), [(NODE, Symptom::SlowDisk)]);
    assert!(cluster.image.broker(NODE).unwrap().accepts_partitions());
    let node = NodeId(9);
    assert_eq!(cluster.refused(mark(node, Symptom::Stalls)), Rejection::UnknownBroker { node });
}

#[test]
fn a_mark_is_removed_by_the_controller_by_a_resume_and_with_the_broker() {
    let node = NodeId(3);
    let removals: [Command; 3] = [
        MarkDegraded { node, symptom: None }.into(),
        ResumeBroker { node }.into(),
        UnregisterBroker { node }.into(),
    ];
    for removal in removals {
        let mut cluster = Cluster::new();
        cluster.ok(register(node, 1));
        cluster.ok(mark(node, Symptom::Stalls));
        if matches!(removal, Command::UnregisterBroker(_)) {
            cluster.ok(DrainBroker { node, for_good: true });
        }
        assert_eq!(cluster.image.degraded(node), Some(Symptom::Stalls));
        cluster.ok(removal);
        assert_eq!(cluster.image.degraded(node), None);
        assert_eq!(cluster.image.changed().brokers, cluster.image.applied());
    }
}

#[test]
fn unpinning_removes_assignments_and_ends_reassignments() {
    let mut cluster = Cluster::new();
    let topic = cluster.topic("t");
    pin(&mut cluster, 0, OTHER);
    pin(&mut cluster, 1, NODE);
    assert_eq!(cluster.ok(unpin(&cluster, &[0, 0, 2])), Outcome::PartitionsUnpinned { count: 1 });
    assert_eq!(cluster.image.changed().topics, cluster.image.applied());
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.leader, partition.moving), (Some(NODE), None));
    assert_eq!(cluster.image.reassignments().count(), 0);
    assert!(cluster.image.assigned_replicas(topic, 0).is_none());
    assert!(cluster.image.assigned_replicas(topic, 1).is_some());

    // A move that is no reassignment continues.
    cluster.ok(MovePartitions {
        moves: vec![MovePartition { topic, index: 2, to: Some(NODE), replicas: None }],
    });
    for count in [1, 0] {
        assert_eq!(cluster.ok(unpin(&cluster, &[])), Outcome::PartitionsUnpinned { count });
    }
    assert!(cluster.partition("t", 2).moving.is_some());
}

#[test]
fn unpinning_an_unknown_partition_changes_nothing() {
    let mut cluster = Cluster::new();
    pin(&mut cluster, 0, NODE);
    let topic = cluster.topic("t");
    assert_eq!(cluster.refused(unpin(&cluster, &[0, 3])), Rejection::UnknownPartition { topic, index: 3 });
    let id = TopicId(Uuid::from_u128(99));
    assert_eq!(
        cluster.refused(UnpinPartitions { topic: id, partitions: Vec::new() }),
        Rejection::UnknownTopicId { id }
    );
}

#[test]
fn a_weight_works_at_the_first_level_and_the_default_is_not_registered() {
    let mut cluster = Cluster::of_first_release();
    assert_eq!(cluster.image.broker(NODE).unwrap().weight(), DEFAULT_WEIGHT);
    assert_eq!(register(NODE, 2).with_weight(250).with_weight(DEFAULT_WEIGHT), register(NODE, 2));
    for (given, weight) in [(250, 250), (0, 1), (u16::MAX, MAX_WEIGHT), (DEFAULT_WEIGHT, DEFAULT_WEIGHT)] {
        let registration = register(NODE, 2).with_weight(given);
        assert_eq!(Command::from(registration.clone()).level(), Level::FIRST);
        cluster.ok(registration);
        let broker = cluster.image.broker(NODE).unwrap();
        assert_eq!((broker.weight(), broker.supported()), (weight, Supported::here()));
        assert!(broker.accepts_partitions() && broker.supports(Level::BALANCING));
    }
    cluster.ok(register_first_release(NODE, 3));
    let broker = cluster.image.broker(NODE).unwrap();
    assert!(broker.supports(Level::FIRST) && !broker.supports(Level::BALANCING));
}

#[test]
fn level_seven_refuses_the_commands_and_writes_its_snapshots_as_before() {
    let mut cluster = Cluster { image: decode_snapshot(&level_seven_snapshot()).unwrap() };
    assert_eq!(encode_snapshot(&cluster.image), level_seven_snapshot());
    let commands: [Command; 3] = [
        PauseBalancing { paused: true }.into(),
        mark(NODE, Symptom::Stalls).into(),
        unpin(&cluster, &[]).into(),
    ];
    for command in commands {
        let rejection = cluster.refused(command);
        assert!(matches!(rejection, Rejection::LevelTooLow { needed: Level::BALANCING, .. }), "{rejection}");
    }
}

/// What level 8 writes. Every later release must read it.
#[test]
fn the_formats_of_level_eight_are_stable() {
    let mut cluster = Cluster::new();
    let commands: [Command; 5] = [
        PauseBalancing { paused: true }.into(),
        MarkDegraded { node: NODE, symptom: None }.into(),
        mark(NODE, Symptom::SlowDisk).into(),
        mark(OTHER, Symptom::Stalls).into(),
        unpin(&cluster, &[0, 2]).into(),
    ];
    for command in &commands {
        cluster.ok(command.clone());
    }
    cluster.ok(register(OTHER, 2).with_weight(250));
    let golden: Vec<_> = include_str!("../golden/level-8.txt").lines().map(unhex).collect();
    let written: Vec<_> = commands.iter().map(encode_command).collect();
    let snapshot = encode_snapshot(&cluster.image);
    let text: Vec<_> = written.iter().chain([&snapshot]).map(|bytes| hex(bytes)).collect();
    assert!(golden.starts_with(&written), "the format changed; it is now:\n{}", text.join("\n"));
    assert_eq!(golden[..5].iter().map(|bytes| decode_command(bytes).unwrap()).collect::<Vec<_>>(), commands);
    // The features of a new cluster change with each release, so the golden snapshot is compared with itself.
    let read = decode_snapshot(&golden[5]).unwrap();
    assert_eq!(encode_snapshot(&read), golden[5]);
    assert!(read.is_balancing_paused() && read.degraded_brokers().eq(cluster.image.degraded_brokers()));
    assert_eq!(read.broker(OTHER).unwrap().weight(), 250);
}
