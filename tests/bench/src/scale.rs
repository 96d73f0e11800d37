//! The benchmarks of scale: the metadata of a long history and of many busy brokers, the throughput of merging, the effect of merging
//! on producers, and the speed of the balancer.
//!
//! All but `latency` link the product's crates, because no machine that runs a benchmark can store the data that they describe.

mod cluster;
mod hdfs;
mod history;
mod latency;
mod merging;
mod node;
mod planner;
mod table;

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use crate::BenchError;

/// The wall clock at the beginning of a history or of a simulated run.
const START_MS: i64 = 1_700_000_000_000;
/// The rate at which each broker receives records, in bytes per second.
const BROKER_RATE: u64 = 100_000_000;
/// The number of partitions that each broker writes.
const BROKER_PARTITIONS: u64 = 2_000;
const RECORD_BYTES: u64 = 1_024;
/// The size of a checkpoint of a partition with few producers.
const CHECKPOINT_BYTES: u64 = 64;

const MEGA: f64 = 1e6;
const GIGA: f64 = 1e9;
const TERA: f64 = 1e12;
const MIB: f64 = 1_048_576.0;

#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// Save the results as JSON, instead of printing the JSON after the tables
    #[arg(long, global = true)]
    json: Option<PathBuf>,
    /// Directory for the nodes' data. Default: a temporary one beside the build
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Measure the metadata of long histories: its size, its memory, and the times to start and to join
    History(history::HistoryArgs),
    /// Measure what the metadata of many busy brokers costs the controllers and a broker
    Cluster(cluster::ClusterArgs),
    /// Measure merging, sealing and reads of sealed records on a simulated store with latency
    Merging(merging::MergingArgs),
    /// Compare the acknowledgement latency of a broker that merges with that of a broker that does not
    Latency(latency::LatencyArgs),
    /// Measure how long the balancer takes to plan for a large cluster
    Planner(planner::PlannerArgs),
    /// Compare uploads, replays and merges on a real HDFS with those of Hadoop's own client
    Hdfs(hdfs::HdfsArgs),
    /// Serve as a node for `history` and `cluster`
    #[command(hide = true)]
    Node(node::NodeArgs),
}

/// Runs one benchmark, and returns its output. Progress goes to `log`.
pub(crate) fn run(args: &ScaleArgs, default_parent: &Path, log: &dyn Fn(&str)) -> Result<String, BenchError> {
    let directory = || {
        let parent = args.dir.as_deref().unwrap_or(default_parent);
        fs::create_dir_all(parent)
            .and_then(|()| tempfile::Builder::new().prefix("bench-").tempdir_in(parent))
            .map_err(BenchError::io(format!("create a directory in {}", parent.display())))
    };
    let tables = match &args.benchmark {
        Benchmark::History(history) => history::run(history, directory()?.path(), log)?,
        Benchmark::Cluster(cluster) => cluster::run(cluster, directory()?.path(), log)?,
        Benchmark::Merging(merging) => merging::run(merging, log)?,
        Benchmark::Latency(latency) => latency::run(latency, directory()?.path(), log)?,
        Benchmark::Planner(planner) => planner::run(planner, log)?,
        Benchmark::Hdfs(hdfs) => hdfs::run(hdfs, log)?,
        Benchmark::Node(node) => return node::serve(node).map(|()| String::new()),
    };
    let (text, json) = (table::markdown(&tables), table::json(&tables));
    match &args.json {
        Some(path) => fs::write(path, json).map_err(BenchError::io(format!("write {}", path.display())))?,
        None => return Ok(format!("{text}{json}\n")),
    }
    Ok(text)
}

/// Converts an error of the product.
fn failed<E: Display>(action: &'static str) -> impl FnOnce(E) -> BenchError {
    move |error| BenchError::Wrong(format!("could not {action}: {error}"))
}
