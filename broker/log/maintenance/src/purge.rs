//! Purges deleted topics when their grace period ends, or earlier if the store or the spool is full.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::{DeletedTopic, Image, Level, PurgeTopic};
use aquifer_tier::{Context, OpenStreams, StoreAccess, is_responsible};
use tokio::time::sleep;
use tracing::{debug, info, warn};

/// The handles of the task that purges topics.
pub(crate) struct Purger {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<StoreAccess>,
    pub(crate) streams: Arc<dyn OpenStreams>,
}

/// Runs until the streams stop.
pub(crate) async fn run(purger: Purger) -> Result<(), Infallible> {
    purger.context.stop.run_until_cancelled(purge(&purger)).await;
    Ok(())
}

async fn purge(purger: &Purger) {
    let mut topics_seen = None;
    loop {
        sleep(purger.context.config.sweep_interval).await;
        let (image, now_ms) = (purger.context.metadata.image(), purger.context.clock.expiry_ms());
        let is_ours = is_responsible(&image, purger.context.node, 0);
        for deleted in image.deleted_topics().filter(|deleted| is_ours && deleted.purge_ms <= now_ms) {
            if propose_purge(purger, deleted).await {
                info!(topic = %deleted.topic.name, "purged a deleted topic at the end of its grace period");
            }
        }
        let needed = image.deleted_topics().filter(|deleted| needs_space_of(purger, &image, deleted));
        if let Some(deleted) = needed.min_by_key(|deleted| deleted.deleted_at)
            && propose_purge(purger, deleted).await
        {
            warn!(
                topic = %deleted.topic.name,
                "purged a deleted topic before the end of its grace period, because the object store or the spool is full"
            );
        }
        // The records of a purged topic may still wait for their upload. It may have been both deleted and purged since the last round.
        let topics = purger.context.metadata.image().changed().topics;
        if topics_seen.replace(topics) != Some(topics) && image.level() >= Level::RECOVERY {
            purger.streams.remove_purged();
        }
    }
}

/// Whether the topic's records take space that new records lack.
fn needs_space_of(purger: &Purger, image: &Image, deleted: &DeletedTopic) -> bool {
    let mut streams = deleted.partitions.iter().map(|partition| partition.data);
    if purger.access.is_store_full() && image.deleted_bytes(deleted) > 0 {
        return true;
    }
    let is_spool_full = || {
        let status =
            purger.access.spool.as_ref().filter(|spool| spool.is_on()).map(aquifer_spool::Spool::status);
        status.is_some_and(|it| it.is_out_of_ranges || it.room_bytes < 2 * purger.context.config.upload_bytes)
    };
    let is_blocked = purger.streams.is_wal_full();
    let is_on_brokers = |stream| {
        purger.streams.is_dirty(stream)
            || image.ranges(stream, 0).any(|range| image.parked(range.object).is_some())
    };
    let is_store_away = purger.access.outage.is_on() || purger.access.store().refusal().is_some();
    is_store_away && (is_blocked || is_spool_full()) && streams.any(is_on_brokers)
}

async fn propose_purge(purger: &Purger, deleted: &DeletedTopic) -> bool {
    let (id, deleted_at) = (deleted.topic.id, deleted.deleted_at);
    let purged = purger
        .context
        .metadata
        .propose(PurgeTopic { id, deleted_at, now_ms: purger.context.clock.wall_ms(), erase_delay_ms: None })
        .await;
    purged.inspect_err(|error| debug!(%error, "could not purge a deleted topic")).is_ok()
}
