//! The replication factor of a topic.

use aquifer_image::*;
use aquifer_types::NodeId;

use crate::features::raise;
use crate::fixture::{Cluster, NODE, OTHER, register};
use crate::restore::restored;

const THIRD: NodeId = NodeId(77);

/// Three brokers, and topic `t` with three partitions and the factor 3.
fn three_brokers(mut cluster: Cluster) -> Cluster {
    cluster.ok(register(THIRD, 1));
    cluster
}

fn factor(cluster: &Cluster) -> i16 {
    cluster.image.topic_by_name("t").expect("it exists").replication_factor
}

fn set_factor(value: Option<&str>) -> AlterConfigs {
    let changes = vec![
        ("retention.ms".to_owned(), Some("5".to_owned())),
        (REPLICATION_FACTOR_CONFIG.to_owned(), value.map(str::to_owned)),
    ];
    AlterConfigs { resource: ConfigResource::Topic("t".to_owned()), changes, expected: Vec::new() }
}

/// Gives each of the partitions `count` replicas, and keeps its leader.
fn reassign(cluster: &mut Cluster, partitions: &[i32], count: usize) {
    let moves = partitions.iter().map(|&index| {
        let leader = cluster.partition("t", index).leader.expect("it has one");
        let others = [NODE, OTHER, THIRD].into_iter().filter(|node| *node != leader);
        let replicas = std::iter::once(leader).chain(others).take(count).collect();
        MovePartition { topic: cluster.topic("t"), index, to: Some(leader), replicas: Some(replicas) }
    });
    cluster.ok(MovePartitions { moves: moves.collect() });
}

fn unpin(cluster: &mut Cluster) {
    cluster.ok(UnpinPartitions { topic: cluster.topic("t"), partitions: Vec::new() });
}

#[test]
fn the_factor_changes_together_with_the_configs_and_pins_nothing() {
    let mut cluster = three_brokers(Cluster::new());
    for invalid in [None, Some("0"), Some("-1"), Some("three"), Some("32768")] {
        assert!(
            matches!(cluster.refused(set_factor(invalid)), Rejection::InvalidConfig { .. }),
            "{invalid:?}"
        );
    }
    cluster.ok(set_factor(Some("2")));
    let topic = cluster.image.topic_by_name("t").expect("it exists");
    assert_eq!((topic.replication_factor, topic.configs.get("retention.ms")), (2, Some(&"5".to_owned())));
    assert!(!topic.configs.contains_key(REPLICATION_FACTOR_CONFIG));
    assert_eq!(cluster.image.assigned_partitions().count(), 0);
}

#[test]
fn a_factor_that_pinned_partitions_would_not_have_is_refused() {
    let mut cluster = three_brokers(Cluster::new());
    reassign(&mut cluster, &[0], 2);
    let refusal = cluster.refused(set_factor(Some("3"))).to_string();
    assert!(
        refusal.contains("1 pinned partition ") && refusal.contains("aquifer balance unpin t"),
        "{refusal}"
    );
    cluster.ok(set_factor(Some("2")));
}

#[test]
fn the_number_of_replicas_of_all_partitions_survives_an_unpin() {
    let mut cluster = three_brokers(Cluster::new());
    cluster.ok(set_factor(Some("1")));
    for (count, expected) in [(3, 3), (2, 2), (1, 2)] {
        let before = factor(&cluster);
        reassign(&mut cluster, &[0, 1], count);
        assert_eq!(factor(&cluster), before, "partition 2 is not reassigned yet");
        reassign(&mut cluster, &[2], count);
        unpin(&mut cluster);
        assert_eq!(factor(&cluster), expected, "after an assignment of {count}");
    }
}

#[test]
fn the_number_of_replicas_of_all_partitions_survives_a_restore_that_ends_the_pins() {
    let mut cluster = three_brokers(Cluster::new());
    reassign(&mut cluster, &[0, 1, 2], 2);
    cluster.image = restored(&cluster.image, &cluster.image, &[7, 8, 9]);
    assert_eq!((factor(&cluster), cluster.image.assigned_partitions().count()), (2, 0));
}

#[test]
fn an_assignment_of_all_brokers_keeps_a_higher_factor() {
    let mut cluster = Cluster::new();
    reassign(&mut cluster, &[0, 1, 2], 2);
    assert_eq!(factor(&cluster), 3);
}

#[test]
fn a_reassignment_changes_the_factor_only_when_it_is_complete() {
    let mut cluster = three_brokers(Cluster::new());
    let topic = cluster.topic("t");
    reassign(&mut cluster, &[1, 2], 2);
    let away = MovePartition { topic, index: 0, to: Some(OTHER), replicas: Some(vec![OTHER, THIRD]) };
    cluster.ok(MovePartitions { moves: vec![away.clone()] });
    cluster.ok(MovePartitions { moves: vec![MovePartition { to: None, replicas: None, ..away.clone() }] });
    assert_eq!(factor(&cluster), 3, "it was cancelled");

    cluster.ok(MovePartitions { moves: vec![away] });
    let asked_at = cluster.partition("t", 0).moving.expect("it moves").asked_at;
    let partitions = vec![HandedOver { topic, index: 0, asked_at, end: 0 }];
    cluster.ok(HandOver { node: NODE, broker_epoch: cluster.epoch(NODE), partitions });
    assert_eq!(factor(&cluster), 2);
}

#[test]
fn the_assignments_of_earlier_releases_set_the_factor_when_the_level_is_raised() {
    let mut cluster = three_brokers(Cluster::at_level(Level::INTEGRITY));
    assert!(matches!(
        cluster.image.check_level(&set_factor(Some("2")).into()),
        Err(Rejection::LevelTooLow { .. })
    ));
    reassign(&mut cluster, &[0, 1, 2], 2);
    assert_eq!(factor(&cluster), 3, "nodes of the earlier release keep it too");
    cluster.ok(raise(Level::REPLICATION_FACTOR));
    assert_eq!(factor(&cluster), 2);
}
