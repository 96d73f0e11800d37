//! Replaces missing objects with gaps while the cluster is serving. The metadata commands are those of a merge.

use std::collections::BTreeSet;

use aquifer_stream::{Filler, LostRecords};
use aquifer_tier::manifest::propose_splits;
use aquifer_tier::{object_key, object_of};
use futures::future::BoxFuture;

use crate::Recovery;
use crate::damage::Damage;
use crate::error::Result;
use crate::sources::exists;

impl Recovery {
    /// Gives up the objects among `keys` that the cluster needs and the store still lacks. Damaged objects stay, because most of their
    /// records are readable. So does a manifest that cannot be reconstructed.
    ///
    /// # Errors
    /// The store is being changed, or cannot be verified as the cluster's own, or the metadata quorum is unavailable.
    pub fn accept_loss<'a>(
        &'a self,
        keys: &'a [String],
        lost_filler: Filler,
    ) -> BoxFuture<'a, Result<Vec<LostRecords>>> {
        Box::pin(async move {
            let (streams, metadata) = (&self.parts.streams, &self.parts.metadata);
            // A store that is not mounted, or that was replaced by an old copy, lacks objects that are not lost.
            streams.check_store().await?;
            let image = metadata.image();
            if image.store_copy().is_some() {
                return Err("no records were discarded, because the previous store may have the objects; run `aquifer store copy --again`. \
                            If that store lacks them too, run `aquifer store detach --accept-loss` first".into());
            }
            let (store, mut missing) = (streams.stores().current(&image), BTreeSet::new());
            for object in keys.iter().filter_map(|key| object_of(key)) {
                if image.is_stored(object) && !exists(store, &object_key(object)).await? {
                    missing.insert(object);
                }
            }
            streams.check_store().await?;
            let damage = Box::pin(Damage::assess(&metadata.image(), &[store], &missing, true)).await?;
            propose_splits(&streams.tier().context, damage.splits).await?;
            Ok(streams.give_up_missing(missing, lost_filler).await?)
        })
    }
}
