//! Clusters with traffic.

use std::f64::consts::TAU;

use aquifer_image::{DEFAULT_WEIGHT, DrainBroker, MovePartition, PauseBalancing, UnpinPartitions};

use super::*;
use crate::placement::tests::{pin, register};

const NEVER: [u64; 0] = [];

/// Of twelve partitions on three brokers, the four of broker 1 have 72 % of 500 kB/s.
fn four_hot(index: i32) -> f64 {
    if index % 3 == 0 { 90.0 } else { 17.5 }
}

/// A cluster that has had even traffic for a while.
fn warm(brokers: u32, partitions: u32) -> World {
    let mut world = World { noise: 0.1, ..World::spread(brokers, partitions) };
    assert_eq!(world.run(300, |_, _| 40.0), NEVER);
    world
}

#[test]
fn a_step_is_corrected_by_the_fewest_moves_and_then_nothing_moves() {
    let mut world = warm(3, 12);
    assert_eq!(world.run(6, |_, index| four_hot(index)), NEVER);
    world.expect_state(BalanceState::Waiting, "Broker 1 is at 1.");
    assert_eq!(world.run(3_600, |_, index| four_hot(index)), [4, 4]);
    assert!(world.peak(four_hot) < 1.09);
    world.expect_state(BalanceState::Balanced, "The load is even");

    create(&mut world.image, "u", &[1, 2, 3]);
    world.run(600, |_, index| four_hot(index));
    let status = world.balancer.status(&world.image, world.now_ms);
    assert!(status.brokers.iter().all(|broker| broker.ratio.unwrap() < 1.15), "counts do not undo it");
    let detail = &status.recent_moves.last().unwrap().moved.detail;
    assert!(detail.starts_with("broker 1 was at 2."), "{detail}");
}

#[test]
fn random_skews_on_unequal_brokers_are_corrected_in_20_s_and_stay_corrected() {
    for seed in 0..30 {
        let brokers = 3 + seed % 10;
        let mut world = World { noise: 0.15, random: seed.into(), ..World::spread(brokers, brokers * 12) };
        if seed % 2 == 0 {
            register(&mut world.image, 2, 2 * DEFAULT_WEIGHT, None);
        }
        world.run(120, |_, _| 40.0);
        let size =
            |index| world.random().powi(3) * 300.0 + if world.leader(index) == 1 { 200.0 } else { 1.0 };
        let sizes: Vec<f64> = (0..(brokers * 12).cast_signed()).map(size).collect();
        let traffic = |index| sizes[usize::try_from(index).unwrap()];
        world.run(20, |_, index| traffic(index));
        assert!(world.peak(traffic) <= 1.15, "seed {seed}: {:?}", world.ratios(traffic));
        assert_eq!(world.run(300, |_, index| traffic(index)), NEVER, "seed {seed}");
    }
}

#[test]
fn a_small_imbalance_is_corrected_only_after_it_has_lasted() {
    let mut world = warm(3, 60);
    let traffic = |index| if index % 3 == 0 { 54.0 } else { 40.0 };
    let moves = world.run(1_800, |_, index| traffic(index));
    assert!(!moves.is_empty() && moves.iter().all(|at| (90..400).contains(at)), "{moves:?}");
    assert!(world.peak(traffic) < 1.15);
}

#[test]
fn a_new_controller_knows_the_load_of_partitions_that_move_during_its_first_samples() {
    let mut world = World::spread(3, 12);
    world.run(2, |_, _| 100.0);
    let to =
        |index, node| MovePartition { topic: world.topic, index, to: Some(NodeId(node)), replicas: None };
    let moves = vec![to(0, 2), to(1, 1)];
    apply(&mut world.image, MovePartitions { moves });
    world.hand_over();
    assert_eq!(world.run(10, |_, _| 100.0), NEVER);
    for broker in world.balancer.status(&world.image, world.now_ms).brokers {
        assert!((broker.ratio.unwrap() - 1.0).abs() < 0.001, "{broker:?}");
    }
}

#[test]
fn a_large_partition_displaces_small_ones() {
    let mut world = World::new(3, &[[1; 2].as_slice(), &[2; 8], &[3; 8]].concat());
    let traffic = |index| if index < 2 { 700.0 } else { 100.0 };
    world.run(20, |_, index| traffic(index));
    assert_eq!(world.peak(traffic), 1.0);
}

#[test]
fn similar_partitions_are_swapped() {
    let mut world = World::spread(2, 4);
    let traffic = |index| if index % 2 == 0 { 600.0 } else { 300.0 };
    world.run(20, |_, index| traffic(index));
    assert!(world.peak(traffic) < 1.1 && world.moves.len() == 2, "{:?}", world.moves);
}

#[test]
fn equal_partitions_that_cannot_be_divided_evenly_stay_despite_noise() {
    let mut world = World { noise: 0.2, ..World::spread(3, 4) };
    assert_eq!(world.run(3_600, |_, _| 1_000.0), NEVER);
    world.expect_state(BalanceState::Constrained, "too few or too large");
}

#[test]
fn an_oversized_partition_stays_alone_and_is_reported() {
    let mut world = warm(4, 24);
    let traffic = |index| if index == 0 { 2_000.0 } else { 40.0 };
    let moves = world.run(3_600, |_, index| traffic(index));
    assert!(moves.iter().all(|at| *at < 20), "{moves:?}");
    assert_eq!(world.leader(0), 1);
    assert!(world.counts()[0] <= 3 && world.counts()[1..].iter().all(|count| (7..=8).contains(count)));
    world.expect_state(BalanceState::Constrained, "A single partition on broker 1");
    let oversized = world.balancer.status(&world.image, world.now_ms).oversized;
    assert_eq!(oversized.iter().map(|it| (it.topic.as_str(), it.partition)).collect::<Vec<_>>(), [("t", 0)]);
}

#[test]
fn two_oversized_partitions_are_separated() {
    let mut world = warm(4, 24);
    world.run(20, |_, index| if index == 0 || index == 4 { 2_000.0 } else { 40.0 });
    assert_ne!(world.leader(0), world.leader(4));
}

#[test]
fn short_bursts_move_nothing() {
    let mut world = warm(3, 30);
    let bursting =
        |second: u64, index: i32| second % 60 < 8 && u64::from(index.unsigned_abs()) % 3 == second / 60 % 3;
    assert_eq!(world.run(3_600, |second, index| if bursting(second, index) { 400.0 } else { 40.0 }), NEVER);
}

#[test]
fn waves_are_followed_only_a_few_times() {
    for period in [40.0, 60.0, 120.0] {
        let mut world = warm(3, 300);
        let phases: Vec<f64> = (0..300).map(|index| f64::from(index % 3) / 3.0).collect();
        let wave = |second: u64, index: i32| {
            40.0 * (1.0
                + 0.9 * (TAU * (second as f64 / period + phases[index.unsigned_abs() as usize])).sin())
        };
        let mut rounds = world.run(3_600, wave);
        rounds.dedup();
        assert!(rounds.len() <= 8 && rounds.iter().all(|at| *at < 1_200), "period {period}: {rounds:?}");
    }
}

/// Returns the times of the moves, and the highest average load afterwards.
fn with_waves(period: u64, random: u64, seconds: u64) -> (Vec<u64>, f64) {
    let mut world = World { noise: 0.08, random, ..World::spread(3, 24) };
    let rates: Vec<f64> = (0..24).map(|_| 25.0 + 50.0 * world.random()).collect();
    let rate = |index: i32| rates[index.unsigned_abs() as usize];
    world.run(20, |_, index| rate(index));
    let moves = world.run(seconds, |second, index| {
        rate(index) * (1.0 + 0.8 * (TAU * (second as f64 / period as f64 + f64::from(index % 3) / 3.0)).sin())
    });
    (moves, world.peak(rate))
}

#[test]
fn an_imbalance_that_rounds_at_the_crests_of_waves_have_left_is_corrected() {
    for period in 20..90 {
        let (_, peak) = with_waves(period, period, 400);
        assert!(peak <= 1.25, "period {period}: {peak}");
    }
}

#[test]
fn the_imbalance_after_the_last_step_in_a_row_is_corrected_promptly() {
    for (period, random) in [(75, 56), (83, 64), (87, 278), (89, 280)] {
        let (moves, _) = with_waves(period, random, 240);
        assert!(moves.iter().all(|at| *at <= 150), "period {period}: {moves:?}");
    }
}

#[test]
fn a_load_that_keeps_chasing_one_broker_exhausts_the_quick_rounds() {
    let mut world = warm(3, 60);
    let mut rounds = 0;
    for _ in 0..40 {
        let hot: Vec<i32> = (0..60).filter(|index| world.leader(*index) == 1).collect();
        rounds += usize::from(
            !world.run(20, |_, index| if hot.contains(&index) { 200.0 } else { 20.0 }).is_empty(),
        );
    }
    assert!((3..=6 + 800 / 60).contains(&rounds), "{rounds}");
}

#[test]
fn a_step_that_lasts_is_corrected_in_full_even_after_many_others() {
    let mut world = warm(3, 60);
    let mut skew = |seconds| {
        let hot: Vec<i32> = (0..60).filter(|index| world.leader(*index) == 1).collect();
        let traffic = |index| if hot.contains(&index) { 200.0 } else { 20.0 };
        (world.run(seconds, |_, index| traffic(index)), world.peak(traffic))
    };
    assert!((0..3).all(|_| !skew(20).0.is_empty()), "two steps and one correction");
    let (moves, peak) = skew(600);
    assert!(peak < 1.1 && moves.iter().all(|at| (88..96).contains(at)), "{peak}: {moves:?}");
}

#[test]
fn a_new_broker_gets_its_share_even_in_a_large_cluster() {
    for brokers in [3, 30] {
        let mut world = warm(brokers, brokers * 20);
        register(&mut world.image, brokers + 1, DEFAULT_WEIGHT, None);
        let moves = world.run(400, |_, _| 40.0);
        assert!(moves.iter().all(|at| *at == 10) && moves.len() <= 20, "{moves:?}");
        assert!(world.ratios(|_| 1.0).iter().all(|ratio| (0.9..1.1).contains(ratio)), "{:?}", world.counts());
    }
}

#[test]
fn resting_partitions_move_again_if_a_second_step_needs_them() {
    let mut world = warm(3, 12);
    world.run(80, |_, index| four_hot(index));
    let on_second: Vec<i32> = (0..12).filter(|index| world.leader(*index) == 2).collect();
    let traffic = |index| if on_second.contains(&index) { 200.0 } else { 20.0 };
    world.run(20, |_, index| traffic(index));
    assert!(world.peak(traffic) <= 1.15, "{:?}", world.ratios(traffic));
}

#[test]
fn a_partition_moves_within_its_rack_if_that_is_as_good() {
    let mut image = cluster_of(0);
    for (node, rack) in [(1, "a"), (2, "b"), (3, "a")] {
        register(&mut image, node, DEFAULT_WEIGHT, Some(rack));
    }
    let mut world = World::of(image, &[1, 1, 2, 3]);
    world.run(20, |_, index| [800.0, 300.0, 660.0, 700.0][index.unsigned_abs() as usize]);
    assert_eq!([0, 1].map(|index| world.leader(index)), [1, 3]);
}

#[test]
fn pinned_partitions_count_but_stay_until_they_are_unpinned() {
    let mut world = World::new(3, &[1, 1, 1, 1, 2, 3]);
    pin(&mut world.image, world.topic, 0..3, &[1]);
    world.run(600, |_, _| 100.0);
    assert_eq!((world.moves.len(), world.counts()[0]), (1, 3));
    world.expect_state(BalanceState::Constrained, "Pinned partitions carry 100 %");
    apply(&mut world.image, UnpinPartitions { topic: world.topic, partitions: Vec::new() });
    world.run(20, |_, _| 100.0);
    assert_eq!(world.counts(), [2, 2, 2]);
}

#[test]
fn coordinators_are_not_moved_for_load() {
    let mut world = World::new(3, &[1, 2, 3]);
    world.topic = create(&mut world.image, "__consumer_offsets", &[1, 2, 3].repeat(4));
    assert_eq!(world.run(600, |_, index| four_hot(index)), NEVER);
    world.expect_state(BalanceState::Constrained, "coordinators are not moved");
}

#[test]
fn a_drain_places_by_load() {
    let mut world = World::new(3, &[1, 1, 1, 1, 2, 3, 3, 3, 3]);
    let traffic = |index| if index == 4 { 600.0 } else { 50.0 + f64::from(index < 4) * 50.0 };
    apply(&mut world.image, PauseBalancing { paused: true });
    world.run(20, |_, index| traffic(index));
    apply(&mut world.image, DrainBroker { node: NodeId(1), for_good: false });
    world.run(1, |_, index| traffic(index));
    assert_eq!(world.counts(), [0, 1, 8]);
}

#[test]
fn a_paused_balancer_plans_but_does_not_move() {
    let mut world = warm(3, 12);
    apply(&mut world.image, PauseBalancing { paused: true });
    assert_eq!(world.run(600, |_, index| four_hot(index)), NEVER);
    let plan = world.balancer.plan(&world.image, world.now_ms);
    assert!(plan.moves.len() == 2 && plan.explanation.contains("paused"), "{plan:?}");
    assert!(plan.brokers.iter().all(|broker| broker.planned_ratio.unwrap() < 1.15));
    apply(&mut world.image, PauseBalancing { paused: false });
    assert_eq!(world.run(600, |_, index| four_hot(index)), [0, 0]);
}

#[test]
fn a_new_controller_leaves_a_balanced_cluster_alone() {
    let mut world = warm(3, 12);
    world.run(60, |_, index| four_hot(index));
    world.balancer = Balancer::new(true);
    assert_eq!(world.run(600, |_, index| four_hot(index)), NEVER);

    // The counts are 12, 10 and 8, and a light partition could move without harm to the load.
    let mut world = World::new(3, &[[1; 12].as_slice(), &[2; 10], &[3; 8]].concat());
    assert_eq!(world.run(60, |_, index| if [0, 12, 22].contains(&index) { 500.0 } else { 2.0 }), NEVER);
}

#[test]
fn a_broker_that_does_not_report_neither_gives_nor_receives() {
    let mut world = World::spread(3, 12);
    for _ in 0..30 {
        let mut reports = world.reports(four_hot);
        reports.remove(&NodeId(2));
        world.balancer.observe(&world.image, &reports, world.now_ms);
        world.now_ms += 1000;
        world.run(1, |_, _| unreachable!("no sample is due"));
    }
    assert!((0..12).all(|index| (world.leader(index) == 2) == (index % 3 == 1)));
    assert_eq!([0, 3, 6, 9].into_iter().filter(|index| world.leader(*index) == 3).count(), 2);
    world.expect_state(BalanceState::Balanced, "Broker 2 has not reported");
}

#[test]
fn a_displacement_finishes_what_single_moves_cannot() {
    let mut world = warm(3, 36);
    let traffic = |index| if index % 3 == 0 { 150.0 } else { 25.0 };
    world.run(20, |_, index| traffic(index));
    assert!(world.peak(traffic) < 1.07, "{:?}", world.ratios(traffic));
}
