//! [`Links`] runs a [`Worker`] for each link in the image.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_groups::Groups;
use aquifer_image::{ChangeLink, Image, LinkChange};
use aquifer_kafka_client::ClientConfig;
use aquifer_partition::Partitions;
use aquifer_partition::config::BrokerOptions;
use aquifer_peer::{Listener, Peers};
use aquifer_runtime::{Clock, OnEnd, Random, TaskGroup};
use aquifer_stream::Streams;
use aquifer_types::{BrokerEpoch, NodeId};
use parking_lot::Mutex;

use crate::source::{QUERY_LIMIT, SourceConfigs};
use crate::worker::Worker;
use crate::{ErrorKind, Result, other};

/// The broker's settings that links use.
#[derive(Clone)]
pub struct LinkConfig {
    /// The client configurations of the sources.
    pub sources: Arc<dyn SourceConfigs>,
    /// The broker options that provide defaults for topic configs.
    pub options: BrokerOptions,
    /// The number of partitions and the replication factor of `__consumer_offsets`, which a link may have to create.
    pub offsets_topic: (i32, i16),
    /// Whether the broker has an authorizer.
    pub enforces_acls: bool,
}

/// The layers of the broker that links use.
pub struct LinkParts {
    /// This broker.
    pub node: NodeId,
    /// Its registration.
    pub epoch: BrokerEpoch,
    /// Its access to the metadata.
    pub metadata: MetadataClient,
    /// The partitions that it leads.
    pub partitions: Partitions,
    /// Reports outages of the object store.
    pub streams: Streams,
    /// The group coordinator.
    pub groups: Groups,
    /// The wall clock.
    pub clock: Clock,
    /// The source of topic ids.
    pub random: Random,
}

/// What the workers of all links share.
pub(crate) struct Broker {
    pub(crate) parts: LinkParts,
    pub(crate) config: LinkConfig,
    /// The connections to the other brokers. A standalone node has none.
    pub(crate) peers: Option<Peers>,
    pub(crate) tasks: TaskGroup,
}

impl Broker {
    pub(crate) fn image(&self) -> Arc<Image> {
        self.parts.metadata.image()
    }

    /// An image with all entries that were committed before the call.
    pub(crate) async fn current_image(&self) -> Result<Arc<Image>> {
        self.parts.metadata.catch_up(QUERY_LIMIT).await.map_err(other)?;
        Ok(self.image())
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.parts.clock.wall_ms()
    }

    pub(crate) fn source_config(&self, link: &str) -> Result<(ClientConfig, Vec<u8>)> {
        self.config.sources.read(link).map_err(|reason| ErrorKind::Configuration.error(reason))
    }

    /// Whether this broker does the work that concerns a whole link. Two brokers may briefly both do so, which the commands tolerate.
    pub(crate) fn supervises(&self, image: &Image) -> bool {
        image.brokers().find(|broker| broker.serves()).is_some_and(|first| first.node == self.parts.node)
    }

    pub(crate) async fn change(&self, name: &str, change: LinkChange) -> Result<()> {
        self.parts
            .metadata
            .propose(ChangeLink { name: name.to_owned(), change })
            .await
            .map(drop)
            .map_err(other)
    }
}

/// The links of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Links {
    pub(crate) broker: Arc<Broker>,
    workers: Arc<Mutex<BTreeMap<Arc<str>, Arc<Worker>>>>,
}

/// A link's figures on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkMetrics {
    /// The name of the link.
    pub link: String,
    /// Offsets that the source has and this broker's partitions lack.
    pub copy_lag: u64,
    /// The time since these partitions last had all records of the source.
    pub copy_lag_seconds: u64,
    /// Whether the link is a standby, and that time is too long or something cannot be copied.
    pub is_standby_behind: bool,
    /// Whether the link has failed over, and cannot fence a source that responds.
    pub is_source_unfenced: bool,
    /// Offsets of this broker's partitions that the source lacks, while it is kept current.
    pub return_lag: u64,
    /// For how long the source has lacked the oldest committed record among them.
    pub return_lag_seconds: u64,
    /// This broker's partitions that the link has stopped working on.
    pub stopped_partitions: u64,
    /// Tasks and partitions whose last attempt has failed.
    pub failures: u64,
    /// Moved groups that have members on the source.
    pub groups_on_both: u64,
    /// Bytes copied from the source.
    pub copied_bytes: u64,
    /// Bytes of producers that were forwarded to the source.
    pub forwarded_bytes: u64,
    /// Bytes appended to the source to keep it current.
    pub returned_bytes: u64,
}

impl LinkMetrics {
    /// Whether the source is too far behind to count as current.
    pub fn is_source_behind(&self) -> bool {
        self.return_lag_seconds >= crate::status::BEHIND_SECONDS
    }
}

impl Links {
    /// Works on the links in the image until `tasks` stops. `port` connects to the other brokers, if there are any.
    pub fn start(
        config: LinkConfig,
        parts: LinkParts,
        port: Option<(&Peers, &Listener)>,
        tasks: &TaskGroup,
    ) -> Self {
        let mut images = parts.metadata.changes();
        let broker =
            Broker { parts, config, peers: port.map(|(peers, _)| peers.clone()), tasks: tasks.clone() };
        let links = Self { broker: Arc::new(broker), workers: Arc::default() };
        if let Some((_, listener)) = port {
            links.serve_progress(listener);
            links.serve_surveys(listener);
        }
        let (following, stopping) = (links.clone(), tasks.stopping().clone());
        tasks.spawn("links", OnEnd::Continue, async move {
            let follow = async {
                loop {
                    images.mark_unchanged();
                    drop(following.workers());
                    if images.changed().await.is_err() {
                        return;
                    }
                }
            };
            stopping.run_until_cancelled(follow).await;
            Result::Ok(())
        });
        links
    }

    /// The workers of the links in the current image. Starts and stops workers as necessary.
    pub(crate) fn workers(&self) -> Vec<Arc<Worker>> {
        let mut workers = self.workers.lock();
        let image = self.broker.image();
        workers.retain(|name, worker| {
            // A link may have been deleted and created again.
            let exists = image.link(name).is_some_and(|link| link.first_producer == worker.ids.first());
            if !exists {
                worker.stop();
            }
            exists
        });
        for link in image.links() {
            let worker =
                workers.entry(link.name.clone()).or_insert_with(|| Worker::start(self.broker.clone(), link));
            if link.failover.is_some() {
                worker.following.cancel();
            }
        }
        workers.values().cloned().collect()
    }

    /// The workers of the links that have not failed over.
    pub(crate) fn following(&self) -> Vec<Arc<Worker>> {
        self.workers().into_iter().filter(|worker| !worker.following.is_cancelled()).collect()
    }

    pub(crate) fn worker(&self, name: &str) -> Result<Arc<Worker>> {
        let found = self.workers().into_iter().find(|worker| *worker.name == *name);
        found.ok_or_else(|| {
            other(format!("link '{name}' does not exist; `aquifer link status` lists the links"))
        })
    }

    /// The figures of each link on this broker.
    pub fn metrics(&self) -> Vec<LinkMetrics> {
        self.workers().iter().map(|worker| worker.metrics()).collect()
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("node", &self.broker.parts.node).finish_non_exhaustive()
    }
}
