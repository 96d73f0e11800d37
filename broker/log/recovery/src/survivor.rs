//! The store's part in the recovery from a lost majority of the controllers.

use aquifer_image::{Image, Level};
use aquifer_objects::Store;
use aquifer_runtime::Random;
use aquifer_stream::StoreSet;
use aquifer_tier::generation::{fence_other_clusters, newest_generation};
use aquifer_tier::marker::Marker;
use futures::future::BoxFuture;

use crate::error::Result;

/// The number of generations that the store has and a surviving controller's image does not know. A running cluster writes one about
/// every 10 s, so anything above 0 means that the survivor had stopped following the quorum.
///
/// # Errors
/// The store is unavailable, or is not the one that the image names.
pub fn generations_behind<'a>(stores: &'a StoreSet, image: &'a Image) -> BoxFuture<'a, Result<u64>> {
    Box::pin(async move {
        let newest = newest_generation(current_store(stores, image).await?).await?;
        let newest = newest.map_or(0, |(generation, _)| generation.number);
        Ok(newest.saturating_sub(image.generations().reserved_number()))
    })
}

/// Fences the old quorum in the store, if there is one, and turns the image into the first one of the new quorum.
///
/// # Errors
/// As for [`generations_behind`]. The image is unchanged then.
pub fn prepare_survivor<'a>(
    stores: Option<&'a StoreSet>,
    image: &'a mut Image,
    random: &'a Random,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let mut generation = None;
        if let Some(stores) = stores.filter(|_| image.level() >= Level::GENERATIONS) {
            let (store, known) = (current_store(stores, image).await?, image.generations().reserved_number());
            generation = Some(fence_other_clusters(store, known, random.uuid()).await?);
        }
        image.survive(generation);
        Ok(())
    })
}

async fn current_store<'a>(stores: &'a StoreSet, image: &Image) -> Result<&'a Store> {
    stores.identify(image).await;
    let store = stores.current(image);
    let expected = Marker { cluster: image.cluster_id(), store: image.store_id().unwrap_or_default() };
    match Marker::read(store).await? == Some(expected) {
        true => Ok(store),
        false => {
            Err(format!("{} is not the current object store of this cluster; check store.url", store.url())
                .into())
        }
    }
}
