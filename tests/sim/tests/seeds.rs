//! Determinism and the mix of scenarios. `tests/run sim` runs the seeds and the planted bugs.

use std::process::Command;

use aquifer_sim::{GroupType, Scenario, WalMode};

fn simulate(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_aquifer-sim")).args(arguments).output().expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn the_same_seed_gives_the_same_run_to_the_last_line() {
    let replay = |seed| simulate(&["--replay", seed]);
    let (first, again) = (replay("3"), replay("3"));
    let differing = first.lines().zip(again.lines()).find(|(one, other)| one != other);
    assert_eq!(differing, None);
    assert_eq!(first.len(), again.len());
    assert!(first.lines().count() > 100, "{first}");
    assert_ne!(replay("4"), first);
}

#[test]
fn the_same_seed_gives_the_same_drill() {
    let [first, again] = [(); 2].map(|()| simulate(&["--drills", "--replay", "21"]));
    assert_eq!(first.lines().zip(again.lines()).find(|(one, other)| one != other), None);
    assert!(first.ends_with("fine\n") && first.len() == again.len(), "{first}");
}

#[test]
fn a_replay_of_a_share_group_equals_the_run_without_a_log() {
    assert_eq!(Scenario::new(14, None).group.map(|plan| plan.kind), Some(GroupType::Share));
    let [run, replay] = ["--one", "--replay"].map(|mode| simulate(&[mode, "14"]));
    assert!(run.ends_with("fine\n"), "{run}");
    assert_eq!(run.lines().last(), replay.lines().last());
}

#[test]
fn the_store_is_away_for_long_in_a_quarter_of_the_runs_with_mirrors() {
    let scenarios = (0..2_000).map(|seed| Scenario::new(seed, None));
    let mirrored: Vec<_> = scenarios
        .filter(|scenario| matches!(scenario.wal_mode, WalMode::Mirror | WalMode::MirrorFast))
        .collect();
    let outages = mirrored.iter().filter(|scenario| scenario.outage.is_some()).count();
    assert!((20..30).contains(&(100 * outages / mirrored.len())), "{outages} of {}", mirrored.len());
}

#[test]
fn a_few_runs_have_large_clusters_with_uneven_racks() {
    let scenarios = (0..2_000).map(|seed| Scenario::new(seed, None));
    let large: Vec<_> = scenarios.filter(|scenario| scenario.nodes() > 5).collect();
    assert!((50..120).contains(&large.len()), "{}", large.len());
    assert!(large.iter().all(|scenario| scenario.racks.len() == scenario.nodes() as usize));
    let (huge, others): (Vec<_>, Vec<_>) = large.iter().map(Scenario::nodes).partition(|&nodes| nodes > 16);
    assert_eq!(others.into_iter().max(), Some(16));
    assert_eq!(huge, [30; 10]);
}

#[test]
fn a_destroyed_cluster_is_restored_with_another_number_of_nodes() {
    for scenario in (0..200).map(|seed| Scenario::restore(seed, None)) {
        let disaster = scenario.disaster.expect("a restore scenario has a disaster");
        assert_ne!(disaster.controllers + disaster.brokers, scenario.nodes(), "seed {}", scenario.seed);
    }
}
