//! Releases sealed ranges that were trimmed or deleted, so that their objects can be deleted.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, Manifest, ManifestBlock};
use aquifer_tier::cold::ColdReader;
use aquifer_tier::manifest::{
    RANGES_PER_BATCH, UnsealError, load_all, propose_splits, rebuild, splits, unseal_where,
};
use aquifer_tier::{Context, MergeQueue, ReadError, StoreAccess, is_responsible, object_key};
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
        let mut irreparable = BTreeSet::new();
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
                let released =
                    match unseal_where(&releaser.cold, &releaser.merging, &manifests, is_unneeded).await {
                        Err(UnsealError::Read(error)) if is_lost(&error) => {
                            Box::pin(unseal_lost(&releaser, &manifests, &mut irreparable)).await
                        }
                        result => result.map_err(|error| error.to_string()),
                    };
                if let Err(error) = released {
                    warn!(%error, "could not release the objects of deleted records; retrying later");
                }
            }
        }
    };
    releaser.context.stop.run_until_cancelled(releasing).await;
    Ok(())
}

fn is_lost(error: &ReadError) -> bool {
    matches!(error, ReadError::Missing { .. } | ReadError::Damaged(_))
}

/// Reconstructs the lost ones among the manifests, and unseals all their ranges. The search is expensive, so a process does not repeat
/// it for a manifest that is `irreparable`.
async fn unseal_lost(
    releaser: &Releaser,
    manifests: &[Manifest],
    irreparable: &mut BTreeSet<ManifestBlock>,
) -> Result<(), String> {
    let loaded = load_all(&releaser.cold, manifests).await;
    let (image, all) = (releaser.context.metadata.image(), &releaser.access.stores);
    let mut lost = Vec::new();
    for (&manifest, loaded) in manifests.iter().zip(loaded) {
        let is_current = image.manifest_at(manifest.stream, manifest.summary.first) == Some(manifest);
        if is_current && loaded.as_ref().is_err_and(is_lost) && !irreparable.contains(&manifest.block) {
            lost.push(manifest);
        }
    }
    let stores: Vec<_> = std::iter::once(all.current(&image)).chain(all.previous(&image)).collect();
    let rebuilt = rebuild(&stores, &image, &lost).await.map_err(|error| error.to_string())?;
    let mut unsealed = Vec::new();
    for (Manifest { stream, block, .. }, ranges) in lost.iter().zip(rebuilt) {
        let key = object_key(block.object);
        if let Some(ranges) = ranges {
            warn!(key, %stream, "reconstructed a lost manifest from the indexes of its objects");
            unsealed.extend(splits(&ranges, |_| true));
        } else {
            warn!(key, %stream, "could not reconstruct a lost manifest, so its objects are not deleted; copy it back from a replica of the store");
            irreparable.insert(*block);
        }
    }
    propose_splits(&releaser.context, unsealed).await.map_err(|error| error.to_string())?;
    releaser.merging.note(lost.iter().map(|manifest| manifest.stream));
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
