//! Runs each seed in its own process, because per-process counters in the standard library and tokio would
//! make runs differ.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use aquifer_sim::{Outcome, Planted, Scenario, Tier};
use futures::StreamExt;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

/// How long one seed may take on a busy machine.
const SEED_LIMIT: Duration = Duration::from_secs(900);
/// The prefix of the output line that contains the outcome.
const PREFIX: &str = "outcome";
/// The word that begins the line with the tiers of a seed.
const TIERS_PREFIX: &str = "reached";

/// The options that select a scenario, apart from the seed.
#[derive(Clone, Copy)]
pub(crate) struct Variant {
    pub(crate) planted: Option<Planted>,
    pub(crate) kind: Kind,
}

/// The family of scenarios.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Faults,
    Balancing,
    Network,
    Restore,
    Undo,
    Table,
    Lagging,
    Drill,
    Link,
}

impl Variant {
    pub(crate) fn scenario(self, seed: u64) -> Scenario {
        match self.kind {
            Kind::Faults => Scenario::new(seed, self.planted),
            Kind::Balancing => Scenario::balancing(seed, self.planted),
            Kind::Network => Scenario::network(seed, self.planted),
            Kind::Restore => Scenario::restore(seed, self.planted),
            Kind::Undo => Scenario::undo(seed, self.planted),
            Kind::Table => Scenario::table(seed, self.planted),
            Kind::Lagging => Scenario::lagging(seed, self.planted),
            Kind::Drill => Scenario::drill(seed),
            Kind::Link => Scenario::link(seed, self.planted),
        }
    }

    fn arguments(self) -> impl Iterator<Item = &'static str> {
        let planted = self.planted.into_iter().flat_map(|planted| ["--planted", planted.name()]);
        planted.chain(match self.kind {
            Kind::Faults => None,
            Kind::Balancing => Some("--balancing"),
            Kind::Network => Some("--network"),
            Kind::Restore => Some("--restore"),
            Kind::Undo => Some("--undo"),
            Kind::Table => Some("--tables"),
            Kind::Lagging => Some("--lagging"),
            Kind::Drill => Some("--drills"),
            Kind::Link => Some("--links"),
        })
    }
}

/// The outcome that a child process reported for its seed.
enum SeedOutcome {
    /// No invariant was violated, and these tiers were reached.
    Fine(Vec<Tier>),
    Failed(String),
}

/// Prints the outcome of a seed: a line with the tiers that it has reached, and a line with the verdict.
#[expect(clippy::print_stdout, reason = "the program's own voice")]
pub(crate) fn print_outcome(seed: u64, outcome: &Outcome) {
    let Outcome { hash, events, simulated, tiers, violation } = outcome;
    println!("{TIERS_PREFIX} {tiers:?}");
    let verdict = violation.as_deref().unwrap_or("fine");
    println!(
        "{PREFIX} seed {seed} hash {hash:016x} events {events} simulated {:.1} s: {verdict}",
        simulated.as_secs_f64()
    );
}

/// Prints the names of the bugs that can be planted, one a line.
#[expect(clippy::print_stdout, reason = "the program's own voice")]
pub(crate) fn print_planted() {
    Planted::ALL.iter().for_each(|planted| println!("{}", planted.name()));
}

/// Runs all seeds, `jobs` at a time, and reports those that fail.
#[expect(clippy::print_stdout, reason = "the program's own voice")]
pub(crate) async fn run(
    seeds: Range<u64>,
    jobs: usize,
    variant: Variant,
    until_found: bool,
    known: &[String],
) -> ExitCode {
    let began = Instant::now();
    let program = std::env::current_exe().expect("a process knows its program");
    let count = seeds.end.saturating_sub(seeds.start);
    let runs = futures::stream::iter(seeds).map(|seed| run_one(&program, seed, variant));
    let mut runs = std::pin::pin!(runs.buffer_unordered(jobs));
    let (mut done, mut failed, mut known_defects) = (0, 0, 0);
    let mut reached = BTreeMap::from(Tier::ALL.map(|tier| (tier, 0)));
    let replay: String = variant.arguments().flat_map(|argument| [" ", argument]).collect();
    while let Some((seed, told)) = runs.next().await {
        done += 1;
        if let SeedOutcome::Fine(tiers) = &told {
            tiers.iter().for_each(|tier| *reached.entry(*tier).or_default() += 1);
        }
        if let SeedOutcome::Failed(reason) = told {
            // Strip the outcome's statistics. The rest starts with the violated invariant.
            let violated = reason.split_once(" s: ").map_or("", |(_, violated)| violated);
            if known.iter().any(|name| violated.starts_with(name.as_str())) {
                known_defects += 1;
                println!("seed {seed} shows a known defect: {violated}");
                println!("  its trace: cargo sim --replay {seed}{replay}");
                continue;
            }
            failed += 1;
            println!("seed {seed} failed: {reason}");
            println!("  its trace: cargo sim --replay {seed}{replay}");
            if until_found {
                break;
            }
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    println!("{done} of {count} seeds, {failed} failed, {known_defects} with a known defect, {seconds:.1} s");
    if variant.planted.is_none() && variant.kind == Kind::Faults {
        println!("seeds that reached each tier: {reached:?}");
        if let Some(tier) = Tier::ALL.iter().find(|it| reached[*it] == 0 && done >= it.required_within()) {
            println!("no seed reached the tier {tier:?}");
            return ExitCode::FAILURE;
        }
    }
    match (failed > 0) == until_found {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

fn parse_tiers(output: &str) -> Vec<Tier> {
    let line = output.lines().find(|line| line.starts_with(TIERS_PREFIX)).unwrap_or_default();
    let is_named =
        |tier: &Tier| line.split(|c: char| !c.is_alphabetic()).any(|word| word == format!("{tier:?}"));
    Tier::ALL.into_iter().filter(is_named).collect()
}

async fn run_one(program: &Path, seed: u64, variant: Variant) -> (u64, SeedOutcome) {
    let mut command = Command::new(program);
    command.args(["--one", &seed.to_string()]).stdin(Stdio::null()).kill_on_drop(true);
    command.args(variant.arguments());
    let told = match timeout(SEED_LIMIT, command.output()).await {
        Err(_) => SeedOutcome::Failed(format!("it did not end within {SEED_LIMIT:?}")),
        Ok(Err(error)) => SeedOutcome::Failed(format!("its process does not start: {error}")),
        Ok(Ok(output)) if output.status.success() => {
            SeedOutcome::Fine(parse_tiers(&String::from_utf8_lossy(&output.stdout)))
        }
        Ok(Ok(output)) => {
            let (out, err) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            let line = out.lines().find(|line| line.starts_with(PREFIX)).or(err.lines().next());
            SeedOutcome::Failed(line.unwrap_or("it ended without a word").to_owned())
        }
    };
    (seed, told)
}
