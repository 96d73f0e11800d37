mod backlog;
mod bulk;
mod burst;
mod compaction;
mod downloads;
mod groups;
mod interruption;
mod java;
mod life;
mod pause;
mod perf_test;
mod prebuilt;
mod restore;
mod stutter;

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Progress, Read, Tally, Topic, read};
use crate::meter::{Meter, idle_seconds};
use crate::scenario::{Produce, Scenario, Work};
use crate::station::{Settings, Station};

/// Figures are in units of 10^6 and 10^9 bytes.
const MEGA: f64 = 1e6;
const GIGA: f64 = 1e9;
const US_PER_MS: f64 = 1e3;
/// A commit is answered before its markers are written.
const MARKERS_LATE: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// A JVM that was restarted is warmed for a part of the time that it had at first.
const WARM_AGAIN: u32 = 4;
const DOWNLOADED: &str = r#"aquifer_store_bytes_total{operation="get"}"#;
const CACHE_WRITTEN: &str = "aquifer_disk_cache_written_bytes_total";

/// Does the work that must precede a measurement, and that the systems must have finished before it begins.
pub(crate) fn prepare(
    station: &mut Station,
    scenario: &Scenario,
    settings: &Settings,
) -> Result<(), BenchError> {
    station.use_tls(scenario.tls);
    if scenario.work.reads_old_records() {
        station.old(settings)?;
    }
    station.until_cache_is_written();
    let bytes = if scenario.work.writes_in_bulk() { settings.load_bytes() } else { settings.fill_bytes };
    station.until_store_has_space(bytes, settings)
}

/// Takes one measurement on one system. What the report must mention goes to `notes`.
pub(crate) fn measure(
    station: &mut Station,
    scenario: &Scenario,
    settings: &Settings,
    notes: &mut Vec<String>,
) -> Result<Figures, BenchError> {
    // Wait for full replication, so that this load does not benefit from copies that an earlier load dropped.
    station.until_whole(None)?;
    let rolls = station.broker.rolls();
    let figures = take(station, scenario, settings, notes)?;
    let is_disturbed = matches!(scenario.work, Work::Interruption(_) | Work::Stutter { .. });
    let rolls = rolls.zip(station.broker.rolls()).filter(|_| station.system.is_cluster() && !is_disturbed);
    let Some((before, after)) = rolls else { return Ok(figures) };
    let changes = after.saturating_sub(before);
    // A median would hide the changes of a single repeat.
    if changes > 0 {
        notes.push(format!("{} on {station}: mirrors changed {changes} times under the load", scenario.name));
    }
    Ok(figures.with(Metric::MirrorChanges, changes as f64))
}

fn take(
    station: &mut Station,
    scenario: &Scenario,
    settings: &Settings,
    notes: &mut Vec<String>,
) -> Result<Figures, BenchError> {
    match scenario.work {
        Work::Produce(load) => produce(station, scenario.name, &load, settings),
        Work::Prebuilt { partitions } => prebuilt::measure(station, scenario.name, partitions, settings),
        Work::AfterBurst(load) => burst::measure(station, scenario.name, &load, settings),
        Work::FetchBacklog => {
            let topic = station.old(settings)?;
            fetch(station, &topic, 1)
        }
        Work::Backlog { shape, consumers, is_cold } => {
            backlog::measure(station, (shape, consumers, is_cold), settings)
        }
        Work::Downloads => downloads::measure(station, scenario, settings),
        Work::Restore { bytes } => restore::measure(station, scenario, bytes, settings),
        Work::Java { rate } => java::stream(station, scenario.name, rate, settings),
        Work::Commits { rate } => java::commits(station, scenario.name, rate, settings),
        Work::Stutter { pause, gap, is_random } => {
            stutter::measure(station, scenario.name, (pause, gap, is_random), settings)
        }
        Work::FetchTail => fetch_tail(station, settings),
        Work::FetchProduced => {
            let topic = station.filled(scenario.name, settings.fill_bytes)?;
            let figures = fetch(station, &topic, 1)?;
            topic.delete(station.runtime())?;
            Ok(figures)
        }
        Work::FetchCold { consumers } => fetch_cold(station, consumers, settings),
        Work::Follow(load) => follow(station, scenario.name, &load, settings),
        Work::Pause { record_bytes } => pause::measure(station, scenario.name, record_bytes, settings),
        Work::Replay { produce, consumers } => replay(station, &produce, consumers, settings),
        Work::Compaction(load) => compaction::measure(station, scenario.name, &load, settings, notes),
        Work::PerfTest { tuned } => perf_test::measure(station, scenario.name, tuned, settings),
        Work::Share { consumers, partitions } => {
            groups::share(station, scenario.name, consumers, partitions, settings)
        }
        Work::Join { members, heartbeat_interval_ms } => {
            groups::join(station, scenario.name, members, heartbeat_interval_ms, settings)
        }
        Work::AtRest => life::at_rest(station, settings),
        Work::StartEmpty => life::start_empty(station, settings),
        Work::Stop => life::stop(station, settings),
        Work::Partitions { count } => life::partitions(station, count, settings),
        Work::RestartAfterKill => life::restart_after_kill(station, settings),
        Work::Interruption(event) => interruption::measure(station, scenario.name, event, settings),
    }
}

/// The resource usage of one measurement between two samples.
struct Window {
    begun: Instant,
    broker: Meter,
    /// Each meter with its metric and its CPU seconds at the beginning.
    cpu: Vec<(Metric, Meter, f64)>,
    idle_seconds: f64,
}

impl Window {
    fn open([broker, store]: [Meter; 2]) -> Result<Self, BenchError> {
        broker.forget_peak();
        let meters = [
            (Metric::BrokerCpu, broker.clone()),
            (Metric::StoreCpu, store),
            (Metric::ClientCpu, Meter::of_this_process()),
        ];
        let meters = meters.into_iter().filter(|(_, meter)| meter.processes() > 0);
        let cpu = meters.map(|(metric, meter)| meter.cpu_seconds().map(|seconds| (metric, meter, seconds)));
        Ok(Self {
            cpu: cpu.collect::<Result<_, _>>()?,
            begun: Instant::now(),
            broker,
            idle_seconds: idle_seconds()?,
        })
    }

    fn broker_cores(&self) -> Result<f64, BenchError> {
        let (_, broker, before) = &self.cpu[0];
        Ok((broker.cpu_seconds()? - before) / self.begun.elapsed().as_secs_f64())
    }

    /// CPU for each GB of `bytes`, and memory.
    fn close(&self, bytes: f64) -> Result<Figures, BenchError> {
        let idle = (idle_seconds()? - self.idle_seconds) / self.begun.elapsed().as_secs_f64();
        let mut figures = Figures::default()
            .with(Metric::PeakMemory, self.broker.peak_bytes()? / MEGA)
            .with(Metric::Busy, 100.0 * (1.0 - idle).max(0.0));
        for (metric, meter, before) in &self.cpu {
            figures = figures.with(*metric, (meter.cpu_seconds()? - before) / (bytes / GIGA));
        }
        let total =
            [Metric::BrokerCpu, Metric::StoreCpu].iter().filter_map(|metric| figures.get(*metric)).sum();
        Ok(figures.with(Metric::TotalCpu, total))
    }
}

/// Runs a load, and measures it after the warm-up, together with the reads of `beside`. Returns the figures
/// and the total acknowledged.
fn load(
    station: &Station,
    topic: &Topic,
    produce: &Produce,
    settings: &Settings,
    beside: &Progress,
) -> Result<(Figures, Tally), BenchError> {
    let mut producers = Producers::open(topic, produce)?;
    producers.run_up_to(settings.ramp(), settings.ramp_bytes())?;
    measure_load(station, &mut producers, produce, settings, beside)
}

/// The measured part of a load whose ramp is over.
fn measure_load(
    station: &Station,
    producers: &mut Producers,
    produce: &Produce,
    settings: &Settings,
    beside: &Progress,
) -> Result<(Figures, Tally), BenchError> {
    let cached = station.broker.metric(CACHE_WRITTEN);
    let window = Window::open(station.meters())?;
    let before = (producers.measure(), beside.bytes.load(Ordering::Relaxed));
    producers.run_up_to(settings.span(), settings.span_bytes())?;
    let acknowledged = producers.tally().acknowledged - before.0;
    let fetched = (beside.bytes.load(Ordering::Relaxed) - before.1) as f64;
    let seconds = window.begun.elapsed().as_secs_f64();
    let bytes = acknowledged as f64 * produce.record_bytes as f64;
    let mut used = window.close(bytes + fetched)?;
    if fetched > 0.0 {
        used = used.with(Metric::FetchThroughput, fetched / MEGA / seconds);
    }
    if let Some(cached) = increase(station, CACHE_WRITTEN, cached) {
        used = used.with(Metric::CacheWritten, cached / MEGA);
    }
    producers.flush()?;
    let tally = producers.tally().complete()?;
    Ok((with_rate_and_latency(used, &tally, acknowledged, bytes, seconds), tally))
}

fn with_rate_and_latency(used: Figures, tally: &Tally, records: u64, bytes: f64, seconds: f64) -> Figures {
    let at = |quantile| tally.latency_us.value_at_quantile(quantile) as f64 / US_PER_MS;
    used.with(Metric::Throughput, bytes / MEGA / seconds)
        .with(Metric::Records, records as f64 / seconds)
        .with(Metric::LatencyP50, at(0.5))
        .with(Metric::LatencyP99, at(0.99))
        .with(Metric::LatencyP999, at(0.999))
}

/// The increase of a counter, if the system reports it.
fn increase(station: &Station, counter: &str, before: Option<u64>) -> Option<f64> {
    Some(station.broker.metric(counter)?.checked_sub(before?)? as f64)
}

fn produce(
    station: &mut Station,
    name: &str,
    produce: &Produce,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, produce.partitions)?;
    let (figures, tally) = match produce.rate {
        Some(_) => load(station, &topic, produce, settings, &Progress::default())?,
        None => bulk::measure(station, &topic, produce, settings)?,
    };
    let markers_due = Instant::now() + MARKERS_LATE;
    while tally.markers > 0 && topic.records()? < tally.offsets() && Instant::now() < markers_due {
        station.pause(CHECK_INTERVAL);
    }
    let counted = count_again(&topic, tally.offsets())?;
    topic.delete(station.runtime())?;
    Ok(figures.with(Metric::Counted, counted))
}

/// Checks that the broker has exactly as many records as it acknowledged.
fn count_again(topic: &Topic, acknowledged: u64) -> Result<f64, BenchError> {
    let counted = topic.records()?;
    if counted != acknowledged {
        return Err(BenchError::Wrong(format!(
            "{acknowledged} records of {} were acknowledged, the broker has {counted}",
            topic.name
        )));
    }
    Ok(counted as f64)
}

fn fetch_tail(station: &mut Station, settings: &Settings) -> Result<Figures, BenchError> {
    let topic = station.filled("fetch-tail", Work::TAIL_BYTES)?;
    let bounds = topic.watermarks()?;
    let begun = Instant::now();
    while begun.elapsed() < settings.ramp() {
        read(&topic, &bounds, &Progress::default())?;
    }
    let window = Window::open(station.meters())?;
    let mut all = Read::default();
    while window.begun.elapsed() < settings.span() {
        let once = read(&topic, &bounds, &Progress::default())?;
        all.records += once.records;
        all.bytes += once.bytes;
        all.span += once.span;
    }
    let figures = fetched(window.close(all.bytes as f64)?, &[all], all.span);
    topic.delete(station.runtime())?;
    Ok(figures)
}

/// Runs concurrent consumers, each of which reads the whole topic.
fn fetch(station: &Station, topic: &Topic, consumers: usize) -> Result<Figures, BenchError> {
    let bounds = topic.watermarks()?;
    let window = Window::open(station.meters())?;
    let reads: Result<Vec<Read>, BenchError> = thread::scope(|scope| {
        let each = |_| scope.spawn(|| read(topic, &bounds, &Progress::default()));
        let threads: Vec<_> = (0..consumers).map(each).collect();
        threads.into_iter().map(|thread| thread.join().expect("a reader does not panic")).collect()
    });
    let reads = reads?;
    // The time until the slowest consumer finishes, including connection setup.
    let span = window.begun.elapsed();
    let bytes: u64 = reads.iter().map(|read| read.bytes).sum();
    Ok(fetched(window.close(bytes as f64)?, &reads, span))
}

fn fetched(used: Figures, reads: &[Read], span: Duration) -> Figures {
    let records: u64 = reads.iter().map(|read| read.records).sum();
    let bytes: u64 = reads.iter().map(|read| read.bytes).sum();
    used.with(Metric::Throughput, bytes as f64 / MEGA / span.as_secs_f64())
        .with(Metric::Records, records as f64 / span.as_secs_f64())
        .with(Metric::Counted, records as f64)
}

fn fetch_cold(station: &mut Station, consumers: usize, settings: &Settings) -> Result<Figures, BenchError> {
    let topic = station.old(settings)?;
    station.broker.stop()?;
    station.broker.start_again()?;
    station.warm_up(settings.warm_up / WARM_AGAIN, settings)?;
    station.drop_page_cache()?;
    fetch(station, &topic, consumers)
}

fn follow(
    station: &mut Station,
    name: &str,
    produce: &Produce,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, produce.partitions)?;
    let from: Vec<_> = topic.watermarks()?.iter().map(|(_, end)| (*end, i64::MAX)).collect();
    let figures =
        beside(station, &topic, produce, settings, 1, |progress| read(&topic, &from, progress).map(drop))?;
    topic.delete(station.runtime())?;
    Ok(figures)
}

/// The nice value of consumers that only provide background load.
const LOWEST_PRIORITY: i32 = 19;

fn replay(
    station: &mut Station,
    produce: &Produce,
    consumers: usize,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let old = station.old(settings)?;
    let bounds = old.watermarks()?;
    let topic = station.topic("replay", produce.partitions)?;
    let figures = beside(station, &topic, produce, settings, consumers, |progress| {
        // Real consumers run on other hosts. Here they must not take the processor from the producer whose latency is measured. The
        // client's threads inherit the priority of this one.
        let lowered = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
        lowered.map_err(std::io::Error::from).map_err(BenchError::io("lower the priority of a consumer"))?;
        while !progress.stop.load(Ordering::Relaxed) {
            read(&old, &bounds, progress)?;
        }
        Ok(())
    })?;
    topic.delete(station.runtime())?;
    Ok(figures)
}

/// A load with readers beside it, which run until it ends.
fn beside(
    station: &Station,
    topic: &Topic,
    produce: &Produce,
    settings: &Settings,
    readers: usize,
    reader: impl Fn(&Progress) -> Result<(), BenchError> + Sync,
) -> Result<Figures, BenchError> {
    let progress = Progress::default();
    let loaded = thread::scope(|scope| {
        let threads: Vec<_> = (0..readers).map(|_| scope.spawn(|| reader(&progress))).collect();
        let loaded = load(station, topic, produce, settings, &progress);
        progress.stop.store(true, Ordering::Relaxed);
        let ended: Result<Vec<()>, BenchError> =
            threads.into_iter().map(|thread| thread.join().expect("a reader does not panic")).collect();
        ended.and(loaded)
    });
    let (figures, tally) = loaded?;
    let counted = count_again(topic, tally.acknowledged)?;
    Ok(figures.with(Metric::Counted, counted))
}
