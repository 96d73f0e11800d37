//! Brokers that restart, and the other brokers meanwhile.

use aquifer_image::{DEFAULT_WEIGHT, DrainBroker, MovePartition};
use aquifer_types::Exclusion;

use super::*;
use crate::placement::tests::{fence, pin, register};

/// The initial partitions of broker 1 have all the traffic.
fn skewed(_: u64, index: i32) -> f64 {
    if index % 3 == 0 { 30.0 } else { 0.0 }
}

fn idle(_: u64, _: i32) -> f64 {
    0.0
}

impl World {
    /// Crashes a broker, and lets its next process run for `seconds`.
    fn flap(&mut self, node: u32, seconds: u64, traffic: fn(u64, i32) -> f64) {
        self.crash(node);
        self.run(1, traffic);
        register(&mut self.image, node, DEFAULT_WEIGHT, None);
        self.run(seconds, traffic);
    }

    fn excluded(&mut self) -> Vec<(u32, Exclusion)> {
        let brokers = self.balancer.status(&self.image, self.now_ms).brokers;
        brokers.iter().filter_map(|broker| Some((broker.node.get(), broker.excluded?))).collect()
    }

    fn busy_on(&self, node: u32) -> usize {
        self.image.led_by(NodeId(node)).filter(|(_, index)| skewed(0, *index) > 0.0).count()
    }
}

/// Broker 4 is empty, in service and unstable.
fn with_unstable_broker() -> World {
    let mut world = World::new(4, &[1, 2, 3].repeat(12));
    (0..6).for_each(|_| world.flap(4, 8, idle));
    assert_eq!(world.excluded(), [(4, Exclusion::Unstable)]);
    world
}

#[test]
fn restarts_of_a_drained_broker_delay_nothing() {
    let mut world = World::new(4, &[1, 2, 3].repeat(12));
    apply(&mut world.image, DrainBroker { node: NodeId(4), for_good: false });
    (0..10).for_each(|_| world.flap(4, 8, skewed));
    assert!(world.busy_on(1) == 4 && world.moves.iter().all(|(at, _)| *at == 10), "{:?}", world.moves);
    world.expect_state(BalanceState::Balanced, "Broker 4 has restarted repeatedly");
}

#[test]
fn the_others_are_balanced_without_an_unstable_broker_until_it_stays_up() {
    let mut world = with_unstable_broker();
    (0..2).for_each(|_| world.flap(4, 8, skewed));
    assert_eq!([1, 2, 3, 4].map(|node| world.busy_on(node)), [4, 4, 4, 0]);
    world.run(40, skewed);
    assert_eq!((world.excluded(), world.busy_on(4)), (vec![], 3));
}

#[test]
fn a_broker_that_crashes_every_minute_stops_receiving_partitions() {
    let mut world = World::spread(4, 36);
    (0..4).for_each(|_| world.flap(4, 60, idle));
    world.moves.clear();
    (0..10).for_each(|_| world.flap(4, 60, idle));
    assert_eq!((world.moves.len(), world.counts()), (0, vec![12, 12, 12, 0]));
}

#[test]
fn rare_restarts_do_not_make_a_broker_unstable() {
    let mut world = World::spread(3, 6);
    (0..5).for_each(|_| world.flap(3, 301, idle));
    world.flap(3, 11, idle);
    assert_eq!(world.counts(), [2, 2, 2]);
}

#[test]
fn pins_drains_and_takeovers_avoid_an_unstable_broker_while_others_remain() {
    let mut world = with_unstable_broker();
    pin(&mut world.image, world.topic, 2..3, &[4, 3]);
    world.idle(2);
    apply(&mut world.image, DrainBroker { node: NodeId(1), for_good: false });
    world.idle(1);
    assert_eq!(world.counts(), [0, 18, 18, 0]);
    world.crash(2);
    assert_eq!(world.counts(), [0, 0, 36, 0]);
    world.crash(3);
    assert_eq!(world.counts(), [0, 0, 0, 36]);
}

#[test]
fn nothing_waits_for_a_move_whose_leader_is_down() {
    let mut world = World::new(3, &[3, 1, 1, 1, 1]);
    let stuck = MovePartition { topic: world.topic, index: 0, to: Some(NodeId(2)), replicas: None };
    apply(&mut world.image, MovePartitions { moves: vec![stuck] });
    fence(&mut world.image, 3);
    assert_eq!(world.idle(60), [10]);
    assert_eq!(world.counts(), [2, 2, 1]);
}

#[test]
fn a_long_rolling_restart_delays_balancing_by_a_minute() {
    let mut world = World::new(20, &[1; 200]);
    (2..=20).for_each(|node| world.flap(node, 6, idle));
    assert_eq!(world.moves[0].0, 60);
    assert_eq!((world.excluded(), world.counts()[19]), (vec![(20, Exclusion::Settling)], 0));
    world.idle(10);
    assert_eq!(world.counts(), [10; 20]);
}

#[test]
fn three_rolling_restarts_leave_no_broker_unstable() {
    let mut world = World::spread(3, 6);
    world.idle(1);
    [1, 2, 3].repeat(3).into_iter().for_each(|node| world.flap(node, 15, idle));
    assert_eq!((world.excluded(), world.counts()), (vec![], vec![2, 2, 2]));
}
