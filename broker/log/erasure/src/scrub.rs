//! Removes old records from this broker's WAL, mirror log, spool and disk cache.

use std::fs;
use std::sync::Arc;

use aquifer_image::{EraseStep, ErasureStage, Image};
use aquifer_runtime::blocking;
use aquifer_types::{LogIndex, NodeId};
use futures::future::{OptionFuture, join};

use crate::{Eraser, Result};

/// The brokers that an erasure waits for.
fn awaited_brokers(image: &Image) -> impl Iterator<Item = NodeId> {
    let stages = image.pending_erasures().filter_map(|(_, erasure)| match erasure.stage {
        ErasureStage::Scrubbing { since } => Some(since),
        _ => None,
    });
    let newest: Option<LogIndex> = stages.max();
    newest.into_iter().flat_map(|since| image.unscrubbed_brokers(since))
}

/// Keeps this broker's WAL short while any broker scrubs, because a mirror's scrub waits for the trims of its owners.
pub(crate) async fn trim_wal(eraser: &Eraser, image: Arc<Image>) -> Result {
    if awaited_brokers(&image).any(|node| image.is_live(node)) {
        drop(image);
        eraser.streams.empty_wal().await?;
    }
    Ok(())
}

pub(crate) async fn scrub(eraser: &Eraser, image: Arc<Image>) -> Result {
    if !awaited_brokers(&image).any(|node| node == eraser.context().node) {
        return Ok(());
    }
    if let Some(spool) = &eraser.tier().access.spool {
        spool.discard_unreferenced(&image).await;
    }
    let began = image.applied();
    drop(image);
    if let Some(cache) = eraser.tier().cold.disk_cache() {
        let scrubbed = cache.scrub(&eraser.context().metadata).await;
        scrubbed.map_err(|error| format!("cannot erase the disk cache: {error}; delete its directory"))?;
    }
    for path in eraser.set_aside.clone() {
        let removal = move || match path.exists() {
            true => fs::remove_dir_all(&path)
                .map_err(|error| format!("cannot delete {}: {error}", path.display())),
            false => Ok(()),
        };
        blocking(removal).await??;
    }
    // A restore leaves the objects that were written after its restore point.
    if !aquifer_maintenance::delete_orphans(eraser.tier()).await? {
        return Err("objects that the metadata does not know may remain until the store and a new restore point are available".into());
    }
    let mirror = OptionFuture::from(eraser.mirror.as_ref().map(aquifer_wal::MirrorStore::scrub));
    let (wal, mirror) = join(eraser.streams.scrub_wal(), mirror).await;
    wal.and(mirror.unwrap_or(Ok(())))?;
    Ok(eraser.propose(EraseStep::Scrubbed(began)).await?)
}
