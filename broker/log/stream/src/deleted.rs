//! Deleted topics in their grace period: uploads their last records, and purges them when the period ends or space runs out.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::{DeletedTopic, Image, Level, PurgeTopic};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use crate::Streams;
use crate::shared::{Shared, is_responsible};
use crate::stream::StreamInner;

impl Shared {
    /// Closes the stream of a deleted topic. It is forgotten when its batches are uploaded, and cannot be opened again before.
    pub(crate) fn retire(&self, stream: &Arc<StreamInner>) {
        if stream.retire() {
            self.retiring.lock().push(Arc::clone(stream));
            self.signals.retired.notify_one();
        }
    }
}

/// Runs until the streams stop.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), Infallible> {
    let streams = Streams(Arc::clone(&shared));
    shared.stop.run_until_cancelled(futures::future::join(drain(&streams), purge(&streams))).await;
    Ok(())
}

async fn drain(streams: &Streams) {
    let Streams(shared) = streams;
    loop {
        shared.signals.retired.notified().await;
        let retired = std::mem::take(&mut *shared.retiring.lock());
        // The flush also waits for checkpoints that are being uploaded.
        if streams.flush().await.is_err() {
            return std::future::pending().await;
        }
        for stream in retired {
            stream.remove();
            let mut open = shared.streams.lock();
            if open.get(&stream.data).is_some_and(|known| Arc::ptr_eq(known, &stream)) {
                open.remove(&stream.data);
            }
        }
    }
}

async fn purge(streams: &Streams) {
    let Streams(shared) = streams;
    let mut topics_seen = None;
    loop {
        sleep(shared.config.sweep_interval).await;
        let (image, now_ms) = (shared.metadata.image(), shared.clock.wall_ms());
        let is_ours = is_responsible(&image, shared.node, 0);
        for deleted in image.deleted_topics().filter(|deleted| is_ours && deleted.purge_ms <= now_ms) {
            if propose_purge(shared, deleted).await {
                info!(topic = %deleted.topic.name, "purged a deleted topic at the end of its grace period");
            }
        }
        let needed = image.deleted_topics().filter(|deleted| needs_space_of(shared, &image, deleted));
        if let Some(deleted) = needed.min_by_key(|deleted| deleted.deleted_at)
            && propose_purge(shared, deleted).await
        {
            warn!(
                topic = %deleted.topic.name,
                "purged a deleted topic before the end of its grace period, because the object store or the spool is full"
            );
        }
        // The records of a purged topic may still wait for their upload. It may have been both deleted and purged since the last round.
        let topics = shared.metadata.image().changed().topics;
        if topics_seen.replace(topics) != Some(topics) && image.level() >= Level::RECOVERY {
            streams.remove_purged();
        }
    }
}

/// Whether the topic's records take space that new records lack.
fn needs_space_of(shared: &Shared, image: &Image, deleted: &DeletedTopic) -> bool {
    let mut streams = deleted.partitions.iter().map(|partition| partition.data);
    if shared.is_store_full() && image.deleted_bytes(deleted) > 0 {
        return true;
    }
    let is_spool_full = || {
        let status = shared.spool.as_ref().filter(|spool| spool.is_on()).map(aquifer_spool::Spool::status);
        status.is_some_and(|it| it.is_out_of_ranges || it.room_bytes < 2 * shared.config.upload_bytes)
    };
    let is_blocked = shared.backpressure() == crate::Backpressure::Refuse;
    let is_on_brokers = |stream| {
        shared.dirty.lock().contains_key(&stream)
            || image.ranges(stream, 0).any(|range| image.parked(range.object).is_some())
    };
    let is_store_away = shared.outage.is_on() || shared.store().refusal().is_some();
    is_store_away && (is_blocked || is_spool_full()) && streams.any(is_on_brokers)
}

async fn propose_purge(shared: &Shared, deleted: &DeletedTopic) -> bool {
    let (id, deleted_at) = (deleted.topic.id, deleted.deleted_at);
    let purged = shared.metadata.propose(PurgeTopic { id, deleted_at, now_ms: shared.clock.wall_ms() }).await;
    purged.inspect_err(|error| debug!(%error, "could not purge a deleted topic")).is_ok()
}
