//! Measures merging and sealing in the storage layer of one broker, on a simulated store and in simulated time.
//!
//! The simulated store keeps its objects in memory. A run at full size therefore deletes records as soon as they are merged. The other
//! runs keep all records, and simulate a *fraction* of a broker: the partitions, the rate and the sizes of objects and parts are divided
//! by the same number. The sizes of ranges, the latencies and the requests per second remain those of a whole broker.

mod reads;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, ObjectState};
use aquifer_stream::StreamsConfig;
use aquifer_types::ObjectId;
use clap::{Args, ValueEnum};
use tokio::time::{Instant, sleep, timeout};

use self::world::{BATCH_BYTES, Broker, World};
use super::table::{Column, Table};
use super::{BROKER_PARTITIONS, BROKER_RATE, GIGA, MEGA, TERA, failed};
use crate::BenchError;

/// The divisor of the runs that keep their records. It leaves 16 partitions.
const DIVISOR: u64 = 125;
const TICK: Duration = Duration::from_millis(20);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of rows in the table of listed ranges over time.
const ROWS: usize = 12;
/// The time that the last pass gets after the load has ended.
const DRAIN: Duration = Duration::from_secs(30);
/// The limit of the simulated time after the load.
const END_LIMIT: Duration = Duration::from_secs(3_600);

#[derive(Debug, Args)]
pub(super) struct MergingArgs {
    /// The runs
    #[arg(long, value_delimiter = ',', default_value = "full,steady,pause")]
    runs: Vec<Run>,
    /// Simulated seconds of the run 'full'
    #[arg(long, default_value_t = 180)]
    full_secs: u64,
    /// Simulated seconds of the run 'steady'
    #[arg(long, default_value_t = 1_800)]
    steady_secs: u64,
    /// Simulated seconds without merging in the run 'pause'
    #[arg(long, default_value_t = 3_600)]
    pause_secs: u64,
    /// The value of store.seal.min.ranges
    #[arg(long, default_value_t = StreamsConfig::default().seal_from)]
    seal_from: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Run {
    /// A whole broker whose records are deleted after their merge
    Full,
    /// A fraction of a broker, followed by reads of sealed records
    Steady,
    /// A fraction of a broker that begins to merge after a pause, until it has caught up
    Pause,
}

/// The state of the broker at one time.
struct Sample {
    seconds: u64,
    listed_ranges: u64,
    backlog_seconds: u64,
}

/// The course of a run.
#[derive(Default)]
struct Course {
    samples: Vec<Sample>,
    record_bytes: u64,
    seconds: f64,
    /// The time from the end of the pause until merging had caught up.
    catch_up: Option<Duration>,
    /// The merged objects whose records were deleted.
    deleted: BTreeSet<ObjectId>,
}

pub(super) fn run(args: &MergingArgs, log: &dyn Fn(&str)) -> Result<Vec<Table>, BenchError> {
    let mut tables = vec![Table { title: "Merging".to_owned(), columns: Vec::new() }];
    for &run in &args.runs {
        let name = run.to_possible_value().expect("no run is skipped").get_name().to_owned();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let runtime = runtime.map_err(BenchError::io("start a runtime"))?;
        let (started, mut column) = (Instant::now(), Column::new(name.clone()));
        let samples = runtime.block_on(Box::pin(measure(args, run, &mut column)))?;
        log(&format!("the run '{name}' took {:.1?}", started.elapsed()));
        tables[0].columns.push(column);
        tables.push(over_time(&name, &samples));
    }
    Ok(tables)
}

async fn measure(args: &MergingArgs, run: Run, column: &mut Column) -> Result<Vec<Sample>, BenchError> {
    let (divisor, seconds) = match run {
        Run::Full => (1, args.full_secs),
        Run::Steady => (DIVISOR, args.steady_secs),
        Run::Pause => (DIVISOR, args.pause_secs),
    };
    let length = Duration::from_secs(seconds);
    let mut world = World::new(divisor).await?;
    world.config.seal_from = args.seal_from;
    if run == Run::Pause {
        // The merger waits for one interval, and then continues for as long as it finds work.
        world.config.merge_interval = length;
    }
    let broker = world.start().await?;
    let course = load(&world, &broker, run, length).await?;
    let ending = async {
        broker.streams.flush().await.map_err(failed("upload the last records"))?;
        sleep(DRAIN).await;
        report(&world, &broker, &course, column);
        world.stop(broker).await?;
        match run {
            Run::Steady => reads::measure(&mut world, column).await,
            Run::Full | Run::Pause => Ok(()),
        }
    };
    timeout(END_LIMIT, Box::pin(ending)).await.map_err(failed("end the run"))??;
    world.close().await;
    Ok(course.samples)
}

/// Writes to all partitions in turn. After a pause, the load continues until merging has caught up, but not for longer than the pause.
async fn load(world: &World, broker: &Broker, run: Run, length: Duration) -> Result<Course, BenchError> {
    let (started, mut course) = (Instant::now(), Course::default());
    let (mut partitions, mut next_sample) = (broker.partitions.iter().cycle(), Duration::ZERO);
    let limit = if run == Run::Pause { 2 * length } else { length };
    // One pass can merge this many uploads, and the merged ranges wait for a seal.
    let caught_up_ranges = BROKER_PARTITIONS * (2 * world.config.merge_from + world.config.seal_from) as u64;
    while started.elapsed() < limit && course.catch_up.is_none() {
        sleep(TICK).await;
        let (elapsed, now_ms) = (started.elapsed(), world.advance_clock());
        let due_bytes = (elapsed.as_secs_f64() * (BROKER_RATE / world.divisor) as f64) as u64;
        while course.record_bytes < due_bytes
            && let Some(_reservation) = broker.streams.try_reserve(1, BATCH_BYTES)
        {
            partitions.next().expect("there are partitions").append(&world.payload, now_ms)?;
            course.record_bytes += BATCH_BYTES as u64;
        }
        if elapsed < next_sample {
            continue;
        }
        next_sample += SAMPLE_INTERVAL;
        let listed_ranges = world.image().range_count() as u64 * world.divisor;
        let backlog_seconds = broker.streams.stats().merge_backlog_seconds;
        course.samples.push(Sample { seconds: elapsed.as_secs(), listed_ranges, backlog_seconds });
        if run == Run::Pause && listed_ranges <= caught_up_ranges {
            course.catch_up = elapsed.checked_sub(length);
        }
        if run == Run::Full {
            delete_merged(world, broker, &mut course.deleted).await?;
        }
        world.free_marked_objects();
    }
    course.seconds = started.elapsed().as_secs_f64();
    Ok(course)
}

/// Trims the records that are in merged objects, and adds these objects to `deleted`.
async fn delete_merged(
    world: &World,
    broker: &Broker,
    deleted: &mut BTreeSet<ObjectId>,
) -> Result<(), BenchError> {
    let (image, mut trims) = (world.image(), Vec::new());
    for stream in broker.partitions.iter().map(|partition| partition.stream.id()) {
        let merged = image.ranges(stream, 0).take_while(|range| is_merged(world, &image, range.object));
        let end = merged.fold(None, |_, range| {
            deleted.insert(range.object);
            Some(range.end)
        });
        trims.extend(end.map(|end| (stream, end)));
    }
    world.trim(broker, trims).await
}

/// Whether an object is so large that it is not merged again.
fn is_merged(world: &World, image: &Image, object: ObjectId) -> bool {
    matches!(image.object(object), Some(ObjectState::Committed { commit, .. })
        if commit.size_bytes >= world.config.merged_object_bytes / 8)
}

/// Adds the figures of a whole broker. The costs of merging are divided by the merged bytes, so the last uploads do not lower them.
fn report(world: &World, broker: &Broker, course: &Course, column: &mut Column) {
    let (image, stats, traffic) = (world.image(), broker.streams.stats(), world.store.traffic());
    let listed = broker.partitions.iter().flat_map(|partition| image.ranges(partition.stream.id(), 0));
    let unmerged: Vec<_> = listed.filter(|range| !is_merged(world, &image, range.object)).collect();
    let uploads: BTreeSet<_> = unmerged.iter().map(|range| range.object).collect();
    let live = image.objects().filter(|(_, state)| matches!(state, ObjectState::Committed { .. }));
    let objects = live.filter(|(id, _)| !uploads.contains(id)).count() + course.deleted.len();

    let (divisor, record_bytes) = (world.divisor as f64, course.record_bytes as f64);
    let merged_bytes = record_bytes - unmerged.iter().map(|range| range.bytes).sum::<u64>() as f64;
    let upload_bytes = stats.object_bytes_committed as f64;
    let most = |figure: fn(&Sample) -> u64| course.samples.iter().map(figure).max().unwrap_or(0) as f64;
    column.add("simulated seconds", course.seconds.round());
    column.add("accepted MB/s", record_bytes * divisor / MEGA / course.seconds);
    column.add("most listed ranges", most(|sample| sample.listed_ranges));
    column.add("longest merge backlog, seconds", most(|sample| sample.backlog_seconds));
    column.add("unmerged uploads at the end", uploads.len() as f64);
    column.add("merge failures", stats.merge_failures as f64);
    column.add("sealed ranges", stats.ranges_sealed as f64 * divisor);
    let rewritten_bytes = traffic.written_bytes as f64 - upload_bytes;
    column.add("bytes written per byte", upload_bytes / record_bytes + rewritten_bytes / merged_bytes);
    column.add("GETs per GB", traffic.gets as f64 / (merged_bytes * divisor / GIGA));
    column.add("objects per TB", objects as f64 / (merged_bytes * divisor / TERA));
    if let Some(time) = course.catch_up {
        column.add("seconds to catch up", time.as_secs_f64().round());
    }
}

/// The largest values in each part of a run.
fn over_time(name: &str, samples: &[Sample]) -> Table {
    let [mut ranges, mut backlog] = ["most listed ranges", "longest merge backlog, seconds"].map(Column::new);
    for part in samples.chunks(samples.len().div_ceil(ROWS).max(1)) {
        let label = format!("until second {}", part[part.len() - 1].seconds);
        let most = |figure: fn(&Sample) -> u64| part.iter().map(figure).max().unwrap_or(0) as f64;
        ranges.add(&label, most(|sample| sample.listed_ranges));
        backlog.add(label, most(|sample| sample.backlog_seconds));
    }
    Table { title: format!("Course of '{name}'"), columns: vec![ranges, backlog] }
}
