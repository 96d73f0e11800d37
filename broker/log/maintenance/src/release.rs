//! Releases sealed ranges that were trimmed or deleted, so that their objects can be deleted.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, Manifest};
use aquifer_tier::cold::ColdReader;
use aquifer_tier::manifest::{RANGES_PER_BATCH, unseal_where};
use aquifer_tier::{Context, MergeQueue, StoreAccess, is_responsible};
use aquifer_types::StreamId;
use tokio::time::sleep;
use tracing::warn;

/// The handles of the task that releases sealed ranges.
pub(crate) struct Releaser {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<StoreAccess>,
    pub(crate) cold: Arc<ColdReader>,
    pub(crate) merging: Arc<MergeQueue>,
}

/// Releases sealed ranges until the streams stop.
pub(crate) async fn run(releaser: Releaser) -> Result<(), Infallible> {
    let releasing = async {
        loop {
            sleep(releaser.context.config.sweep_interval).await;
            let mut next = (StreamId(0), 0);
            loop {
                let manifests = next_batch(&releaser, &releaser.context.metadata.image(), next);
                let Some(last) = manifests.last() else { break };
                if !releaser.access.is_store_readable().await {
                    break;
                }
                next = (last.stream, last.summary.end);
                let is_unneeded = |range: &CommittedRange| {
                    range.end <= start_of(&releaser.context.metadata.image(), range.stream)
                };
                if let Err(error) =
                    unseal_where(&releaser.cold, &releaser.merging, &manifests, is_unneeded).await
                {
                    warn!(%error, "could not release the objects of deleted records; retrying later");
                }
            }
        }
    };
    releaser.context.stop.run_until_cancelled(releasing).await;
    Ok(())
}

/// The first offset that a stream needs. A deleted stream needs none.
fn start_of(image: &Image, stream: StreamId) -> u64 {
    image.stream(stream).map_or(u64::MAX, |stream| stream.start)
}

/// The next manifests with unneeded ranges that this broker is responsible for, from a stream and offset on.
fn next_batch(releaser: &Releaser, image: &Image, from: (StreamId, u64)) -> Vec<Manifest> {
    let is_ours =
        |stream: &StreamId| match image.stream_leader(*stream).filter(|leader| image.is_live(*leader)) {
            Some(leader) => leader == releaser.context.node,
            // The manifests of consecutive streams are often adjacent in one object.
            None => is_responsible(image, releaser.context.node, stream.get() >> 8),
        };
    let unneeded = |stream| {
        let (start, offset) = (start_of(image, stream), if stream == from.0 { from.1 } else { 0 });
        image.manifests(stream, offset).take_while(move |manifest| manifest.summary.head.end <= start)
    };
    let mut ranges = 0;
    let fits = |manifest: &Manifest| {
        ranges += manifest.summary.ranges;
        ranges <= RANGES_PER_BATCH
    };
    image
        .releasable()
        .filter(|stream| *stream >= from.0)
        .filter(is_ours)
        .flat_map(unneeded)
        .take_while(fits)
        .collect()
}
