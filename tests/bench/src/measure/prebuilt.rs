use super::{MEGA, Window, count_again};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::Prebuilt;
use crate::station::{Settings, Station};

const MB_PER_GB: f64 = 1e3;

/// The maximum rate of the generator that sends prebuilt batches.
pub(super) fn measure(
    station: &mut Station,
    name: &str,
    partitions: i32,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, partitions)?;
    let mut generator = Prebuilt::open(&topic)?;
    let ramp = generator.run(settings.ramp(), settings.ramp_bytes())?;
    let window = Window::open(station.meters())?;
    let measured = generator.run(settings.span(), settings.span_bytes())?;
    let seconds = window.begun.elapsed().as_secs_f64();
    if measured.records == 0 {
        return Err(BenchError::Wrong(format!("no batch of {} was acknowledged", topic.name)));
    }
    let mut figures = window.close(measured.bytes as f64)?;
    if let Some(cpu) = figures.get(Metric::BrokerCpu).filter(|cpu| *cpu > 0.0) {
        figures = figures.with(Metric::ThroughputPerCore, MB_PER_GB / cpu);
    }
    let counted = count_again(&topic, ramp.records + measured.records)?;
    topic.delete(station.runtime())?;
    Ok(figures
        .with(Metric::Throughput, measured.bytes as f64 / MEGA / seconds)
        .with(Metric::Records, measured.records as f64 / seconds)
        .with(Metric::Counted, counted))
}
