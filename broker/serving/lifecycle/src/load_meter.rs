//! The measurements that a broker reports to the active controller.

mod disk;
mod stalls;

use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_controller::{CopyDelay, LoadReport, Usage, Vitals};
use aquifer_disk::Disk;
use aquifer_image::Level;
use aquifer_partition::{PartitionUsage, Partitions};
use aquifer_runtime::{OnEnd, Pool, TaskGroup};
use aquifer_stream::Streams;
use aquifer_types::TopicId;
use aquifer_wal::Delay;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use self::disk::DiskMeter;
use self::stalls::StallMeter;

/// Measures the load of a broker's partitions, the latency of its WAL disk, and the pauses of its process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LoadMeter(Arc<Meters>);

#[derive(Debug)]
struct Meters {
    metadata: MetadataClient,
    partitions: Partitions,
    streams: Streams,
    disk: DiskMeter,
    stalls: StallMeter,
    reported_at: Mutex<Instant>,
}

impl LoadMeter {
    pub(crate) fn new(metadata: MetadataClient, partitions: Partitions, streams: Streams) -> Self {
        let (disk, stalls) = (DiskMeter::new(streams.wal_disk_writes()), StallMeter::default());
        Self(Arc::new(Meters {
            metadata,
            partitions,
            streams,
            disk,
            stalls,
            reported_at: Mutex::new(Instant::now()),
        }))
    }

    /// Starts the stall detector and the probe of the WAL's disk. Only a broker that has peers needs them.
    pub(crate) fn watch_vitals(&self, wal_disk: Arc<dyn Disk>, tasks: &TaskGroup) {
        let meters = self.0.clone();
        spawn(tasks, "stall detector", async move {
            // On its own thread, the meter does not mistake a queue of busy tasks for a pause.
            let thread = Pool::dedicated("aquifer-stalls").unwrap_or_else(|error| {
                warn!(%error, "could not start the thread that detects pauses; using the main threads");
                Pool::none()
            });
            thread.run(async move { meters.stalls.run().await }, || true).await;
        });
        let meters = self.0.clone();
        spawn(tasks, "disk probe", async move {
            meters.disk.probe_while_idle(&*wal_disk, || meters.streams.wal_disk_writes()).await;
        });
    }

    /// The measurements since the previous call, or since the start of the broker. Partitions are ordered by topic id and index.
    pub fn report(&self) -> LoadReport {
        let Meters { metadata, partitions, streams, disk, stalls, reported_at } = &*self.0;
        // The lock keeps the intervals of concurrent calls apart.
        let mut reported_at = reported_at.lock();
        let now = Instant::now();
        let interval = now - std::mem::replace(&mut *reported_at, now);
        let saturated = |value: u128| u64::try_from(value).unwrap_or(u64::MAX);
        let disk_latency = disk.take_latency(streams.wal_disk_writes());
        let delays = streams.take_wal_delays().map(|(host, Delay { frames, total })| CopyDelay {
            host,
            frames,
            delayed_ms: saturated(total.as_millis()),
        });
        // Earlier releases measure only long pauses. Compared with them, this broker would seem to be worse than it is.
        let (is_comparable, stalls) = (metadata.image().level() >= Level::THROUGHPUT, stalls.take());
        LoadReport {
            delays: delays.filter(|_| is_comparable).collect(),
            interval_ms: saturated(interval.as_millis()),
            partitions: by_topic(&partitions.take_usage()),
            vitals: Vitals {
                disk_latency_us: disk_latency.map(|latency| saturated(latency.as_micros())),
                stalled_ms: saturated(if is_comparable { stalls.all } else { stalls.long }.as_millis()),
            },
        }
    }
}

/// Runs `task` until the group stops. The broker does not depend on it.
fn spawn(tasks: &TaskGroup, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    let stopping = tasks.stopping().clone();
    tasks.spawn(name, OnEnd::Continue, async move {
        tokio::select! {
            biased;
            () = stopping.cancelled() => {}
            () = task => {}
        }
        Ok::<(), std::convert::Infallible>(())
    });
}

fn by_topic(sorted: &[PartitionUsage]) -> Vec<(TopicId, Vec<(i32, Usage)>)> {
    let entry = |used: &PartitionUsage| {
        let PartitionUsage { index, written_bytes, read_bytes, store_bytes, requests, .. } = *used;
        (index, Usage { written_bytes, read_bytes, store_bytes, requests })
    };
    let topics = sorted.chunk_by(|a, b| a.topic == b.topic);
    topics.map(|partitions| (partitions[0].topic, partitions.iter().map(entry).collect())).collect()
}
