//! The limit of twice a broker's share of each topic.

use aquifer_image::{DEFAULT_WEIGHT, DrainBroker, ResumeBroker};

use super::*;
use crate::placement::tests::{pin, register};
use crate::placement::{healthy_takers, place};

const NEVER: [u64; 0] = [];

impl World {
    #[track_caller]
    fn expect_spread(&self, when: &str) {
        let weights: f64 = healthy_takers(&self.image).map(|broker| f64::from(broker.weight())).sum();
        for topic in self.image.topics() {
            for broker in healthy_takers(&self.image) {
                let led = self.image.led_by(broker.node).filter(|key| key.0 == topic.id).count();
                let share = f64::from(topic.partition_count) * f64::from(broker.weight()) / weights;
                let (node, name) = (broker.node, &topic.name);
                assert!(led as f64 <= (2.0 * share).ceil(), "{when}: broker {node} leads {led} of {name}");
            }
        }
    }

    fn below(&mut self, bound: u32) -> u32 {
        (self.random() * f64::from(bound)) as u32
    }
}

#[test]
fn a_crowded_topic_is_spread_although_load_and_counts_are_even() {
    let mut world = World::spread(6, 36);
    (1..=6).for_each(|node| _ = create(&mut world.image, &format!("on-{node}"), &[node; 12]));
    assert_eq!(world.run(300, |_, _| 40.0), [10; 48]);
    world.expect_spread("afterwards");
    assert_eq!(world.counts(), [18; 6]);
    let status = world.balancer.status(&world.image, world.now_ms);
    assert!(status.recent_moves[0].moved.detail.contains("twice its share of the topic"));
}

#[test]
fn pinned_partitions_may_exceed_the_limit_and_the_others_make_way() {
    let mut world = World::new(6, &[1; 12]);
    create(&mut world.image, "u", &[2, 3, 4, 5, 6].repeat(12));
    pin(&mut world.image, world.topic, 0..6, &[1]);
    assert_eq!(world.idle(100), [10]);
    assert!((0..12).all(|index| (world.leader(index) == 1) == (index < 6)));
}

#[test]
fn coordinators_move_only_as_far_as_the_limit_requires() {
    let mut world = World::spread(7, 7);
    create(&mut world.image, "__consumer_offsets", &[1, 2, 3].repeat(16));
    assert_eq!(world.run(100, |_, _| 0.0), [10; 6]);
    world.expect_spread("afterwards");
}

#[test]
fn an_empty_broker_does_not_attract_too_much_of_a_topic_in_takeovers() {
    let mut world = World::new(10, &[1, 2, 3, 4, 5].repeat(4));
    create(&mut world.image, "u", &[3, 4, 5, 6, 7, 8, 9].repeat(30));
    world.crash(1);
    world.crash(2);
    assert_eq!(world.counts()[9], 5);
}

#[test]
fn a_broker_at_its_limit_exchanges_a_light_partition_for_a_busy_one() {
    let mut world = World::new(3, &[[1, 1, 2, 2].as_slice(), &[3; 8]].concat());
    let filler = create(&mut world.image, "u", &[1, 2].repeat(6));
    for index in 0..12 {
        pin(&mut world.image, filler, index..index + 1, &[index.unsigned_abs() % 2 + 1]);
    }
    assert_eq!(world.run(600, |_, index| if index < 3 { 500.0 } else { 0.0 }), [10, 10]);
    let mut leaders = [0, 1, 2].map(|index| world.leader(index));
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3]);
    world.expect_spread("afterwards");
}

/// Every topic has traffic, which depends on the index of the partition.
#[test]
fn the_limit_holds_through_random_events_on_unequal_brokers_and_the_moves_end() {
    for seed in 0..12 {
        let mut world = World { noise: 0.1, random: seed.into(), all_busy: true, ..World::new(1, &[1]) };
        let brokers = 4 + seed % 6;
        let weights: Vec<u16> = (0..=brokers).map(|_| (DEFAULT_WEIGHT / 2) << world.below(3)).collect();
        let start = |world: &mut World, node: u32| {
            let rack = ["a", "a", "b"][node as usize % 3];
            register(&mut world.image, node, weights[node as usize], Some(rack));
        };
        (1..=brokers).for_each(|node| start(&mut world, node));
        for (number, size) in [2, 3, 6, 6, 12, 12, 24, 60].into_iter().enumerate() {
            let leaders: Vec<_> = place(&world.image, size).unwrap().into_iter().map(NodeId::get).collect();
            create(&mut world.image, &format!("topic-{number}"), &leaders);
        }
        let rates: Vec<f64> = (0..60).map(|_| (world.random().powi(2) * 200.0 - 10.0).max(0.0)).collect();
        let rate = |index: i32| rates[index.unsigned_abs() as usize];
        let when = format!("seed {seed}");
        world.expect_spread(&when);
        for node in 1..=brokers {
            match world.below(2) {
                0 => world.crash(node),
                _ => apply(&mut world.image, DrainBroker { node: NodeId(node), for_good: false }),
            }
            for _ in 0..=world.below(20) {
                world.run(1, |_, index| rate(index));
                world.expect_spread(&when);
            }
            start(&mut world, node);
            apply(&mut world.image, ResumeBroker { node: NodeId(node) });
            world.run(12, |_, index| rate(index));
            world.expect_spread(&when);
        }
        world.run(240, |_, index| rate(index));
        assert_eq!(world.run(360, |_, index| rate(index)), NEVER, "{when}");
        assert!(world.peak(rate) < 1.17, "{when}: {:?}", world.ratios(rate));
        world.expect_spread(&when);
    }
}
