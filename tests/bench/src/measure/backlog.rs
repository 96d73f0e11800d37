//! Replays of a whole topic, beside a plain download of the store's objects.

use std::thread;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::{MEGA, Window, fetched};
use crate::BenchError;
use crate::broker::StoreService;
use crate::figures::{Figures, Metric};
use crate::load::{Progress, Read, Topic, read};
use crate::scenario::Shape;
use crate::station::{Settings, Station};

/// The concurrent requests of a plain download, and their size.
const DOWNLOADS: usize = 8;
const DOWNLOAD_BYTES: u64 = 8 << 20;
const DOWNLOADED: &str = r#"aquifer_store_bytes_total{operation="get"}"#;

pub(super) fn measure(
    station: &mut Station,
    (shape, consumers, is_recent): (Shape, usize, bool),
    settings: &Settings,
    notes: &mut Vec<String>,
) -> Result<Figures, BenchError> {
    if is_recent {
        let topic = station.shaped(shape, true, settings)?;
        let figures = replay(station, &topic, consumers, settings)?;
        topic.delete(station.runtime())?;
        return Ok(figures);
    }
    let downloaded = || station.broker.metric(DOWNLOADED).unwrap_or(0) as f64 / MEGA;
    let before = downloaded();
    let figures = replay(station, station.backlog(shape), consumers, settings)?;
    let Some(store) = station.broker.store() else { return Ok(figures) };
    // The first of three nodes serves a third of the records, and the consumers may share its downloads.
    let expected = figures.get(Metric::Throughput).unwrap_or(0.0) * settings.seconds / (3 * consumers) as f64;
    if downloaded() - before < expected / 2.0 {
        notes.push(format!("a replay of old records on {} came mostly from the caches", station.system));
    }
    let runtime = Runtime::new().map_err(BenchError::io("start a runtime"))?;
    Ok(figures.with(Metric::DownloadThroughput, runtime.block_on(download(store, settings.ramp()))?))
}

/// Each consumer reads the topic until the time is over. Every pass has a new client, whose connection setup is included.
fn replay(
    station: &Station,
    topic: &Topic,
    consumers: usize,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let bounds = topic.watermarks()?;
    let window = Window::open(station.meters())?;
    let consumer = || {
        let mut reads = Vec::new();
        while window.begun.elapsed() < settings.span() {
            reads.push(read(topic, &bounds, &Progress::default())?);
        }
        Ok(reads)
    };
    let reads: Result<Vec<Vec<Read>>, BenchError> = thread::scope(|scope| {
        let threads: Vec<_> = (0..consumers).map(|_| scope.spawn(consumer)).collect();
        threads.into_iter().map(|thread| thread.join().expect("a reader does not panic")).collect()
    });
    let (reads, span) = (reads?.concat(), window.begun.elapsed());
    Ok(fetched(window.close(reads.iter().map(|read| read.bytes as f64).sum())?, &reads, span))
}

/// The MB/s of a client that discards what it receives.
async fn download(service: &StoreService, span: Duration) -> Result<f64, BenchError> {
    let failed = |error: aquifer_objects::StoreError| BenchError::Client(error.to_string());
    let store = service.client().await?;
    let objects = store.list("").await.map_err(failed)?;
    let ranges = objects.iter().filter(|object| object.size >= DOWNLOAD_BYTES).flat_map(|object| {
        (0..object.size / DOWNLOAD_BYTES).map(|part| (object.key.clone(), part * DOWNLOAD_BYTES))
    });
    let begun = Instant::now();
    let store = &store;
    let reads = ranges.cycle().take_while(|_| begun.elapsed() < span).map(|(key, start)| async move {
        match store.get_range(&key, start..start + DOWNLOAD_BYTES).await {
            // A merge has replaced the object meanwhile.
            Err(error) if error.kind == aquifer_objects::ErrorKind::NotFound => Ok(0),
            read => read.map(|bytes| bytes.len()),
        }
    });
    let reads = stream::iter(reads).buffer_unordered(DOWNLOADS);
    let bytes = reads.try_fold(0, async |sum, bytes| Ok(sum + bytes)).await.map_err(failed)?;
    Ok(bytes as f64 / MEGA / begun.elapsed().as_secs_f64())
}
