//! The marker: an object that says which cluster a store belongs to.

use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{AdoptStore, Image, ObjectState, Outcome};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_types::{BrokerEpoch, ClusterId, NodeId, ObjectId, StoreId};
use bytes::Bytes;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::OpenError;
use crate::shared::{Shared, object_of};

/// Key of the marker.
pub(crate) const MARKER: &str = "cluster";
const TITLE: &str = "# Aquifer: the objects beside this one belong to this cluster.";
const CLUSTER_ID: &str = "cluster.id=";
const STORE_ID: &str = "store.id=";

/// Prefix of the keys of all data objects.
const OBJECTS: &str = "data";
/// The first object id of a cluster.
const FIRST_OBJECT: ObjectId = ObjectId(1);

/// How long a broker with a WAL waits for the store at its start. It can serve without the store.
const RESTART_WAIT: Duration = Duration::from_secs(1);
/// Pause between two requests to a store that does not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the log says that the start waits for the store.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a check at the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The store belongs to this cluster.
    Checked,
    /// The store did not answer. It must be checked before anything is written to it.
    Unknown,
}

/// Why a store is not known to belong to this cluster.
pub(crate) enum CheckError {
    /// A request to it failed.
    Store(StoreError),
    /// It does not.
    NotOurs(OpenError),
}

impl From<StoreError> for CheckError {
    fn from(error: StoreError) -> Self {
        CheckError::Store(error)
    }
}

impl From<OpenError> for CheckError {
    fn from(error: OpenError) -> Self {
        CheckError::NotOurs(error)
    }
}

/// Waits until the store answers anything, for a broker without a WAL. To be done before its registration: from then on it gets partitions.
///
/// # Errors
/// [`OpenError::SilentStore`] after `limit`.
pub async fn until_answered(store: &Store, limit: Duration) -> Result<(), OpenError> {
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
                    warn!(store = store.url(), waited_s = waited_s(), reason = last, "waiting for the object store to answer");
                }
                () = tokio::time::sleep_until(began + limit) => {
                    let reason = last.unwrap_or_else(|| "no answer".to_owned());
                    return Err(OpenError::SilentStore { store: store.url().to_owned(), waited: limit, reason });
                }
            }
        };
        if last.is_none() {
            warn!(%error, "the object store does not answer yet");
        }
        last = Some(error.to_string());
    }
}

/// The same for a broker with a spool: it stops waiting when other brokers miss the store too. Until then a wrong `store.url` is more
/// likely than an outage. Gives whether the store answered.
///
/// # Errors
/// [`OpenError::SilentStore`] after `limit`.
pub async fn until_answered_or_missed(
    store: &Store,
    metadata: &MetadataClient,
    limit: Duration,
) -> Result<bool, OpenError> {
    let mut changes = metadata.changes();
    let missed = async { changes.wait_for(|image| image.backlog().next().is_some()).await.is_ok() };
    tokio::select! {
        biased;
        true = missed => Ok(false),
        answered = until_answered(store, limit) => answered.map(|()| true),
    }
}

/// What was found in a store whose marker names this cluster.
pub(crate) struct Found {
    /// The store's id. Markers of earlier releases have none.
    store: Option<StoreId>,
    /// The key of a data object, if the metadata says that the cluster has never had one.
    object: Option<String>,
}

/// Checks which cluster a store belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoreCheck<'a> {
    pub(crate) store: &'a Store,
    pub(crate) metadata: &'a MetadataClient,
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
}

impl StoreCheck<'_> {
    /// Checks at the start that the store belongs to this cluster, and that all brokers use the same one. Definite errors (another
    /// cluster's store, a missing bucket, wrong credentials) are returned at once. If the store does not answer, a node that `needs` it
    /// waits up to `limit`. Others wait only [`RESTART_WAIT`], and check before the first upload or deletion.
    pub(crate) async fn check(self, needs: bool, limit: Duration) -> Result<Ownership, OpenError> {
        let time_limit = if needs { limit } else { limit.min(RESTART_WAIT) };
        if needs {
            until_answered(self.store, limit).await?;
        }
        let reason = match tokio::time::timeout(time_limit, self.find()).await {
            Ok(Ok(found)) => return self.compare(found).await.map(|()| Ownership::Checked),
            Ok(Err(CheckError::NotOurs(error))) => return Err(error),
            Ok(Err(CheckError::Store(error))) if !error.kind.is_transient() => {
                return Err(OpenError::Store(error.to_string()));
            }
            Ok(Err(CheckError::Store(error))) => error.to_string(),
            Err(_) => format!("no answer within {time_limit:?}"),
        };
        let store = self.store.url();
        if needs {
            return Err(OpenError::SilentStore { store: store.to_owned(), waited: limit, reason });
        }
        warn!(store, reason, "the store does not answer; it is checked before the first upload or deletion");
        Ok(Ownership::Unknown)
    }

    /// The same with a single attempt.
    pub(crate) async fn check_once(self) -> Result<(), CheckError> {
        let found = self.find().await?;
        Ok(self.compare(found).await?)
    }

    /// Reads the marker. A blank store gets one if the cluster has no store yet.
    async fn find(self) -> Result<Found, CheckError> {
        let image = self.metadata.image();
        let cluster = image.cluster_id().expect("a broker is registered in a cluster that was formed");
        let content = match self.store.get(MARKER).await {
            Err(error) if error.kind == ErrorKind::NotFound => self.mark(&image, cluster).await?,
            content => content?,
        };
        let text = String::from_utf8_lossy(&content);
        let (found, expected) = (value_of(&text, CLUSTER_ID).unwrap_or("unknown"), cluster.to_string());
        if found != expected {
            // The text is shown to users: no more of it than an id has.
            let found = found.chars().take(64).collect();
            return Err(
                OpenError::ForeignStore { store: self.store.url().to_owned(), found, expected }.into()
            );
        }
        let objects = if has_no_objects(&image) { self.store.list(OBJECTS).await? } else { Vec::new() };
        Ok(Found {
            store: value_of(&text, STORE_ID).and_then(|id| id.parse().ok()),
            object: objects.into_iter().map(|object| object.key).find(|key| object_of(key).is_some()),
        })
    }

    /// Writes the marker into a blank store, and gives the store's marker: another node may have written one first.
    async fn mark(self, image: &Image, cluster: ClusterId) -> Result<Bytes, CheckError> {
        if image.is_store_settled(self.node) {
            let committed = |state: &ObjectState| matches!(state, ObjectState::Committed { .. });
            let objects = image.objects().filter(|(_, state)| committed(state)).count() as u64;
            let (store, cluster) = (self.store.url().to_owned(), cluster.to_string());
            return Err(OpenError::BlankStore { store, marker: MARKER, cluster, objects }.into());
        }
        let id = StoreId(image.broker(self.node).expect("this broker is registered").incarnation);
        let content = Bytes::from(format!("{TITLE}\n{CLUSTER_ID}{cluster}\n{STORE_ID}{id}\n"));
        match self.store.put_new(MARKER, vec![content.clone()]).await {
            Ok(()) => {
                info!(store = self.store.url(), %cluster, "marked the blank store as this cluster's");
                Ok(content)
            }
            Err(error) if error.kind == ErrorKind::AlreadyExists => Ok(self.store.get(MARKER).await?),
            Err(error) => Err(error.into()),
        }
    }

    /// Compares the store with the one that the metadata names.
    async fn compare(self, found: Found) -> Result<(), OpenError> {
        let said = self.metadata.image().broker(self.node).and_then(|broker| broker.store);
        if let Some(seen) = found.store
            && (said != Some(seen) || found.object.is_some())
            && self.adopt(seen).await? != seen
        {
            let cluster = self.metadata.image().cluster_id().unwrap_or_default().to_string();
            return Err(OpenError::OtherStore {
                store: self.store.url().to_owned(),
                marker: MARKER,
                cluster,
            });
        }
        // An image with the entry of the adoption has the ids of all objects that were listed before.
        match found.object.filter(|_| has_no_objects(&self.metadata.image())) {
            Some(key) => Err(OpenError::UnknownObjects { store: self.store.url().to_owned(), key }),
            None => Ok(()),
        }
    }

    /// Registers the store that this node sees in the metadata. Gives the store that the cluster uses.
    async fn adopt(self, store: StoreId) -> Result<StoreId, OpenError> {
        let command = AdoptStore { node: self.node, broker_epoch: self.broker_epoch, store };
        match self.metadata.propose_until_known(command, "that this node sees the cluster's store").await {
            Ok(Outcome::StoreAdopted { store }) => Ok(store),
            Ok(other) => unreachable!("AdoptStore is answered by StoreAdopted, not {other:?}"),
            Err(rejection) => Err(OpenError::Adopt(rejection.to_string())),
        }
    }
}

/// Whether the cluster has never had an object.
fn has_no_objects(image: &Image) -> bool {
    image.next_object() == FIRST_OBJECT
}

/// The value behind `name` in a marker.
fn value_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Makes sure that the store belongs to this cluster, before anything is written or deleted. Checks only if the start could not.
pub(crate) async fn ensure_ours(shared: &Shared) -> Result<(), String> {
    if shared.store_checked.load(Ordering::Acquire) {
        return Ok(());
    }
    let Shared { store, metadata, node, broker_epoch, .. } = shared;
    let check = StoreCheck { store, metadata, node: *node, broker_epoch: *broker_epoch };
    check.check_once().await.map_err(|error| match error {
        CheckError::Store(error) => error.to_string(),
        CheckError::NotOurs(error) => error.to_string(),
    })?;
    shared.store_checked.store(true, Ordering::Release);
    Ok(())
}
