//! The latency of a cluster after one of its brokers has begun to stutter.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use aquifer_runtime::Random;
use rustix::process::{Pid, Signal, kill_process};

use super::{count_again, measure_load};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Progress, pause as sleep};
use crate::scenario::Produce;
use crate::station::{Settings, Station};

const LOAD: Produce = Produce { partitions: 20, rate: Some(200), idempotent: true, ..Produce::FLAT_OUT };
/// The time that the cluster has for its reaction.
const REACTION: Duration = Duration::from_secs(30);
const STUTTERING_NODE: usize = 5;

pub(super) fn measure(
    station: &mut Station,
    name: &str,
    (pause, gap, is_random): (Duration, Duration, bool),
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, LOAD.partitions)?;
    let mut producers = Producers::open(&topic, &LOAD)?;
    producers.run(settings.ramp())?;
    let (quiet, _) = measure_load(station, &mut producers, &LOAD, settings, &Progress::default())?;
    let id = station.broker.process_ids()[STUTTERING_NODE - 1];
    let process = Pid::from_raw(id.cast_signed()).expect("a process id is positive");
    let (is_over, random) = (AtomicBool::new(false), Random::seeded(1));
    let stutter = || {
        while !is_over.load(Ordering::Relaxed) {
            for (signal, mean) in [(Signal::STOP, pause), (Signal::CONT, gap)] {
                // If the node has died, the measurement fails.
                let _ = kill_process(process, signal);
                sleep(if is_random { mean * random.below(200) as u32 / 100 } else { mean });
            }
        }
    };
    let (figures, tally) = thread::scope(|scope| {
        scope.spawn(stutter);
        let reacted = producers.run(REACTION);
        let measured = reacted
            .and_then(|()| measure_load(station, &mut producers, &LOAD, settings, &Progress::default()));
        is_over.store(true, Ordering::Relaxed);
        measured
    })?;
    let counted = count_again(&topic, tally.offsets())?;
    station.broker.resume(STUTTERING_NODE)?;
    topic.delete(station.runtime())?;
    let latency = |figures: &Figures, metric| figures.get(metric).expect("every load has latencies");
    Ok(Figures::default()
        .with(Metric::QuietP50, latency(&quiet, Metric::LatencyP50))
        .with(Metric::QuietP99, latency(&quiet, Metric::LatencyP99))
        .with(Metric::LatencyP50, latency(&figures, Metric::LatencyP50))
        .with(Metric::LatencyP99, latency(&figures, Metric::LatencyP99))
        .with(Metric::Counted, counted))
}
