//! Reads [kept points](aquifer_image::KeptPoint), and takes them along to another store.

use std::collections::BTreeSet;

use aquifer_image::Image;
use aquifer_objects::Store;
use aquifer_types::{LogIndex, ObjectId};

use super::{Journal, Name};
use crate::error::Result;
use crate::{Recovery, inventory};

impl Recovery {
    /// The image of the published point or of a kept point.
    ///
    /// # Errors
    /// [`RecoveryError::Precondition`](crate::RecoveryError::Precondition) if the point is missing or cannot be decoded. Other
    /// errors may be transient.
    #[aquifer_runtime::boxed]
    pub async fn load_kept_point(&self, point: LogIndex) -> Result<Image> {
        let image = self.parts.metadata.image();
        let (current, previous) = self.stores_with_objects(&image);
        match previous.filter(|_| point < image.store_switched_at()) {
            // After a second switch, the point may be in either store.
            Some(previous) if self.journal_in(current).find(point).await?.is_none() => {
                self.load_point(point, previous).await
            }
            _ => self.load_point(point, current).await,
        }
    }

    /// Those of the objects that the store lacks, or has with another size. The objects are sorted by id, and have their sizes.
    ///
    /// # Errors
    /// A store is unavailable.
    #[aquifer_runtime::boxed]
    pub async fn missing_objects(&self, objects: &[(ObjectId, u64)]) -> Result<BTreeSet<ObjectId>> {
        let (current, previous) = self.stores_with_objects(&self.parts.metadata.image());
        let stores: Vec<_> = std::iter::once(current).chain(previous).collect();
        let missing = inventory::missing(&stores, inventory::folders(objects)).await?;
        if !missing.is_empty() {
            // A store that is not mounted lacks all objects.
            self.parts.streams.check_store().await?;
        }
        Ok(missing)
    }

    /// Copies the kept points from before the switch to the current store. The copy of the objects has included those that they hold.
    pub(crate) async fn take_kept_points_along(&self) -> Result<()> {
        let image = self.parts.metadata.image();
        let older =
            image.kept_points().map(|kept| kept.point.id).filter(|id| *id < image.store_switched_at());
        let (current, previous) = self.stores_with_objects(&image);
        for point in older {
            if self.journal_in(current).find(point).await?.is_some() {
                continue;
            }
            let previous = previous.ok_or(
                "the previous store has kept restore points, and does not respond; make it available, or give up the points with \
                 `aquifer store drop-points`",
            )?;
            let Some(name) = self.journal_in(previous).find(point).await? else { continue };
            // The base goes first, so that a point that has arrived is complete.
            for key in name.base.map(Name::full).into_iter().chain([name]).map(Name::key) {
                current.put_again(&key, vec![previous.get(&key).await?]).await?;
            }
        }
        Ok(())
    }

    fn stores_with_objects(&self, image: &Image) -> (&Store, Option<&Store>) {
        let stores = self.parts.streams.stores();
        (stores.current(image), stores.previous(image))
    }

    pub(super) fn journal_in<'a>(&'a self, store: &'a Store) -> Journal<'a> {
        Journal { store, secret: self.parts.journal.secret.as_ref() }
    }
}
