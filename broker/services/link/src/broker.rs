//! The parts of this broker that all links share.

use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_groups::{Groups, OFFSETS_TOPIC};
use aquifer_image::{ChangeLink, Image, LinkChange};
use aquifer_kafka_client::ClientConfig;
use aquifer_partition::Partitions;
use aquifer_partition::config::BrokerOptions;
use aquifer_peer::Peers;
use aquifer_runtime::{Clock, Random, TaskGroup};
use aquifer_stream::Streams;
use aquifer_types::{BrokerEpoch, NodeId};
use futures::TryFutureExt as _;
use futures::future::try_join_all;

use crate::source_config::SourceConfigs;
use crate::view::QUERY_LIMIT;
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

    /// The connections for a request to `node`. `None` if that is this broker.
    pub(crate) fn peers_for(&self, node: NodeId) -> Option<&Peers> {
        if node == self.parts.node { None } else { self.peers.as_ref() }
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

    /// Collects a result from every broker. Fails unless the results cover every group.
    pub(crate) async fn ask_coordinators<T, F: Future<Output = Result<T>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
    ) -> Result<Vec<T>> {
        let image = self.image();
        let before = coordinators(&image)?;
        let parts = image.brokers().filter(|broker| broker.serves()).map(|broker| {
            let node = broker.node;
            ask(node).map_err(move |error| error.about(format_args!("broker {node}")))
        });
        let parts = try_join_all(parts.collect::<Vec<_>>()).await?;
        let is_whole = coordinators(&*self.current_image().await?)? == before;
        if is_whole { Ok(parts) } else { Err(other("a group coordinator has moved")) }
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

/// The leader and the leader epoch of each group coordinator.
fn coordinators(image: &Image) -> Result<Vec<(NodeId, i32)>> {
    let partitions = image.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|it| image.partitions_of(it.id));
    let leaders = partitions.map(|(index, it)| {
        let leader = it.leader.filter(|node| image.broker(*node).is_some_and(aquifer_image::Broker::serves));
        Ok((
            leader.ok_or_else(|| other(format!("{OFFSETS_TOPIC}-{index} has no leader")))?,
            it.leader_epoch.get(),
        ))
    });
    leaders.collect()
}
