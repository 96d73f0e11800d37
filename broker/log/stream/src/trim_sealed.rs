//! Retention for streams whose expired ranges are in manifests.

use aquifer_image::retention::PartialExpiry;
use aquifer_tier::manifest::{batches, codec, load_all, propose_splits, splits};
use futures::future::BoxFuture;
use tracing::warn;

use crate::{Streams, TrimError};

impl Streams {
    /// Completes retention for streams whose new start lies within a manifest. A manifest that cannot be read is skipped.
    ///
    /// # Errors
    /// Some streams were not trimmed. The call can be repeated.
    pub fn trim_sealed<'a>(&'a self, expired: &'a [PartialExpiry]) -> BoxFuture<'a, Result<(), TrimError>> {
        Box::pin(async move {
            let Streams(shared) = self;
            if expired.is_empty() || !shared.tier.access.is_store_readable().await {
                return Ok(());
            }
            let manifests: Vec<_> = expired.iter().map(|expiry| expiry.manifest).collect();
            let mut expired = expired.iter();
            for batch in batches(&manifests) {
                let (mut trims, mut released) = (Vec::new(), Vec::new());
                for (loaded, expiry) in load_all(&shared.tier.cold, batch).await.into_iter().zip(&mut expired)
                {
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
                let _ = propose_splits(&shared.context, released).await;
            }
            Ok(())
        })
    }
}
