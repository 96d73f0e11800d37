//! `aquifer-sim` runs a range of seeds, or replays one seed with its trace.

mod entropy;
mod runner;

use std::ops::Range;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::thread;

use aquifer_sim::{Outcome, Planted, Scenario, Trace};
use clap::Parser;
use tokio::runtime::Builder;
use tokio::time::Instant;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::runner::{Kind, Variant};

/// The same allocator as in a node. It is faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Enough for futures that are not optimised.
const STACK_BYTES: usize = 32 << 20;

/// Runs the deterministic simulation.
#[derive(Debug, Parser)]
#[command(about, long_about = None)]
struct Arguments {
    /// The seeds to run, `A..B` without B.
    #[arg(long, default_value = "0..200", value_parser = seeds)]
    seeds: Range<u64>,
    /// Runs this seed alone and prints its trace. RUST_LOG says what of the nodes' own log is shown beside it.
    #[arg(long)]
    replay: Option<u64>,
    /// Runs the balancing scenarios of the seeds instead of their fault scenarios.
    #[arg(long)]
    balancing: bool,
    /// Runs the restore scenarios of the seeds instead of their fault scenarios. A planted bug in restore points implies it.
    #[arg(long, conflicts_with = "balancing")]
    restore: bool,
    /// Runs the recovery drills of the seeds instead of their fault scenarios.
    #[arg(long, conflicts_with_all = ["balancing", "restore"])]
    drills: bool,
    /// Runs restore scenarios with a slow broker. Every 25th seed has 100 brokers.
    #[arg(long, conflicts_with_all = ["balancing", "restore", "drills"])]
    lagging: bool,
    /// Runs the link scenarios of the seeds, which have two clusters. A planted bug in links implies it.
    #[arg(long, conflicts_with_all = ["balancing", "restore", "drills", "lagging"])]
    links: bool,
    /// Runs the network scenarios of the seeds, which bound how long a fault of the network may stop writes.
    #[arg(long, conflicts_with_all = ["balancing", "restore", "drills", "lagging", "links"])]
    network: bool,
    /// Runs the undo scenarios of the seeds, which restore topics from kept points. A planted bug in these restores implies it.
    #[arg(long, conflicts_with_all = ["balancing", "restore", "drills", "lagging", "links", "network"])]
    undo: bool,
    /// Runs the table scenarios of the seeds, which kill and freeze the owner of a table. A planted bug in tables implies it.
    #[arg(long, conflicts_with_all = ["balancing", "restore", "drills", "lagging", "links", "network", "undo"])]
    tables: bool,
    /// Processes at once; without it, as many as there are cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Plants a bug.
    #[arg(long)]
    planted: Option<Planted>,
    /// Prints the names of the bugs that can be planted.
    #[arg(long)]
    list_planted: bool,
    /// Ends at the first seed that fails, with success; that none does is the failure.
    #[arg(long)]
    until_found: bool,
    /// The name of an invariant whose violations are shown and counted but are no failure: a defect that is known and open. May
    /// be repeated.
    #[arg(long, value_name = "INVARIANT")]
    known: Vec<String>,
    /// Runs this seed alone and prints its outcome: what the runner starts.
    #[arg(long, hide = true)]
    one: Option<u64>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list_planted {
        runner::print_planted();
        return ExitCode::SUCCESS;
    }
    let kind = match arguments.restore || arguments.planted.is_some_and(Planted::needs_restore) {
        _ if arguments.lagging || arguments.planted == Some(Planted::UnpausedBegin) => Kind::Lagging,
        _ if arguments.links || arguments.planted.is_some_and(Planted::needs_link) => Kind::Link,
        _ if arguments.undo || arguments.planted.is_some_and(Planted::needs_undo) => Kind::Undo,
        _ if arguments.tables || arguments.planted.is_some_and(Planted::needs_table) => Kind::Table,
        true => Kind::Restore,
        false if arguments.balancing => Kind::Balancing,
        false if arguments.network => Kind::Network,
        false if arguments.drills => Kind::Drill,
        false => Kind::Faults,
    };
    let variant = Variant { planted: arguments.planted, kind };
    if let Some(seed) = arguments.replay.or(arguments.one) {
        let shown = arguments.replay.is_some();
        let outcome = simulate(variant.scenario(seed), shown);
        runner::print_outcome(seed, &outcome);
        return if outcome.violation.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    }
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.unwrap_or(cores).max(1);
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(runner::run(arguments.seeds, jobs, variant, arguments.until_found, &arguments.known))
}

/// Runs a scenario in a new thread, so that the caller's thread-local random state and counters cannot affect
/// it.
fn simulate(scenario: Scenario, shown: bool) -> Outcome {
    let began = Arc::new(OnceLock::new());
    // Each new `HashMap` changes the iteration order of its thread's later maps. If the simulation's thread created the logger's maps,
    // a replay would differ from the run that it replays.
    if shown {
        let filter =
            EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,openraft=warn"));
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_target(false);
        log.with_timer(Simulated(began.clone())).init();
    }
    let simulation = move || {
        entropy::seed(scenario.seed);
        let runtime =
            Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        runtime.block_on(async {
            began.get_or_init(Instant::now);
            aquifer_sim::run(scenario, Trace::new(shown)).await
        })
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(simulation).expect("a thread");
    thread.join().expect("panics of tasks are violations, others end the process")
}

/// Formats log timestamps as simulated time.
struct Simulated(Arc<OnceLock<Instant>>);

impl FormatTime for Simulated {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:>11.6}", self.0.get().map_or(0.0, |began| began.elapsed().as_secs_f64()))
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let parse = || {
        let (first, end) = text.split_once("..")?;
        Some(first.parse().ok()?..end.parse().ok()?)
    };
    parse().ok_or_else(|| format!("'{text}' is not A..B"))
}
