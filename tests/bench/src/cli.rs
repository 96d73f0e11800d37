use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::slice;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use tempfile::TempDir;

use crate::BenchError;
use crate::broker::{Sizes, System};
use crate::model;
use crate::report;
use crate::run::run;
use crate::scale::{self, ScaleArgs};
use crate::scenario::{Scenario, Work};
use crate::station::Settings;
use crate::table::{GROUPS, SCENARIOS};

/// The backlog that is prepared for readers of old records, per second of measurement.
const FILL_BYTES_PER_SECOND: f64 = 200e6;
const QUICK_FILL_BYTES_PER_SECOND: f64 = 20e6;
/// During a compaction, the store holds this multiple of the fill: the topic and its compacted copy.
const FILLS_PER_COMPACTION: u64 = 3;
const GIGA: f64 = 1e9;
const CALM_LIMIT: Duration = Duration::from_secs(20);
const QUICK_CALM_LIMIT: Duration = Duration::from_secs(5);
const QUICK_SECONDS: f64 = 2.0;
const QUICK_WARM_UP_SECONDS: f64 = 1.0;
/// The scenarios that are measured when none is named.
const FIRST: usize = 5;
const ALL: &str = "all";
const QUICK_ROUNDS: usize = 1;
/// A small WAL takes less time to zero.
const QUICK_WAL_SIZE: &str = "256MiB";

/// Compares Aquifer with a real Apache Kafka on this machine.
#[derive(Debug, Parser)]
#[command(name = "aquifer-bench", arg_required_else_help = true)]
struct Cli {
    /// List the scenarios and their goals
    #[arg(long)]
    list: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run scenarios
    Run(RunArgs),
    /// Measure the metadata of long histories, merging, and the balancer's planning
    Scale(ScaleArgs),
    /// Serve as the model broker, system 'model'
    #[command(hide = true)]
    Model(ModelArgs),
    /// Write pages from the results that `run --json` saved
    Report {
        /// The results of runs with the same machine, binary and warm-up. Markdown files (.md) are appended to the page
        #[arg(required = true)]
        results: Vec<PathBuf>,
        /// The page; its plots are written into the same directory
        #[arg(long, default_value = "tests/bench/results.md")]
        report: PathBuf,
        /// Write the comparison with Kafka into this page, and its chart into the same directory
        #[arg(long)]
        summary: Option<PathBuf>,
    },
}

/// Started by `run`
#[derive(Debug, Args)]
struct ModelArgs {
    #[arg(long)]
    port: u16,
    /// The file that its log is in
    #[arg(long)]
    log: PathBuf,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// What to measure, scenarios or groups of them; see --list. 'all' for everything. Default: the first five
    scenarios: Vec<String>,
    /// The systems to compare, which tests/bench/README.md#systems describes. Default: those that the
    /// goals refer to, and the clusters on a store like hard disks
    #[arg(long, value_delimiter = ',')]
    systems: Vec<String>,
    /// How often each measurement is taken; reports show medians
    #[arg(long, default_value_t = 3)]
    repeats: usize,
    /// How often nodes die or partitions move in one measurement of that
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 10.0)]
    secs: f64,
    /// Seconds of load on a Kafka broker before the first measurement; a Kafka cluster gets twice as long. Aquifer gets at
    /// most 10 s per node, and HDFS as long as a Kafka cluster
    #[arg(long, default_value_t = 60.0)]
    warm_up: f64,
    /// Heap of Kafka's JVM
    #[arg(long, default_value = "1g")]
    heap: String,
    /// Give an option of Aquifer's nodes a value, such as wal.size=512MiB where the disk is small. May be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Another aquifer binary, such as the previous release. Each of Aquifer's systems then also runs with that binary, and the
    /// results end with the ratios of their figures
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Directory for all systems' data. Default: a temporary one beside the build
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Directory for the file:// stores of Aquifer's systems, preferably on another device than --dir. Default: beside the WAL
    #[arg(long, value_name = "DIR")]
    store_dir: Option<PathBuf>,
    /// Keep the stores under --store-dir below this size. A load then ends when it has written a third of this size, and
    /// waits for earlier deletions before it begins
    #[arg(long, value_name = "GB", requires = "store_dir")]
    store_limit: Option<f64>,
    /// One repeat, two seconds, hardly a warm-up: to see that it works
    #[arg(long)]
    quick: bool,
    /// Save the results as JSON
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write the results into this page, and its plots into the same directory
    #[arg(long)]
    report: Option<PathBuf>,
}

/// The `aquifer-bench` program.
#[expect(clippy::print_stderr, clippy::print_stdout, reason = "a command line program's way to tell")]
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.list {
        print!("{}", report::list());
        return ExitCode::SUCCESS;
    }
    let done = match cli.command {
        Some(Command::Run(args)) => run_command(&args),
        Some(Command::Scale(args)) => scale::run(&args, &target_directory(), &|line| eprintln!("{line}"))
            .map(|text| {
                print!("{text}");
                ExitCode::SUCCESS
            }),
        Some(Command::Report { results, report, summary }) => {
            report_command(&results, &report, summary.as_deref()).map(|()| ExitCode::SUCCESS)
        }
        Some(Command::Model(ModelArgs { port, log })) => model::serve(port, &log).map(|()| ExitCode::SUCCESS),
        None => Ok(ExitCode::SUCCESS),
    };
    done.unwrap_or_else(|error| {
        eprintln!("aquifer-bench: {error}");
        ExitCode::FAILURE
    })
}

#[expect(clippy::print_stderr, clippy::print_stdout, reason = "a command line program's way to tell")]
fn run_command(args: &RunArgs) -> Result<ExitCode, BenchError> {
    let systems: Result<Vec<System>, _> = args.systems.iter().map(|name| System::named(name)).collect();
    let scenarios = chosen(&args.scenarios)?;
    let directory = temporary_directory(&args.dir.clone().unwrap_or_else(target_directory))?;
    let stores = args.store_dir.as_deref().map(temporary_directory).transpose()?;
    let settings = args.settings(&scenarios, directory.path(), stores.as_ref().map(TempDir::path))?;
    let outcome = run(&scenarios, &systems?, &settings, &|line| eprintln!("{line}"))?;
    print!("{}", report::terminal(&outcome));
    if let Some(path) = &args.json {
        let json = serde_json::to_string_pretty(&outcome).expect("figures are plain numbers and texts");
        fs::write(path, json).map_err(BenchError::io(format!("write {}", path.display())))?;
    }
    if let Some(path) = &args.report {
        report::write_page(slice::from_ref(&outcome), "", path)?;
    }
    Ok(if outcome.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Creates a directory with an absolute path, which is removed when the value is dropped.
fn temporary_directory(parent: &Path) -> Result<TempDir, BenchError> {
    fs::create_dir_all(parent)
        .and_then(|()| TempDir::with_prefix_in("bench-", parent.canonicalize()?))
        .map_err(BenchError::io(format!("create a directory in {}", parent.display())))
}

fn report_command(results: &[PathBuf], page: &Path, summary: Option<&Path>) -> Result<(), BenchError> {
    let (mut runs, mut appendix) = (Vec::new(), String::new());
    for path in results {
        let text = fs::read_to_string(path).map_err(BenchError::io(format!("read {}", path.display())))?;
        if path.extension().is_some_and(|extension| extension == "md") {
            appendix += &text;
        } else {
            let invalid = |error| BenchError::Wrong(format!("{}: {error}", path.display()));
            runs.push(serde_json::from_str(&text).map_err(invalid)?);
        }
    }
    report::write_page(&runs, &appendix, page)?;
    summary.map_or(Ok(()), |path| report::write_summary(&runs, path))
}

/// The same disk that the build is on; a temporary directory may be in memory.
fn target_directory() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"), PathBuf::from)
}

fn chosen(names: &[String]) -> Result<Vec<&'static Scenario>, BenchError> {
    if names.is_empty() {
        return Ok(SCENARIOS.iter().take(FIRST).collect());
    }
    if names.iter().any(|name| name == ALL) {
        return Ok(SCENARIOS.iter().collect());
    }
    let mut found: Vec<&'static Scenario> = Vec::new();
    for name in names {
        let title = GROUPS.iter().find(|(group, _)| group == name).map(|(_, title)| *title);
        let meant = |scenario: &&Scenario| scenario.name == name || Some(scenario.group) == title;
        let before = found.len();
        found.extend(SCENARIOS.iter().filter(meant));
        if found.len() == before {
            return Err(BenchError::Unknown(format!(
                "there is no scenario '{name}' and no group: see --list"
            )));
        }
    }
    let mut seen = BTreeSet::new();
    found.retain(|scenario| seen.insert(scenario.name));
    Ok(found)
}

impl RunArgs {
    fn settings(
        &self,
        scenarios: &[&Scenario],
        directory: &Path,
        stores: Option<&Path>,
    ) -> Result<Settings, BenchError> {
        let seconds = if self.quick { QUICK_SECONDS } else { self.secs };
        let fill = if self.quick { QUICK_FILL_BYTES_PER_SECOND } else { FILL_BYTES_PER_SECOND };
        let fill_bytes = (seconds * fill) as u64;
        let has_backlog =
            !self.quick && scenarios.iter().any(|scenario| matches!(scenario.work, Work::FetchBacklog));
        if stores.is_some() && self.set.iter().any(|option| option.starts_with("store.url=")) {
            return Err(BenchError::Unknown(
                "--store-dir and --set store.url both name the store: omit one".to_owned(),
            ));
        }
        let settings = Settings {
            seconds,
            repeats: if self.quick { 1 } else { self.repeats },
            rounds: if self.quick { QUICK_ROUNDS } else { self.rounds },
            warm_up: Duration::from_secs_f64(if self.quick { QUICK_WARM_UP_SECONDS } else { self.warm_up }),
            directory: directory.to_owned(),
            sizes: Sizes {
                heap: self.heap.clone(),
                wal: self.quick.then_some(QUICK_WAL_SIZE),
                set: self.set.clone(),
                stores: stores.map(Path::to_owned),
                baseline: None,
            },
            baseline: self.baseline.clone(),
            fill_bytes,
            old_bytes: if has_backlog { fill_bytes.max(Work::BACKLOG_BYTES) } else { fill_bytes },
            store_limit: self.store_limit.map(|gigabytes| (gigabytes * GIGA) as u64),
            calm_limit: if self.quick { QUICK_CALM_LIMIT } else { CALM_LIMIT },
        };
        let largest = settings.old_bytes.max(fill_bytes.saturating_mul(FILLS_PER_COMPACTION));
        if largest > settings.load_bytes() {
            return Err(BenchError::Unknown(format!(
                "a scenario may store {:.1} GB, which exceeds a third of --store-limit: raise the limit to at least {}",
                largest as f64 / GIGA,
                (3.0 * largest as f64 / GIGA).ceil()
            )));
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn a_group_name_selects_all_its_scenarios() {
        let chosen = chosen(&["cluster".to_owned(), "move-1".to_owned()]).expect("they exist");
        let (last, cluster) = chosen.split_last().expect("some");
        assert!(cluster.len() > 3 && cluster.iter().all(|scenario| scenario.group == cluster[0].group));
        assert_eq!(last.name, "move-1");
    }

    fn settings(arguments: &str) -> Result<Settings, BenchError> {
        let cli = Cli::parse_from(["aquifer-bench", "run"].into_iter().chain(arguments.split(' ')));
        let Some(Command::Run(args)) = cli.command else { panic!("the command is `run`") };
        args.settings(&chosen(&args.scenarios)?, Path::new("/data"), args.store_dir.as_deref())
    }

    #[test]
    fn a_store_limit_bounds_each_load() {
        let limited = settings("replay-2gb --secs 4 --store-dir /stores --store-limit 9").unwrap();
        assert_eq!(limited.old_bytes, Work::BACKLOG_BYTES);
        assert_eq!((limited.ramp_bytes(), limited.span_bytes()), (500_000_000, 2_500_000_000));
        let error = settings("replay-2gb --secs 10 --store-dir /stores --store-limit 9").unwrap_err();
        assert!(error.to_string().contains("6.0 GB"), "{error}");
        assert_eq!(settings("produce-1 --secs 4").unwrap().load_bytes(), u64::MAX);
    }

    #[test]
    fn a_scenario_that_is_chosen_twice_is_measured_once() {
        let names = ["java", "cluster-commits"].map(str::to_owned);
        assert_eq!(chosen(&names).unwrap().len(), chosen(&names[..1]).unwrap().len());
    }

    #[test]
    fn without_names_the_first_group_is_measured() {
        let chosen = chosen(&[]).expect("they exist");
        assert!(chosen.iter().all(|scenario| scenario.group == SCENARIOS[0].group));
        assert_ne!(SCENARIOS[FIRST].group, SCENARIOS[0].group);
    }
}
