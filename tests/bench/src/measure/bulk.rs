//! Writes at the maximum rate, together with the uploads, merges and cache writes that follow them.
//!
//! ```text
//!   ramp ── deferred work ──┬── load ── last acknowledgement ── deferred work ──┬── quiet
//!                           └──────────────────── measured ─────────────────────┘
//! ```
//!
//! A broker keeps less than one upload in its WAL at both ends of the measurement, so these remainders cancel out.

use std::time::Duration;

use tokio::time::Instant;

use super::{CACHE_WRITTEN, GIGA, MEGA, Window, increase, with_rate_and_latency};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Tally, Topic};
use crate::meter::processors;
use crate::scenario::Produce;
use crate::station::{Settings, Station};

/// The bytes that uploads and merges have sent to the store, whole and in parts.
const UPLOADED: [&str; 2] = [
    r#"aquifer_store_bytes_total{operation="put"}"#,
    r#"aquifer_store_bytes_total{operation="upload_part"}"#,
];
/// Longer than a merge takes to become due and to send its first part, with the benchmark's options.
const QUIET_TIME: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Fewer bytes in one interval are restore points, markers and manifests, which never cease.
const BOOKKEEPING_BYTES: u64 = 1 << 20;
const DEFERRED_LIMIT: Duration = Duration::from_secs(300);

pub(super) fn measure(
    station: &Station,
    topic: &Topic,
    produce: &Produce,
    settings: &Settings,
) -> Result<(Figures, Tally), BenchError> {
    let mut producers = Producers::open(topic, produce)?;
    producers.run_up_to(settings.ramp(), settings.ramp_bytes())?;
    producers.flush()?;
    after_deferred_work(station, || Ok(()))?;

    let (uploaded_before, cached_before) = (uploaded(station), station.broker.metric(CACHE_WRITTEN));
    let written_before = station.meter().written_bytes()?;
    let window = Window::open(station.meters())?;
    let acknowledged_before = producers.measure();
    producers.run_up_to(settings.span(), settings.span_bytes())?;
    producers.flush()?;
    let load_seconds = window.begun.elapsed().as_secs_f64();
    let tally = producers.tally().complete()?;
    let records = tally.acknowledged - acknowledged_before;
    let bytes = records as f64 * produce.record_bytes as f64;
    let during_load = window.close(bytes)?;
    let in_all = after_deferred_work(station, || window.close(bytes))?;

    // Merges are paced, so their duration says nothing. A steady load would have to yield this much time to them.
    let cpu_seconds = |figures: &Figures| figures.get(Metric::TotalCpu).unwrap_or(0.0) * bytes / GIGA;
    let deferred_seconds = (cpu_seconds(&in_all) - cpu_seconds(&during_load)) / processors();
    let mut figures = with_rate_and_latency(in_all, &tally, records, bytes, load_seconds + deferred_seconds)
        .with(Metric::DriveWrites, (station.meter().written_bytes()? - written_before) / bytes);
    if let Some(busy) = during_load.get(Metric::Busy) {
        figures = figures.with(Metric::Busy, busy);
    }
    if let Some((before, after)) = uploaded_before.zip(uploaded(station)) {
        figures = figures.with(Metric::Uploaded, (after - before) as f64 / bytes);
    }
    if let Some(cached) = increase(station, CACHE_WRITTEN, cached_before) {
        figures = figures.with(Metric::CacheWritten, cached / MEGA);
    }
    Ok((figures, tally))
}

/// `None` for a system without an object store.
fn uploaded(station: &Station) -> Option<u64> {
    UPLOADED.iter().filter_map(|counter| station.broker.metric(counter)).reduce(|sum, bytes| sum + bytes)
}

/// Waits until the store and the disk caches have stopped receiving records. Returns the `sample` from the beginning of the quiet time.
fn after_deferred_work<T>(
    station: &Station,
    sample: impl Fn() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let transferred = || Some(uploaded(station)? + station.broker.metric(CACHE_WRITTEN).unwrap_or(0));
    let (begun, mut last_sample) = (Instant::now(), sample()?);
    let Some(mut last_bytes) = transferred() else { return Ok(last_sample) };
    let mut last_transfer = begun;
    while last_transfer.elapsed() < QUIET_TIME {
        if begun.elapsed() > DEFERRED_LIMIT {
            return Err(BenchError::Wrong(format!("uploads and merges did not end in {DEFERRED_LIMIT:?}")));
        }
        station.pause(POLL_INTERVAL);
        let bytes = transferred().unwrap_or(last_bytes);
        if bytes > last_bytes + BOOKKEEPING_BYTES {
            (last_transfer, last_sample) = (Instant::now(), sample()?);
        }
        last_bytes = bytes;
    }
    Ok(last_sample)
}
