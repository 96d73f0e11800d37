//! The simulation in short: `tests/run sim` runs the rest.

use std::process::{Command, Output};

use aquifer_sim::{GroupType, Planted, Scenario, Tier, WalMode};

fn simulate(arguments: &[&str]) -> (Output, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_aquifer-sim")).args(arguments).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    (output, said)
}

#[test]
fn the_same_seed_gives_the_same_run_to_the_last_line() {
    let replay = |seed| {
        let (_, said) = simulate(&["--replay", seed]);
        said
    };
    let (first, again) = (replay("3"), replay("3"));
    let differing = first.lines().zip(again.lines()).find(|(one, other)| one != other);
    assert_eq!(differing, None);
    assert_eq!(first.len(), again.len());
    assert!(first.lines().count() > 100, "{first}");
    assert_ne!(replay("4"), first);
}

#[test]
fn a_replay_of_a_share_group_equals_the_run_without_a_log() {
    assert_eq!(Scenario::new(14, None).group.map(|plan| plan.kind), Some(GroupType::Share));
    let [(_, run), (_, replay)] = ["--one", "--replay"].map(|mode| simulate(&[mode, "14"]));
    assert!(run.ends_with("fine\n"), "{run}");
    assert_eq!(run.lines().last(), replay.lines().last());
}

#[test]
fn a_dozen_seeds_break_no_rule() {
    let (output, said) = simulate(&["--seeds", "0..12"]);
    assert!(output.status.success(), "{said}");
    // Most seeds reach these tiers. `tests/run sim` also requires the rare ones.
    for tier in [
        Tier::Merged,
        Tier::MergedAgain,
        Tier::Sealed,
        Tier::ManifestsMerged,
        Tier::UnsealedByRetention,
        Tier::UnsealedByDeletion,
    ] {
        let count = format!("{tier:?}: ");
        assert!(
            said.contains(&count) && !said.contains(&format!("{count}0")),
            "no seed reached {tier:?}: {said}"
        );
    }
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
    let (output, said) = simulate(&["--restore", "--seeds", "0..2"]);
    assert!(output.status.success(), "{said}");
}

#[test]
fn planted_bugs_are_found() {
    // The quick ones; `tests/run sim` looks for all of them.
    for planted in [
        Planted::EarlyAnswer,
        Planted::LosingStore,
        Planted::UndetectedSubstitute,
        Planted::SharedProducerId,
        Planted::IdleController,
        Planted::CarelessAssignor,
        Planted::NoSpool,
        Planted::HastyMark,
        Planted::IncompleteManifest,
        Planted::EarlyGrant,
        Planted::SkippingLoad,
    ] {
        let (output, said) = simulate(&["--planted", planted.name(), "--seeds", "0..500", "--until-found"]);
        assert!(output.status.success(), "{} is not found: {said}", planted.name());
    }
}
