//! The first seeds of each scenario, every planted bug, determinism and the mix of scenarios. `tests/run sim` continues with
//! the following seeds.

use std::process::{Command, Output};
use std::{env, fs, thread};

use aquifer_sim::{GroupType, Planted, Scenario, WalMode};
use parking_lot::Mutex;

const PLANTED_SEEDS: &str = "planted-seeds.txt";

fn run(arguments: &[&str]) -> Output {
    // The variable is read at run time, because the shell that wraps rustc may drop a name with a hyphen.
    let program = env::var_os("CARGO_BIN_EXE_aquifer-sim").expect("cargo runs the tests");
    Command::new(program).args(arguments).env_remove("RUST_LOG").output().expect("it runs")
}

fn simulate(arguments: &[&str]) -> String {
    String::from_utf8_lossy(&run(arguments).stdout).into_owned()
}

#[track_caller]
fn assert_passes(arguments: &[&str]) {
    let Output { status, stdout, stderr } = run(arguments);
    assert!(status.success(), "{}", String::from_utf8_lossy(&[stdout, stderr].concat()));
}

#[test]
fn faults_violate_no_invariant() {
    assert_passes(&["--seeds", "0..50"]);
}

#[test]
fn restores_violate_no_invariant() {
    assert_passes(&["--restore", "--seeds", "0..2"]);
}

#[test]
fn restores_of_topics_violate_no_invariant() {
    assert_passes(&["--undo", "--seeds", "0..2"]);
}

#[test]
fn tables_violate_no_invariant() {
    assert_passes(&["--tables", "--seeds", "0..2"]);
}

#[test]
fn drills_violate_no_invariant() {
    assert_passes(&["--drills", "--seeds", "0..2"]);
}

#[test]
fn links_violate_no_invariant() {
    assert_passes(&["--links", "--seeds", "0..2"]);
}

/// Returns a seed with which a checker reports the bug. The recorded seed is tried first.
fn find(bug: &str, recorded: &str) -> u64 {
    let recorded = recorded.lines().find_map(|line| line.strip_prefix(bug)?.strip_prefix(' ')?.parse().ok());
    let finds = |seed: &u64| {
        let output = simulate(&["--planted", bug, "--seeds", &format!("{seed}..{}", seed + 1)]);
        let failure = output.strip_prefix(&format!("seed {seed} failed: "));
        assert!(
            failure.is_none_or(|reason| reason.starts_with("outcome")),
            "{bug} crashes or hangs: {output}"
        );
        failure.is_some()
    };
    recorded.into_iter().chain(0..500).find(finds).unwrap_or_else(|| panic!("no seed finds the bug {bug}"))
}

#[test]
fn every_planted_bug_is_found() {
    let recorded = fs::read_to_string(PLANTED_SEEDS).expect("the file is readable");
    let (comments, rows): (Vec<_>, Vec<_>) = recorded.lines().partition(|line| line.starts_with('#'));
    let mut found: Vec<_> = Planted::ALL.iter().map(|bug| (bug.name(), 0)).collect();
    for row in rows {
        assert!(found.iter().any(|(bug, _)| row.split(' ').next() == Some(*bug)), "unknown bug: {row}");
    }
    let queue = Mutex::new(found.iter_mut());
    let next = || queue.lock().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(next).for_each(|(bug, seed)| *seed = find(bug, &recorded)));
        }
    });
    if env::var_os("AQUIFER_REGENERATE").is_some() {
        let rows: String = found.iter().map(|(bug, seed)| format!("{bug} {seed}\n")).collect();
        fs::write(PLANTED_SEEDS, format!("{}\n{rows}", comments.join("\n"))).expect("the file is writable");
    }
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
fn a_quarter_of_the_runs_with_mirrors_have_a_long_store_outage() {
    let scenarios = (0..2_000).map(|seed| Scenario::new(seed, None));
    let mirrored: Vec<_> = scenarios
        .filter(|scenario| matches!(scenario.wal_mode, WalMode::Mirror | WalMode::MirrorFast))
        .collect();
    let outages = mirrored.iter().filter(|scenario| scenario.outage.is_some()).count();
    assert!((20..30).contains(&(100 * outages / mirrored.len())), "{outages} of {}", mirrored.len());
}

#[test]
fn the_first_seeds_damage_a_disk_under_transactions_and_group_offsets() {
    let damaged = (0..50).map(|seed| Scenario::new(seed, None)).filter(Scenario::has_damage);
    assert!(damaged.filter(|scenario| scenario.transactional > 0 && scenario.members > 0).count() >= 2);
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
