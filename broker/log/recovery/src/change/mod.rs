//! The steps by which an administrator changes the cluster's store. Each step can be repeated, on any broker.

mod copy;

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_image::{ChangeStore, Image, StoreCopy, StoreStep};
use aquifer_objects::Store;
use aquifer_tier::generation::{newest_generation, write_generation, write_note};
use aquifer_tier::marker::Marker;
use aquifer_types::{Counted, NodeId, ObjectId, StoreId};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use crate::error::{RecoveryError, Result};
use crate::{Recovery, VerifyOptions};

/// How long a step waits for the other brokers, or for the first restore point in the new store.
const WAIT_LIMIT: Duration = Duration::from_secs(20);
/// The key of an empty object in a store that the cluster has detached. It keeps a restore from using that store's outdated journal.
pub const DETACHED: &str = "cluster-detached";
/// The same for a store that the cluster has switched away from. A recovery from that store alone prints a warning.
pub(crate) const SWITCHED: &str = "cluster-switched";
const NOTE_LIMIT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The cluster's stores, as one broker sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The URL of the store that new objects are written to.
    pub current: String,
    /// Whether that is the store of `store.secondary.url`.
    pub is_secondary_current: bool,
    /// The URL of the other store that this broker is configured with.
    pub other: Option<String>,
    /// Whether the cluster has a second store: it was added, and has not been detached.
    pub is_attached: bool,
    /// The live brokers that have not confirmed that they can write to the second store.
    pub unconfirmed_brokers: Vec<NodeId>,
    /// The copy to the current store, after a switch.
    pub copy: Option<CopyProgress>,
    /// Why this broker's part of the change makes no progress.
    pub error: Option<String>,
}

/// The progress of the copy between two stores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The objects from before the switch that the cluster still needs.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// The number of those objects that have been copied.
    pub copied_objects: u64,
    /// Their size.
    pub copied_bytes: u64,
    /// The rate limit of the whole cluster. With 0, the copy has not started or is paused.
    pub bytes_per_second: u64,
    /// Whether the copy is complete.
    pub is_complete: bool,
}

impl CopyProgress {
    fn of(image: &Image, copy: &StoreCopy) -> Self {
        let (bytes_per_second, is_complete) = (copy.bytes_per_second, copy.is_complete());
        let mut progress = Self { bytes_per_second, is_complete, ..Self::default() };
        for (object, size) in image.objects_to_copy(ObjectId(0)).take_while(|(object, _)| *object < copy.end)
        {
            let copied = u64::from(object < copy.lanes[StoreCopy::lane_of(object)]);
            progress.objects += 1;
            progress.bytes += size;
            progress.copied_objects += copied;
            progress.copied_bytes += copied * size;
        }
        progress
    }
}

impl Recovery {
    /// The cluster's stores. During a copy, the cost depends on the number of objects.
    pub fn store_status(&self) -> StoreStatus {
        let (image, stores) = (self.parts.metadata.image(), self.parts.streams.stores());
        let current = stores.current(&image);
        StoreStatus {
            current: current.url().to_owned(),
            is_secondary_current: stores
                .all()
                .nth(1)
                .is_some_and(|secondary| std::ptr::eq(secondary, current)),
            other: stores.other(&image).map(|store| store.url().to_owned()),
            is_attached: image.store_change().is_some(),
            unconfirmed_brokers: image.unconfirmed_brokers(),
            copy: image.store_copy().map(|copy| aquifer_runtime::in_place(|| CopyProgress::of(&image, copy))),
            error: self.change_error.lock().clone(),
        }
    }

    /// Marks the other configured store as the cluster's second store, and waits a while for all brokers to confirm it.
    ///
    /// # Errors
    /// The store is not configured, is unavailable, or is in use.
    pub fn add_store(&self) -> BoxFuture<'_, Result<StoreStatus>> {
        Box::pin(async move {
            let image = self.current_image().await?;
            // Check this before the marker is written to the store.
            image
                .check_level(&self.command(StoreStep::Add(StoreId::default())).into())
                .map_err(ProposeError::from)?;
            let store = self.other_store(&image)?;
            let id = self.mark(store, &image).await?;
            store.delete(DETACHED).await?;
            self.propose(StoreStep::Add(id)).await?;
            info!(store = store.url(), "added a second object store");
            self.until_confirmed().await;
            Ok(self.store_status())
        })
    }

    /// Makes the store of `store.secondary.url` the current one or, going `back`, that of `store.url`.
    ///
    /// # Errors
    /// The store has not been added, or a broker cannot write to it.
    pub fn switch_store(&self, back: bool) -> BoxFuture<'_, Result<StoreStatus>> {
        Box::pin(async move {
            self.until_confirmed().await;
            let deadline = Instant::now() + WAIT_LIMIT;
            loop {
                let image = self.current_image().await?;
                let (store, status) = (self.other_store(&image)?, self.store_status());
                if status.is_secondary_current != back {
                    return Ok(status);
                }
                let to = image
                    .store_change()
                    .ok_or("the store has not been added; run `aquifer store add` first")?
                    .other;
                let newest = |image: &Image| image.generations().pending.or(image.generations().confirmed);
                let generation = newest(&image);
                if let Some(generation) =
                    generation.filter(|_| self.parts.streams.stores().is_other_identified(&image))
                {
                    write_generation(store, generation).await?;
                }
                let is_advancing = || newest(&self.parts.metadata.image()) != generation;
                match self
                    .propose(StoreStep::Switch { to, generation, now_ms: self.parts.clock.wall_ms() })
                    .await
                {
                    Ok(()) => {
                        // The previous store may be unavailable or read-only.
                        let previous = self.parts.streams.stores().current(&image);
                        let notes =
                            futures::future::join(write_note(previous, SWITCHED), store.delete(SWITCHED));
                        let _ = timeout(NOTE_LIMIT, Box::pin(notes)).await;
                        info!(store = store.url(), "switched to another object store");
                        return Ok(self.store_status());
                    }
                    Err(_) if is_advancing() && Instant::now() < deadline => {}
                    Err(error) => return Err(error),
                }
                sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Starts the copy to the current store, or changes its rate. A rate of 0 pauses it. `again` starts from the first object.
    ///
    /// # Errors
    /// There has been no switch.
    pub fn copy_store(&self, bytes_per_second: u64, again: bool) -> BoxFuture<'_, Result<StoreStatus>> {
        Box::pin(async move {
            self.propose(StoreStep::Copy { bytes_per_second, again }).await?;
            Ok(self.store_status())
        })
    }

    /// Makes the cluster forget the store that is not the current one. Nothing in that store is deleted.
    ///
    /// # Errors
    /// The current store lacks objects, unless the caller accepts their loss.
    pub fn detach_store(&self, accept_loss: bool) -> BoxFuture<'_, Result<StoreStatus>> {
        Box::pin(async move {
            let image = self.current_image().await?;
            let Some(store) = image.store_change().map(|change| change.other) else {
                return Ok(self.store_status());
            };
            if !accept_loss && image.store_copy().is_some_and(StoreCopy::is_complete) {
                let has_point = |image: &Arc<Image>| {
                    image.restore_point().is_none_or(|it| it.id > image.store_switched_at())
                };
                self.wait_for(has_point).await;
                let report = self.verify(VerifyOptions::default(), &watch::Sender::default()).await?;
                if report.totals.bad_objects > 0 {
                    let missing = Counted(report.totals.bad_objects as usize, "object");
                    return Err(format!(
                        "{} lacks {missing}; see `aquifer store verify`, and run `aquifer store copy --again`",
                        report.store
                    )
                    .into());
                }
                if let Some(problem) = report.restore_point_problem {
                    return Err(format!("{} has no usable restore point: {problem}", report.store).into());
                }
                Box::pin(self.take_kept_points_along()).await?;
            }
            self.propose(StoreStep::Detach { store, accept_loss }).await?;
            let stores = self.parts.streams.stores();
            if let Some(detached) = stores.other(&image).filter(|_| stores.is_other_identified(&image)) {
                // The store may be switched off or read-only.
                let _ = timeout(NOTE_LIMIT, write_note(detached, DETACHED)).await;
            }
            info!(accept_loss, "detached the second object store");
            Ok(self.store_status())
        })
    }

    /// Writes the cluster's marker to an empty store, and returns the store's id.
    async fn mark(&self, store: &Store, image: &Image) -> Result<StoreId> {
        let (url, cluster) = (store.url(), image.cluster_id().unwrap_or_default());
        let in_use =
            |by| RecoveryError::from(format!("{url} {by}; use an empty bucket, prefix or directory"));
        match Marker::read_with_retries(store).await? {
            Some(Marker { cluster: None, .. }) => Err(in_use("has a damaged 'cluster' object")),
            Some(marker) if marker.cluster != Some(cluster) => Err(in_use("belongs to another cluster")),
            Some(marker) => {
                let newest = newest_generation(store).await?.map(|(generation, _)| generation);
                match newest
                    .is_some_and(|newest| self.parts.metadata.image().generations().is_superseded_by(newest))
                {
                    true => Err(in_use("is used by a restored copy of this cluster")),
                    false => Ok(marker.store),
                }
            }
            None if !store.list("data").await?.is_empty() => {
                Err(in_use("already contains objects under 'data/'"))
            }
            None => {
                let id = StoreId(self.parts.random.uuid());
                Ok(Marker::write(store, cluster, id).await.map(|()| id)?)
            }
        }
    }

    fn other_store(&self, image: &Image) -> Result<&Store> {
        let missing = "this broker has no second store; set store.secondary.url on all brokers, and restart them one at a time";
        Ok(self.parts.streams.stores().other(image).ok_or(missing)?)
    }

    async fn current_image(&self) -> Result<Arc<Image>> {
        self.parts.metadata.catch_up(WAIT_LIMIT).await.map_err(|behind| behind.to_string())?;
        Ok(self.parts.metadata.image())
    }

    async fn until_confirmed(&self) {
        self.wait_for(|image| image.unconfirmed_brokers().is_empty()).await;
    }

    /// Waits for a condition, but not for long. The step that follows reports what is missing.
    async fn wait_for(&self, condition: impl FnMut(&Arc<Image>) -> bool) {
        let mut changes = self.parts.metadata.changes();
        let _ = timeout(WAIT_LIMIT, async { drop(changes.wait_for(condition).await) }).await;
    }

    fn command(&self, step: StoreStep) -> ChangeStore {
        let (node, broker_epoch) = self.parts.streams.registration();
        ChangeStore { node, broker_epoch, step }
    }

    async fn propose(&self, step: StoreStep) -> Result<()> {
        Ok(self.parts.metadata.propose(self.command(step)).await.map(drop)?)
    }
}
