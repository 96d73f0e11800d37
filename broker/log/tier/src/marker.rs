//! The marker, an object that identifies the cluster that owns a store.

use std::time::Duration;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{AdoptStore, Image, Outcome};
use aquifer_objects::{Effect, ErrorKind, Operation, Store, StoreError};
use aquifer_types::{BrokerEpoch, ClusterId, LogIndex, NodeId, ObjectId, StoreId};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::marker_repair::is_damaged;
use crate::{StoreSet, UnusableStore, generation, object_of};

/// Key of the marker.
pub const MARKER: &str = aquifer_objects::MARKER_KEY;
pub(crate) const TITLE: &str = "# Aquifer: the objects beside this one belong to this cluster.";
pub(crate) const CLUSTER_ID: &str = "cluster.id=";
pub(crate) const STORE_ID: &str = "store.id=";

/// Prefix of the keys of all data objects.
const OBJECTS: &str = "data";
/// The first object id of a cluster.
const FIRST_OBJECT: ObjectId = ObjectId(1);

/// How long a broker with a WAL waits for the store at its start. It can serve without the store.
const RESTART_WAIT: Duration = Duration::from_secs(1);
/// How long the rest of that check may take once the store has answered.
const ANSWERED_WAIT: Duration = Duration::from_secs(5);
/// How long a new broker waits for the marker that another founding broker is writing, and how often it
/// polls.
const FOUNDER_WAIT: Duration = Duration::from_secs(30);
const FOUNDER_INTERVAL: Duration = Duration::from_millis(100);
/// Pause between two requests to a store that does not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a starting broker logs that it is waiting for the store.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Why the store is checked. It decides how much is checked, and what the check may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckReason {
    /// This process has not verified a store yet. A cluster without records may adopt a new one.
    Start,
    /// The store has failed requests, and may have restarted.
    Outage,
    /// The store answers, but seems outdated. Other brokers may be using a copy of it.
    Suspicion,
    /// Nothing has failed since the last check.
    Routine,
}

impl CheckReason {
    /// Whether a store that lacks only its newest generations gets a new one. If a suspicion allowed that, brokers on two copies of a
    /// store would take turns at making theirs the current one.
    pub(crate) fn may_repair(self) -> bool {
        matches!(self, Self::Start | Self::Outage)
    }
}

/// Why a store is not known to be this cluster's current one.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// A request to it failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store is not usable as this cluster's store.
    #[error(transparent)]
    NotOurs(#[from] UnusableStore),
    /// The metadata to compare it with is unavailable.
    #[error(transparent)]
    Metadata(#[from] ProposeError),
}

/// Limits the time of a check.
pub(crate) async fn within<T>(
    limit: Duration,
    store: &Store,
    check: impl Future<Output = Result<T, CheckError>>,
) -> Result<T, CheckError> {
    tokio::time::timeout(limit, Box::pin(check)).await.unwrap_or_else(|_| {
        Err(CheckError::Store(StoreError {
            kind: ErrorKind::Timeout,
            effect: Effect::None,
            operation: Operation::Get,
            store: store.url().into(),
            key: MARKER.to_owned(),
            attempts: 1,
            detail: format!("{limit:?}"),
        }))
    })
}

/// Waits for any response from the store, for a broker without a WAL. Call it before registering, because a
/// registered broker receives partitions.
///
/// # Errors
/// [`UnusableStore::SilentStore`] after `limit`.
pub fn until_answered(store: &Store, limit: Duration) -> BoxFuture<'_, Result<(), UnusableStore>> {
    Box::pin(async move {
        let began = Instant::now();
        let mut words = tokio::time::interval_at(began + LOG_INTERVAL, LOG_INTERVAL);
        let mut last = None;
        loop {
            let pause = if last.is_none() { Duration::ZERO } else { RETRY_INTERVAL };
            let answer = async {
                tokio::time::sleep(pause).await;
                store.head_once(MARKER).await
            };
            tokio::pin!(answer);
            let error = loop {
                let waited_s = || began.elapsed().as_secs();
                tokio::select! {
                    answer = &mut answer => match answer {
                        Err(error) if error.kind.is_transient() => break error,
                        _ => return Ok(()),
                    },
                    _ = words.tick() => {
                        warn!(store = store.url(), waited_s = waited_s(), reason = last, "waiting for the object store to respond");
                    }
                    () = tokio::time::sleep_until(began + limit) => {
                        let reason = last.unwrap_or_else(|| "no response".to_owned());
                        return Err(UnusableStore::SilentStore { store: store.url().to_owned(), waited: limit, reason });
                    }
                }
            };
            if last.is_none() {
                warn!(%error, "the object store is not responding yet");
            }
            last = Some(error.to_string());
        }
    })
}

/// Waits for the store on a broker with a spool, and returns whether the store responded. The wait ends early
/// if other brokers cannot reach the store either; until then, a wrong `store.url` is more likely than an
/// outage.
///
/// # Errors
/// [`UnusableStore::SilentStore`] after `limit`.
pub async fn until_answered_or_missed(
    store: &Store,
    metadata: &MetadataClient,
    limit: Duration,
) -> Result<bool, UnusableStore> {
    let mut changes = metadata.changes();
    let missed = async { changes.wait_for(|image| image.backlog().next().is_some()).await.is_ok() };
    tokio::select! {
        biased;
        true = missed => Ok(false),
        answered = until_answered(store, limit) => answered.map(|()| true),
    }
}

/// The content of a store's marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The cluster that the store belongs to; `None` if the marker is unreadable.
    pub cluster: Option<ClusterId>,
    /// The store's id. A marker from before store ids has the default id.
    pub store: StoreId,
}

impl Marker {
    /// Reads the marker in one request without retries. `None` if the store has no marker.
    ///
    /// # Errors
    /// The store failed.
    pub async fn read(store: &Store) -> Result<Option<Self>, StoreError> {
        Self::parse(store.get_once(MARKER).await)
    }

    /// The same with the store's retries, for an operator's command.
    ///
    /// # Errors
    /// The store failed.
    pub async fn read_with_retries(store: &Store) -> Result<Option<Self>, StoreError> {
        Self::parse(store.get(MARKER).await)
    }

    fn parse(response: Result<Bytes, StoreError>) -> Result<Option<Self>, StoreError> {
        let content = match response {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            content => content?,
        };
        Ok(Some(Self::of(&String::from_utf8_lossy(&content))))
    }

    pub(crate) fn of(text: &str) -> Self {
        let cluster = value_of(text, CLUSTER_ID).and_then(|id| id.parse().ok());
        let store = value_of(text, STORE_ID).and_then(|id| id.parse().ok()).unwrap_or_default();
        Self { cluster, store }
    }

    /// Writes the marker of a store that has none.
    ///
    /// # Errors
    /// The store failed, or has a marker already.
    pub async fn write(store: &Store, cluster: ClusterId, id: StoreId) -> Result<(), StoreError> {
        store.put_new(MARKER, vec![content(cluster, id)]).await
    }
}

fn content(cluster: ClusterId, store: StoreId) -> Bytes {
    format!("{TITLE}\n{CLUSTER_ID}{cluster}\n{STORE_ID}{store}\n").into()
}

/// The findings in a store whose marker names this cluster.
pub(crate) struct StoreContents {
    /// The store's id. Markers of earlier releases have none.
    store: Option<StoreId>,
    /// The key of a data object, if the metadata says that the cluster has never had one.
    object: Option<String>,
}

/// Checks which cluster a store belongs to.
#[derive(Debug, Clone, Copy)]
pub struct StoreCheck<'a> {
    /// The store that is checked.
    pub store: &'a Store,
    pub(crate) metadata: &'a MetadataClient,
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
    /// The last switch of the store before `store` was chosen.
    switched_at: LogIndex,
    /// Whether `store` could be the other store of a change, which can have the same generation.
    pub(crate) may_be_other: bool,
}

impl<'a> StoreCheck<'a> {
    /// A check of the store that is the current one now.
    pub fn new(
        stores: &'a StoreSet,
        metadata: &'a MetadataClient,
        node: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> Self {
        let image = metadata.image();
        Self {
            store: stores.current(&image),
            metadata,
            node,
            broker_epoch,
            switched_at: image.store_switched_at(),
            may_be_other: image.store_change().is_some() && !stores.is_other_identified(&image),
        }
    }

    /// Whether the cluster has switched to another store since this check was created.
    pub fn is_outdated(self) -> bool {
        self.metadata.image().store_switched_at() != self.switched_at
    }

    /// Checks the store when a broker starts. An inner error means that the broker may start although the
    /// store could not be verified.
    ///
    /// A broker that `needs` the store waits up to `limit` for it. Others wait only briefly. One that `can_park` also starts
    /// if the store rejects its requests: an outage may show as 403, as a proxy's 404 or as an expired certificate. It starts on an empty
    /// store only while objects wait in the spools, because a wrong `store.url` is more likely otherwise.
    pub async fn check_at_start(
        self,
        needs: bool,
        can_park: bool,
        limit: Duration,
    ) -> Result<Result<(), CheckError>, UnusableStore> {
        if needs {
            until_answered(self.store, limit).await?;
        }
        let limits =
            if needs { [limit; 2] } else { [RESTART_WAIT, ANSWERED_WAIT].map(|wait| wait.min(limit)) };
        let checked = async {
            let found = within(limits[0], self.store, self.find_at_start(needs, limit)).await?;
            self.compare(found, CheckReason::Start).await?;
            within(limits[1], self.store, self.check_age(CheckReason::Start)).await
        };
        let Err(error) = checked.await else { return Ok(Ok(())) };
        let (store, spools) = (self.store.url(), can_park && !needs);
        let is_outage = self.metadata.image().backlog().next().is_some();
        match error {
            CheckError::NotOurs(UnusableStore::BlankStore { .. }) if spools && is_outage => {}
            CheckError::NotOurs(error) => return Err(error),
            CheckError::Store(error) if !error.kind.is_transient() && !spools => {
                return Err(UnusableStore::Store(error.to_string()));
            }
            CheckError::Store(error) if needs => {
                let (store, reason) = (store.to_owned(), error.to_string());
                return Err(UnusableStore::SilentStore { store, waited: limit, reason });
            }
            CheckError::Store(_) | CheckError::Metadata(_) => {}
        }
        warn!(store, %error, "starting without the object store; it will be verified before the first upload or deletion");
        Ok(Err(error))
    }

    /// Checks that the store is this cluster's current one, in a process that may not have verified a store yet.
    pub async fn check_once(self) -> Result<(), CheckError> {
        self.verify(CheckReason::Start).await
    }

    /// Checks that the store is this cluster's current one.
    pub(crate) async fn verify(self, occasion: CheckReason) -> Result<(), CheckError> {
        let found = self.find(occasion).await?;
        self.compare(found, occasion).await?;
        Box::pin(self.check_age(occasion)).await
    }

    /// Checks that an object that was just written is in this cluster's current store.
    pub async fn check_written(self, key: &str) -> Result<(), CheckError> {
        self.verify(CheckReason::Suspicion).await?;
        Ok(self.store.head(key).await.map(drop)?)
    }

    /// Reads the marker. A `new` broker waits for one that another founder is about to write.
    async fn find_at_start(self, new: bool, limit: Duration) -> Result<StoreContents, CheckError> {
        let deadline = Instant::now() + FOUNDER_WAIT.min(limit / 2);
        loop {
            match self.find(CheckReason::Start).await {
                Err(CheckError::NotOurs(UnusableStore::BlankStore { objects: 0, .. }))
                    if new && Instant::now() < deadline =>
                {
                    tokio::time::sleep(FOUNDER_INTERVAL).await;
                }
                found => return found,
            }
        }
    }

    /// Reads the marker, and repairs it if necessary. Writes one to an empty store if the cluster has no store yet.
    async fn find(self, occasion: CheckReason) -> Result<StoreContents, CheckError> {
        let image = self.metadata.image();
        let cluster = image.cluster_id().expect("a broker is registered in a cluster that was formed");
        let content = match self.store.get(MARKER).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                match Box::pin(self.rewrite_marker(&image, false)).await? {
                    Some(content) => content,
                    None => self.mark(&image, cluster, occasion).await?,
                }
            }
            Ok(content) if is_damaged(&content, &image) => Box::pin(self.rewrite_marker(&image, true))
                .await?
                .ok_or_else(|| UnusableStore::damaged_marker(self.store, &image))?,
            content => content?,
        };
        let text = String::from_utf8_lossy(&content);
        let (found, expected) = (value_of(&text, CLUSTER_ID).unwrap_or("unknown"), cluster.to_string());
        if found != expected {
            // The text is shown to users, so truncate it to the length of an id.
            let found = found.chars().take(64).collect();
            return Err(
                UnusableStore::ForeignStore { store: self.store.url().to_owned(), found, expected }.into()
            );
        }
        let objects = if has_no_objects(&image) { self.store.list(OBJECTS).await? } else { Vec::new() };
        Ok(StoreContents {
            store: value_of(&text, STORE_ID).and_then(|id| id.parse().ok()),
            object: objects.into_iter().map(|object| object.key).find(|key| object_of(key).is_some()),
        })
    }

    /// Writes the marker to an empty store, and returns the stored marker. An earlier process may have
    /// written one first.
    ///
    /// The quorum chooses the one broker that writes it, because not every store has a conditional PUT.
    async fn mark(
        self,
        image: &Image,
        cluster: ClusterId,
        occasion: CheckReason,
    ) -> Result<Bytes, CheckError> {
        let may_mark = occasion == CheckReason::Start && !image.is_store_settled(self.node);
        let id = image.broker(self.node).map(|broker| StoreId(broker.incarnation));
        let id = match id.filter(|_| may_mark) {
            Some(id) if self.adopt(id).await? == id => id,
            _ => {
                let objects = image.committed_object_count() as u64;
                let (store, cluster) = (self.store.url().to_owned(), cluster.to_string());
                // Accepting the store advances the generation, so a forgotten option has no later effect.
                let state = image.generations().confirmed.map(|it| format!("empty-{}", it.number));
                return Err(
                    UnusableStore::BlankStore { store, marker: MARKER, cluster, objects, state }.into()
                );
            }
        };
        let content = content(cluster, id);
        match self.store.put_new(MARKER, vec![content.clone()]).await {
            Ok(()) => {
                info!(store = self.store.url(), %cluster, "initialized the empty object store for this cluster");
                Ok(content)
            }
            Err(error) if error.kind == ErrorKind::AlreadyExists => Ok(self.store.get(MARKER).await?),
            Err(error) => Err(error.into()),
        }
    }

    /// Compares the store with the one that the metadata names.
    async fn compare(self, found: StoreContents, occasion: CheckReason) -> Result<(), UnusableStore> {
        let said = self.metadata.image().broker(self.node).and_then(|broker| broker.store);
        let image = self.metadata.image();
        // A store from before store ids is no longer the current one once the cluster has switched away from it.
        let is_former =
            found.store.is_none() && image.store_switched_at() > LogIndex(0) && image.store_id().is_some();
        // A process keeps the store that it has verified, even while nothing is in it.
        let is_replaced = |seen| occasion != CheckReason::Start && said.is_some_and(|said| said != seen);
        let is_other = match found.store.filter(|seen| said != Some(*seen) || found.object.is_some()) {
            Some(seen) => is_replaced(seen) || self.adopt(seen).await? != seen,
            None => is_former,
        };
        if is_other {
            let cluster = self.metadata.image().cluster_id().unwrap_or_default().to_string();
            return Err(UnusableStore::OtherStore {
                store: self.store.url().to_owned(),
                marker: MARKER,
                cluster,
            });
        }
        // An image with the entry of the adoption has the ids of all objects that were listed before.
        match found.object.filter(|_| has_no_objects(&self.metadata.image())) {
            Some(key) => Err(UnusableStore::UnknownObjects { store: self.store.url().to_owned(), key }),
            None => Ok(()),
        }
    }

    /// Registers this node's store in the metadata. Returns the store that the cluster uses.
    async fn adopt(self, store: StoreId) -> Result<StoreId, UnusableStore> {
        let command = AdoptStore { node: self.node, broker_epoch: self.broker_epoch, store };
        match self.metadata.propose_until_known(command, "the registration of this node's object store").await
        {
            Ok(Outcome::StoreAdopted { store }) => Ok(store),
            Ok(other) => unreachable!("AdoptStore is answered by StoreAdopted, not {other:?}"),
            Err(rejection) => Err(UnusableStore::Adopt(rejection.to_string())),
        }
    }
}

/// Whether the cluster has never had an object.
fn has_no_objects(image: &Image) -> bool {
    image.next_object() == FIRST_OBJECT
}

/// The value of the field `name` in a marker.
fn value_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Whether the store is the cluster's current one, as far as a single request without retries shows.
pub async fn is_current(store: &Store, image: &Image) -> Result<bool, StoreError> {
    let Some(generation) = image.generations().confirmed else { return names_cluster(store, image).await };
    match store.head_once(&generation::key(generation)).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Whether the store has the marker of this cluster and of its store. A single request without retries.
pub(crate) async fn names_cluster(store: &Store, image: &Image) -> Result<bool, StoreError> {
    let is_ours = |marker: Marker| {
        let is_same_store = marker.store == StoreId::default() || Some(marker.store) == image.store_id();
        marker.cluster == image.cluster_id() && is_same_store
    };
    Ok(Marker::read(store).await?.is_some_and(is_ours))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
    use aquifer_runtime::{Clock, Random};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_silent_store_is_logged_every_five_seconds_until_its_limit() {
        let (clock, _) = Clock::simulated(0);
        let faults = StoreFaults { down: true, ..StoreFaults::default() };
        let backend = SimulatedStore::new(1, faults, clock.clone());
        let (store, _) = backend.attach(&StoreOptions::default(), clock, Random::seeded(1));
        let file = tempfile::NamedTempFile::new().expect("a file");
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().expect("it opens")));
        let _logging = tracing::subscriber::set_default(subscriber.with_ansi(false).finish());

        let (began, limit) = (Instant::now(), Duration::from_secs(13));
        let result = until_answered(&store, limit).await;
        assert!(matches!(result, Err(UnusableStore::SilentStore { .. })), "{result:?}");
        assert_eq!(began.elapsed(), limit);
        let log = std::fs::read_to_string(file.path()).expect("the log is readable");
        let lines = log.lines().filter(|line| line.contains("waiting for the object store"));
        let waited = lines.filter_map(|line| line.split("waited_s=").nth(1)?.split(' ').next());
        assert_eq!(waited.collect::<Vec<_>>(), ["5", "10"], "{log}");
    }
}
