//! Compares the acknowledgement latency of the `aquifer` binary with and without merging.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;
use tokio::runtime::Runtime;

use super::failed;
use super::table::{Column, Table};
use crate::BenchError;
use crate::broker::{Sizes, System};
use crate::layout::Layout;
use crate::load::Producers;
use crate::scenario::Produce;
use crate::station::{Station, settle};

const RECORD_BYTES: usize = 4_096;
/// An eighth of the default sizes, so that a measurement contains several passes. The broker fills a small WAL with zeros before the
/// measurement begins.
const OPTIONS: [&str; 4] = [
    "store.offload.bytes=4MiB",
    "store.merge.object.bytes=128MiB",
    "store.merge.interval.ms=1000",
    "wal.size=256MiB",
];
const NO_MERGING: &str = "store.merge.interval.ms=3600000";
const RANGES_MERGED: &str = "aquifer_ranges_merged_total";
/// The warm-up, as a share of the measured time.
const RAMP: f64 = 0.2;
const CALM_LIMIT: Duration = Duration::from_secs(1);
const QUANTILES: [(&str, f64); 4] =
    [("p50 ms", 0.5), ("p99 ms", 0.99), ("p99.5 ms", 0.995), ("p99.9 ms", 0.999)];

#[derive(Debug, Args)]
pub(super) struct LatencyArgs {
    /// Seconds of each measurement
    #[arg(long, default_value_t = 40.0)]
    secs: f64,
    /// The number of measurements with merging, and of those without
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    repeats: u32,
    /// The number of written partitions
    #[arg(long, default_value_t = 250)]
    partitions: i32,
    /// Records of 4 KiB per second
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Set an option of the broker. May be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// The sum of the measurements with merging, or of those without.
struct Measured {
    latency_us: Histogram<u64>,
    ranges_merged: u64,
}

pub(super) fn run(
    args: &LatencyArgs,
    directory: &Path,
    log: &dyn Fn(&str),
) -> Result<Vec<Table>, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = Rc::new(runtime.map_err(BenchError::io("start a runtime"))?);
    let mut sums = [(); 2].map(|()| Measured {
        latency_us: Histogram::new(3).expect("three digits are supported"),
        ranges_merged: 0,
    });
    for repeat in 0..args.repeats {
        // The order alternates, so that a trend in the machine's speed affects both kinds equally.
        for merges in [repeat % 2 == 1, repeat % 2 == 0] {
            let Measured { latency_us, ranges_merged } =
                measure(args, merges, &runtime, &directory.join("node"))?;
            let p99_us = latency_us.value_at_quantile(0.99);
            log(&format!("{ranges_merged} ranges were merged; p99 was {p99_us} µs"));
            if merges != (ranges_merged > 0) {
                let state = if merges { "enabled" } else { "disabled" };
                return Err(BenchError::Wrong(format!(
                    "merging is {state}, but {RANGES_MERGED} is {ranges_merged}"
                )));
            }
            let sum = &mut sums[usize::from(merges)];
            sum.latency_us.add(latency_us).map_err(failed("add two histograms"))?;
            sum.ranges_merged += ranges_merged;
        }
    }
    let mut columns = ["without merging", "with merging", "ratio"].map(Column::new);
    for (label, quantile) in QUANTILES {
        let [without, with] =
            sums.each_ref().map(|sum| sum.latency_us.value_at_quantile(quantile) as f64 / 1e3);
        for (column, value) in columns.iter_mut().zip([without, with, with / without]) {
            column.add(label, value);
        }
    }
    for (column, sum) in columns.iter_mut().zip(&sums) {
        column.add("acknowledged records", sum.latency_us.len() as f64);
        column.add("merged ranges", sum.ranges_merged as f64);
    }
    Ok(vec![Table { title: "Latency".to_owned(), columns: columns.into() }])
}

/// Takes one measurement on a new broker.
fn measure(
    args: &LatencyArgs,
    merges: bool,
    runtime: &Rc<Runtime>,
    directory: &Path,
) -> Result<Measured, BenchError> {
    let mut set: Vec<String> = Vec::new();
    let given = args.set.iter().map(String::as_str);
    for option in OPTIONS.into_iter().chain(given).chain((!merges).then_some(NO_MERGING)) {
        set.retain(|earlier| earlier.split('=').next() != option.split('=').next());
        set.push(option.to_owned());
    }
    let sizes = Sizes { heap: String::new(), wal: None, set, stores: None, baseline: None };
    let mut station = Station::start(System::Aquifer, Layout::One, runtime, directory, &sizes)?;
    let topic = station.topic("latency", args.partitions)?;
    settle(std::slice::from_ref(&station), CALM_LIMIT)?;
    let (partitions, rate) = (args.partitions, Some(args.rate));
    let load = Produce { partitions, rate, record_bytes: RECORD_BYTES, ..Produce::FLAT_OUT };
    let merged = || {
        let ranges = station.broker.metric(RANGES_MERGED);
        ranges.ok_or_else(|| BenchError::Wrong(format!("the broker does not report {RANGES_MERGED}")))
    };

    let mut producers = Producers::open(&topic, &load)?;
    producers.run(Duration::from_secs_f64(args.secs * RAMP))?;
    let before = merged()?;
    producers.measure();
    producers.run(Duration::from_secs_f64(args.secs))?;
    producers.flush()?;
    let (tally, ranges_merged) = (producers.tally().complete()?, merged()? - before);
    drop((producers, station));
    fs::remove_dir_all(directory).map_err(BenchError::io(format!("remove {}", directory.display())))?;
    Ok(Measured { latency_us: tally.latency_us, ranges_merged })
}
