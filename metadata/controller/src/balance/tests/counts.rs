//! Clusters without traffic: counts, pins, drains and the quiet period.

use aquifer_image::{
    DEFAULT_WEIGHT, DrainBroker, ExpirePrepared, MarkDegraded, MovePartition, PauseBalancing, ResumeBroker,
};
use aquifer_types::Symptom;

use super::*;
use crate::placement::tests::{fence, pin, register};

const NEVER: [u64; 0] = [];

fn drain(world: &mut World, node: u32) {
    apply(&mut world.image, DrainBroker { node: NodeId(node), for_good: false });
}

fn reassign(world: &mut World, partitions: &[i32], replicas: &[u32]) {
    let (topic, to) = (world.topic, Some(NodeId(replicas[0])));
    let replicas = Some(replicas.iter().copied().map(NodeId).collect::<Vec<_>>());
    let moves =
        partitions.iter().map(|&index| MovePartition { topic, index, to, replicas: replicas.clone() });
    apply(&mut world.image, MovePartitions { moves: moves.collect() });
}

#[test]
fn counts_are_evened_out_once_after_the_quiet_period() {
    let mut world = World::new(3, &[1, 1, 1, 1, 2, 2, 2]);
    assert_eq!(world.idle(5), NEVER);
    world.expect_state(BalanceState::Waiting, "continues in 5 s");
    assert_eq!(world.idle(100), [5]);
    assert_eq!(world.counts(), [3, 2, 2]);
    world.expect_state(BalanceState::Balanced, "too little traffic");
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic() {
    let mut world = World::new(3, &[1, 2, 1, 2, 1, 2]);
    create(&mut world.image, "u", &[2, 1, 2, 1, 2, 1]);
    assert_eq!(world.run(100, |_, _| 0.0).len(), 4);
    assert_eq!(world.counts(), [4, 4, 4]);
    assert_eq!((0..6).filter(|index| world.leader(*index) == 3).count(), 2);
}

#[test]
fn counts_follow_the_weights_over_several_rounds() {
    let mut world = World::spread(2, 4_000);
    register(&mut world.image, 3, 2 * DEFAULT_WEIGHT, None);
    assert_eq!(world.idle(100), [10, 11]);
    assert_eq!(world.counts(), [1_000, 1_000, 2_000]);
}

#[test]
fn coordinators_move_only_if_one_broker_has_most_of_them() {
    let mut world = World::spread(3, 6);
    create(&mut world.image, "__consumer_offsets", &[1, 2].repeat(25));
    assert_eq!(world.idle(100), NEVER);
    create(&mut world.image, "__transaction_state", &[1; 250]);
    assert_eq!(world.idle(100), [0]);
    assert_eq!(world.counts(), [102, 102, 102]);
}

#[test]
fn no_count_overrules_a_pin() {
    let mut world = World::new(3, &[2, 2, 2]);
    pin(&mut world.image, world.topic, 0..3, &[1, 3]);
    world.idle(100);
    assert_eq!(world.counts(), [3, 0, 0]);
    drain(&mut world, 1);
    world.idle(100);
    assert_eq!(world.counts(), [0, 0, 3]);
    apply(&mut world.image, ResumeBroker { node: NodeId(1) });
    assert_eq!(world.idle(100), [10]);
    assert_eq!(world.counts(), [3, 0, 0]);
}

#[test]
fn a_single_broker_has_nothing_to_balance() {
    let mut world = World::new(1, &[1, 1]);
    assert_eq!(world.idle(100), NEVER);
    world.expect_state(BalanceState::Balanced, "Fewer than two");
}

#[test]
fn partitions_are_not_examined_again_until_topics_or_brokers_change() {
    let mut world = World::new(3, &[1, 2, 3]);
    assert_eq!(world.idle(20), NEVER);
    // This image has the same change indexes, so only a scan of its partitions would find the imbalance.
    world.image = World::new(3, &[1, 1, 1]).image;
    apply(&mut world.image, ExpirePrepared { now_ms: 0 });
    assert_eq!(world.idle(20), NEVER);
    apply(&mut world.image, MovePartitions { moves: Vec::new() });
    assert_eq!(world.run(1, |_, _| 0.0).len(), 2);
}

#[test]
fn moves_that_were_not_applied_are_due_again() {
    let mut world = World::new(3, &[1, 1, 1]);
    assert_eq!(world.idle(10), NEVER);
    let reports = world.reports(|_| 0.0);
    world.balancer.observe(&world.image, &reports, world.now_ms);
    let due = |world: &mut World| world.balancer.decide(&world.image, world.now_ms).unwrap().moves().len();
    assert_eq!([due(&mut world), due(&mut world)], [2, 2]);
    drain(&mut world, 1);
    assert_eq!([due(&mut world), due(&mut world)], [3, 3]);
}

#[test]
fn a_draining_broker_is_emptied_immediately_even_if_balancing_is_disabled() {
    let mut world = World { balancer: Balancer::new(false), ..World::spread(3, 6) };
    drain(&mut world, 1);
    assert_eq!(world.idle(60), [0]);
    assert_eq!(world.counts(), [0, 3, 3]);
    apply(&mut world.image, ResumeBroker { node: NodeId(1) });
    assert_eq!(world.idle(60), NEVER);
    world.expect_state(BalanceState::Disabled, "auto.leader.rebalance.enable");
}

#[test]
fn a_drain_and_its_end_are_two_events() {
    let mut world = World::spread(3, 6);
    drain(&mut world, 1);
    assert_eq!(world.idle(100), [0]);
    apply(&mut world.image, ResumeBroker { node: NodeId(1) });
    assert_eq!(world.idle(100), [10]);
    assert_eq!(world.counts(), [2, 2, 2]);
}

#[test]
fn a_degraded_broker_is_emptied_unless_balancing_is_paused() {
    let mut world = World::spread(3, 6);
    apply(&mut world.image, PauseBalancing { paused: true });
    apply(&mut world.image, MarkDegraded { node: NodeId(1), symptom: Some(Symptom::SlowDisk) });
    assert_eq!(world.idle(60), NEVER);
    world.expect_state(BalanceState::Paused, "Broker 1 is degraded (slow disk)");
    apply(&mut world.image, PauseBalancing { paused: false });
    assert_eq!(world.idle(60), [0]);
    assert_eq!(world.counts(), [0, 3, 3]);
    apply(&mut world.image, MarkDegraded { node: NodeId(1), symptom: None });
    assert_eq!(world.idle(60), [10]);
    assert_eq!(world.counts(), [2, 2, 2]);
}

#[test]
fn the_others_are_balanced_while_a_dead_broker_has_partitions() {
    let mut world = World::new(3, &[1, 1, 1, 1, 2, 3]);
    fence(&mut world.image, 3);
    assert_eq!(world.idle(60), [10]);
    assert_eq!(world.counts(), [3, 2, 1]);
    world.expect_state(BalanceState::Balanced, "Broker 3 is down");
    register(&mut world.image, 3, DEFAULT_WEIGHT, None);
    assert_eq!(world.idle(60), [10]);
}

#[test]
fn a_broker_that_restarts_again_and_again_gets_nothing() {
    let mut world = World::new(3, &[1, 1, 2, 2]);
    for _ in 0..20 {
        register(&mut world.image, 3, DEFAULT_WEIGHT, None);
        assert_eq!(world.idle(5), NEVER);
    }
    assert_eq!(world.idle(100).len(), 1);
}

#[test]
fn a_reassignment_outlives_the_brokers_that_it_meets() {
    let mut world = World { balancer: Balancer::new(false), ..World::new(3, &[1]) };
    reassign(&mut world, &[0], &[2, 3]);
    let next = |world: &mut World| Some(world.balancer.decide(&world.image, 0)?.moves()[0].to.unwrap().get());
    assert_eq!(next(&mut world), None, "it is under way");
    drain(&mut world, 2);
    assert_eq!(next(&mut world), Some(3));
    fence(&mut world.image, 3);
    assert_eq!(next(&mut world), None, "nobody can take it");
    assert!(world.image.reassignment(world.topic, 0).is_some(), "it waits");

    register(&mut world.image, 3, DEFAULT_WEIGHT, None);
    assert_eq!(world.idle(3), [0]);
    assert_eq!((world.leader(0), world.image.reassignments().count()), (3, 0));
}

#[test]
fn a_move_by_a_user_restarts_the_quiet_period() {
    let mut world = World::new(3, &[1, 1, 2, 2, 3, 3]);
    assert_eq!(world.idle(60), NEVER);
    reassign(&mut world, &[2, 3], &[1]);
    assert_eq!(world.idle(1), NEVER);
    world.expect_state(BalanceState::Moving, "2 partitions");
    world.hand_over();
    assert_eq!(world.idle(100), [10]);
    assert_eq!((world.counts(), world.leader(2), world.leader(3)), (vec![2, 2, 2], 1, 1));
}
