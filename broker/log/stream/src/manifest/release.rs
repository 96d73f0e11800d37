//! Releases sealed ranges that were trimmed or deleted, so that their objects can be deleted.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::retention::PartialExpiry;
use aquifer_image::{CommittedRange, Image, Manifest};
use aquifer_types::StreamId;
use tokio::time::sleep;
use tracing::warn;

use super::load::RANGES_PER_BATCH;
use super::{batches, codec, load_all, propose_splits, splits, unseal_where};
use crate::shared::{Shared, is_responsible};
use crate::{Streams, TrimError, outage};

/// Releases sealed ranges until the streams stop.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), Infallible> {
    let releasing = async {
        loop {
            sleep(shared.config.sweep_interval).await;
            let mut next = (StreamId(0), 0);
            loop {
                let manifests = next_batch(&shared, &shared.metadata.image(), next);
                let Some(last) = manifests.last() else { break };
                if !is_store_readable(&shared).await {
                    break;
                }
                next = (last.stream, last.summary.end);
                let is_unneeded =
                    |range: &CommittedRange| range.end <= start_of(&shared.metadata.image(), range.stream);
                if let Err(error) = unseal_where(&shared, &manifests, is_unneeded).await {
                    warn!(%error, "could not release the objects of deleted records; retrying later");
                }
            }
        }
    };
    shared.stop.run_until_cancelled(releasing).await;
    Ok(())
}

/// Whether manifests can be read. A full store is unavailable for uploads, and only deletions can end that outage.
async fn is_store_readable(shared: &Shared) -> bool {
    !shared.outage.is_on() || outage::answers(shared.store()).await.is_ok()
}

/// The first offset that a stream needs. A deleted stream needs none.
fn start_of(image: &Image, stream: StreamId) -> u64 {
    image.stream(stream).map_or(u64::MAX, |stream| stream.start)
}

/// The next manifests with unneeded ranges that this broker is responsible for, from a stream and offset on.
fn next_batch(shared: &Shared, image: &Image, from: (StreamId, u64)) -> Vec<Manifest> {
    let is_ours =
        |stream: &StreamId| match image.stream_leader(*stream).filter(|leader| image.is_live(*leader)) {
            Some(leader) => leader == shared.node,
            // The manifests of consecutive streams are often adjacent in one object.
            None => is_responsible(image, shared.node, stream.get() >> 8),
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

impl Streams {
    /// Completes retention for streams whose new start lies within a manifest. A manifest that cannot be read is skipped.
    ///
    /// # Errors
    /// Some streams were not trimmed. The call can be repeated.
    pub async fn trim_sealed(&self, expired: &[PartialExpiry]) -> Result<(), TrimError> {
        let Streams(shared) = self;
        if expired.is_empty() || !is_store_readable(shared).await {
            return Ok(());
        }
        let manifests: Vec<_> = expired.iter().map(|expiry| expiry.manifest).collect();
        let mut expired = expired.iter();
        for batch in batches(&manifests) {
            let (mut trims, mut released) = (Vec::new(), Vec::new());
            for (loaded, expiry) in load_all(shared, batch).await.into_iter().zip(&mut expired) {
                let stream = expiry.manifest.stream;
                let ranges = match loaded {
                    Ok(sealed) => codec::ranges(&sealed),
                    Err(error) => {
                        warn!(%error, %stream, "retention could not read a manifest; retrying at the next check");
                        continue;
                    }
                };
                if let Some(start) = expiry.start(&ranges) {
                    trims.push((stream, start));
                    released.extend(splits(&ranges, |range| range.end <= start));
                }
            }
            let skipped = crate::trim::trim(shared, trims).await?;
            released.retain(|split| !skipped.contains(&split.ranges[0].stream));
            // This only saves a second read of the manifests. If it fails, the background task releases the ranges.
            let _ = propose_splits(shared, released).await;
        }
        Ok(())
    }
}
