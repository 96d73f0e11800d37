//! The scenarios of Java clients with their default options.

use super::{US_PER_MS, Window, count_again};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{JavaLoad, Topic};
use crate::station::{Settings, Station};

const RECORD_BYTES: f64 = 1024.0;

pub(super) fn stream(
    station: &mut Station,
    name: &str,
    rate: u32,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, 300)?;
    let (figures, _) = measure(station, &topic, "stream", rate, settings)?;
    let measured_records = (settings.span().as_secs_f64() * f64::from(rate)) as u64;
    let counted = count_again(&topic, 2 * measured_records)?;
    topic.delete(station.runtime())?;
    Ok(figures.with(Metric::Counted, counted))
}

pub(super) fn commits(
    station: &mut Station,
    name: &str,
    rate: Option<u32>,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, 6)?;
    let (figures, per_second) = measure(station, &topic, "commit", rate.unwrap_or(0), settings)?;
    topic.delete(station.runtime())?;
    Ok(figures.with(Metric::Commits, per_second))
}

/// Also returns the number of operations per second.
fn measure(
    station: &Station,
    topic: &Topic,
    load: &str,
    rate: u32,
    settings: &Settings,
) -> Result<(Figures, f64), BenchError> {
    // The client's JVM needs a longer ramp than other loads, to compile its code.
    let numbers = [settings.span().as_secs_f64(), settings.span().as_secs_f64(), f64::from(rate)];
    let mut load = JavaLoad::start(topic, load, &numbers)?;
    load.until("begin")?;
    let window = Window::open(station.meters())?;
    load.until("end")?;
    let (seconds, cores) = (window.begun.elapsed().as_secs_f64(), window.broker_cores()?);
    let used = window.close(RECORD_BYTES)?;
    let latencies = load.finish()?;
    let at = |quantile: f64| latencies[(latencies.len() as f64 * quantile) as usize] as f64 / US_PER_MS;
    let figures = [Metric::BrokerCpu, Metric::StoreCpu, Metric::TotalCpu, Metric::ClientCpu]
        .into_iter()
        .fold(used, Figures::without)
        .with(Metric::BrokerCores, cores)
        .with(Metric::LatencyP50, at(0.5))
        .with(Metric::LatencyP99, at(0.99))
        .with(Metric::LatencyP999, at(0.999));
    Ok((figures, latencies.len() as f64 / seconds))
}
