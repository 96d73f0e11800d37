//! Replays of a whole topic, beside a plain download of the store's objects.

use std::thread;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::{DOWNLOADED, MEGA, Window, fetch, fetched, increase};
use crate::BenchError;
use crate::broker::StoreService;
use crate::figures::{Figures, Metric};
use crate::load::{Progress, Read, Topic, read};
use crate::scenario::{Produce, Shape};
use crate::station::{Settings, Station};

/// The concurrent requests of a plain download, and their size.
const DOWNLOADS: usize = 8;
const DOWNLOAD_BYTES: u64 = 8 << 20;

pub(super) fn measure(
    station: &Station,
    (shape, consumers, is_cold): (Shape, usize, bool),
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = &station.for_current_clients(&station.backlogs()[&shape]);
    let before = station.broker.metric(DOWNLOADED);
    let mut figures = if is_cold {
        station.drop_page_cache()?;
        fetch(station, topic, consumers)?
    } else {
        replay(station, topic, consumers, settings)?
    };
    if let Some((downloaded, records)) =
        increase(station, DOWNLOADED, before).zip(figures.get(Metric::Counted))
    {
        let bytes = records * Produce::FLAT_OUT.record_bytes as f64;
        figures = figures.with(Metric::FromStore, 100.0 * downloaded / bytes);
    }
    if is_cold {
        // Later replays of the other topics must not begin with an empty page cache.
        for other in station.backlogs().values().filter(|other| other.name != topic.name) {
            fetch(station, other, 1)?;
        }
        return Ok(figures);
    }
    let Some(store) = station.broker.store() else { return Ok(figures) };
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
