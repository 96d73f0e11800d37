//! The object stores of a broker: `store.url` and, while the cluster changes its store, `store.secondary.url`.
//!
//! The metadata names the current store by its id, and each store's marker has that id. Either option may therefore name either store.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_types::StoreId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::UnusableStore;
use crate::marker::Marker;

/// How long a store may take to return its marker. The other store must not wait long for one that is switched off.
const IDENTIFY_LIMIT: Duration = Duration::from_secs(3);

/// One or two stores. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StoreSet(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    first: Store,
    secondary: Option<Store>,
    /// The ids in the markers of both, as far as they have been read.
    ids: Mutex<[Option<StoreId>; 2]>,
}

impl From<Store> for StoreSet {
    fn from(store: Store) -> Self {
        Self::new(store, None)
    }
}

impl StoreSet {
    /// The stores of `store.url` and `store.secondary.url`.
    pub fn new(first: Store, secondary: Option<Store>) -> Self {
        Self(Arc::new(Inner { first, secondary, ids: Mutex::default() }))
    }

    /// All configured stores, that of `store.url` first.
    pub fn all(&self) -> impl Iterator<Item = &Store> {
        std::iter::once(&self.0.first).chain(&self.0.secondary)
    }

    /// The store that new objects are written to. While that is a guess, the checks of the store's marker keep it from being used.
    pub fn current(&self, image: &Image) -> &Store {
        match &self.0.secondary {
            Some(secondary) if self.current_position(image) == 1 => secondary,
            _ => &self.0.first,
        }
    }

    /// The configured store that is not the current one.
    pub fn other(&self, image: &Image) -> Option<&Store> {
        let secondary = self.0.secondary.as_ref()?;
        Some(if self.current_position(image) == 1 { &self.0.first } else { secondary })
    }

    /// The other store, if it may have objects that the current store lacks.
    pub fn previous(&self, image: &Image) -> Option<&Store> {
        image.store_copy()?;
        self.other(image).filter(|_| self.is_other_identified(image))
    }

    /// Whether the marker of the other store has shown that it is the other store of the change in progress.
    pub fn is_other_identified(&self, image: &Image) -> bool {
        let other = 1 - self.current_position(image);
        image.store_change().is_some_and(|change| self.0.ids.lock()[other] == Some(change.other))
    }

    /// Whether the marker of a store has shown that it is the current store.
    pub fn is_current_identified(&self, image: &Image) -> bool {
        self.0.secondary.is_none() || self.0.ids.lock().contains(&Some(image.store_id().unwrap_or_default()))
    }

    /// Reads the markers of both stores. A store that does not respond keeps the id that is known of it.
    pub fn identify<'a>(&'a self, image: &'a Image) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.0.secondary.is_none() || !image.has_had_second_store() {
                return;
            }
            let reads = self.all().enumerate().map(|(position, store)| async move {
                if let Ok(Ok(Some(marker))) = timeout(IDENTIFY_LIMIT, Marker::read(store)).await
                    && marker.cluster == image.cluster_id()
                {
                    self.0.ids.lock()[position] = Some(marker.store);
                }
            });
            futures::future::join_all(reads).await;
        })
    }

    /// Checks that this broker is configured with all stores that have objects.
    ///
    /// # Errors
    /// [`UnusableStore::SecondStoreMissing`].
    pub fn check_complete(&self, image: &Image) -> Result<(), UnusableStore> {
        match self.0.secondary.is_none() && image.store_copy().is_some_and(|copy| !copy.is_complete()) {
            true => Err(UnusableStore::SecondStoreMissing),
            false => Ok(()),
        }
    }

    /// Performs a read in the current store, and repeats it in the previous store if the object has not been copied yet.
    ///
    /// # Errors
    /// The error of the last store that was asked.
    pub async fn read<'a, T, F: Future<Output = Result<T, StoreError>>>(
        &'a self,
        image: &Image,
        read: impl Fn(&'a Store) -> F,
    ) -> Result<T, StoreError> {
        let error = match read(self.current(image)).await {
            Err(error) if error.kind == ErrorKind::NotFound => error,
            result => return result,
        };
        match self.previous(image) {
            Some(previous) => Box::pin(read(previous)).await,
            // The object is not lost, so the reader must retry.
            None if image.store_copy().is_some_and(|copy| !copy.is_complete()) => {
                let detail =
                    "the object has not been copied yet, and the previous store does not respond".to_owned();
                Err(StoreError { kind: ErrorKind::Unavailable, detail, ..error })
            }
            None => Err(error),
        }
    }

    fn current_position(&self, image: &Image) -> usize {
        let wanted = Some(image.store_id().unwrap_or_default());
        let [first, secondary] = *self.0.ids.lock();
        let is_secondary = first != wanted && (secondary == wanted || first.is_some());
        usize::from(image.has_had_second_store() && is_secondary)
    }
}
