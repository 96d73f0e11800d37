//! [`Coordinator`] routes each request to the owner of its key's partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use aquifer_client::MetadataClient;
use aquifer_image::{Image, Level};
use aquifer_partition::Partitions;
use aquifer_record::Compression;
use aquifer_runtime::{Clock, OnEnd, Random, TaskGroup};
use aquifer_types::NodeId;
use futures::future::join_all;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::{
    Refusal, Shard,
    owner::Message,
    supervisor::{Owners, Route, Supervisor},
};

/// The partition of an internal topic that keeps a key: the absolute value of Java's `String.hashCode`, modulo the number
/// of partitions.
pub fn partition_for(key: &str, partitions: u32) -> i32 {
    let hash =
        key.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // As in Kafka's `Utils.abs`, `i32::MIN` becomes 0.
    (hash.checked_abs().unwrap_or(0) as u32 % partitions.max(1)) as i32
}

/// The dependencies of every coordinator on a node.
#[derive(Debug, Clone)]
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The partitions that it leads.
    pub partitions: Partitions,
    /// The metadata, which names the leaders of the other partitions.
    pub metadata: MetadataClient,
    /// The clock for record timestamps.
    pub clock: Clock,
    /// The source of new ids.
    pub random: Random,
}

/// The partitions of one internal topic that this node leads, as shards of one kind. Cheap to clone.
pub struct Coordinator<S: Shard>(Arc<Inner<S>>);

struct Inner<S: Shard> {
    topic: &'static str,
    node: NodeId,
    metadata: MetadataClient,
    owners: Arc<RwLock<Owners<S>>>,
}

impl<S: Shard> Coordinator<S> {
    /// Coordinates every partition of `topic` that the node leads, until `tasks` stops. Each shard starts as
    /// `empty`, and writes its records with `compression`. The FindCoordinator handler creates the topic on
    /// first use.
    pub fn start(
        topic: &'static str,
        compression: Compression,
        parts: Parts,
        empty: impl Fn() -> S + Send + Sync + 'static,
        tasks: &TaskGroup,
    ) -> Self {
        let owners = Owners { running: BTreeMap::new(), unreadable: BTreeSet::new() };
        let owners = Arc::new(RwLock::new(owners));
        let (node, metadata) = (parts.node, parts.metadata.clone());
        let supervisor = Supervisor {
            topic,
            compression,
            topics: watch::Sender::new(metadata.image()),
            parts,
            empty: Box::new(empty),
            owners: Arc::clone(&owners),
            tasks: tasks.clone(),
            owned: BTreeMap::new(),
            ended: Arc::new(Notify::new()),
        };
        tasks.spawn("coordinator", OnEnd::StopGroup, supervisor.run());
        Self(Arc::new(Inner { topic, node, metadata, owners }))
    }

    /// Sends a request to the owner of `key`, and waits for the response without a timeout.
    pub async fn ask(&self, key: &str, request: S::Request) -> Result<S::Response, Refusal> {
        post(self.route(key, |route| route.requests.clone())?, request).await
    }

    /// Sends a request to the owner of a partition, and waits for the response without a timeout.
    pub async fn ask_partition(&self, index: i32, request: S::Request) -> Result<S::Response, Refusal> {
        post(self.route_to(index, |route| route.requests.clone())?, request).await
    }

    /// The partition that keeps `key`; `None` while there is no topic.
    pub fn partition_of(&self, key: &str) -> Option<i32> {
        let image = self.0.metadata.image();
        let topic = image.topic_by_name(self.0.topic)?;
        Some(partition_for(key, topic.partition_count.unsigned_abs()))
    }

    /// The leader of the partition that stores `key`, according to this node's image.
    pub fn leader_of(&self, key: &str) -> Option<NodeId> {
        let image = self.0.metadata.image();
        let topic = image.topic_by_name(self.0.topic)?;
        image.partition(topic.id, partition_for(key, topic.partition_count.unsigned_abs()))?.leader
    }

    /// The current cluster metadata.
    pub fn image(&self) -> Arc<Image> {
        self.0.metadata.image()
    }

    /// The cluster's level of `aquifer.version`.
    pub fn level(&self) -> Level {
        self.0.metadata.image().level()
    }

    /// Sends a read-only query to the owner of `key`.
    pub async fn run_query(&self, key: &str, query: S::Query) -> Result<S::View, Refusal> {
        post(self.route(key, |route| route.queries.clone())?, query).await
    }

    /// Queries all owners on this node concurrently. Unreadable partitions are skipped, because their errors
    /// are already logged. The whole query fails while any other partition is loading for the first time.
    pub async fn query_all_owners(&self, query: impl Fn() -> S::Query) -> Result<Vec<S::View>, Refusal> {
        let queries: Vec<_> = {
            let owners = self.owners();
            if self.led().any(|index| {
                !owners.unreadable.contains(&index)
                    && !owners.running.get(&index).is_some_and(Route::is_loaded)
            }) {
                return Err(Refusal::LoadInProgress);
            }
            let loaded = owners.running.values().filter(|route| route.is_loaded());
            loaded.map(|route| route.queries.clone()).collect()
        };
        let views = join_all(queries.into_iter().map(|queries| post(queries, query()))).await;
        // A partition that has moved meanwhile is reported by its new leader.
        Ok(views.into_iter().filter_map(Result::ok).collect())
    }

    /// How many partitions of the topic this node leads and has not read yet.
    pub fn still_loading(&self) -> usize {
        let owners = self.owners();
        self.led().filter(|index| !owners.running.get(index).is_some_and(Route::is_loaded)).count()
    }

    /// Indexes of the partitions that this node leads.
    pub fn led(&self) -> impl Iterator<Item = i32> + use<S> {
        let image = self.0.metadata.image();
        let node = self.0.node;
        let topic = image.topic_by_name(self.0.topic).map(|topic| (topic.id, topic.partition_count));
        let indexes = 0..topic.map_or(0, |(_, count)| count);
        indexes.filter(move |index| {
            let partition = topic.and_then(|(id, _)| image.partition(id, *index));
            partition.and_then(|partition| partition.leader) == Some(node)
        })
    }

    /// The route to the owner of `key`.
    fn route<T>(&self, key: &str, way: impl FnOnce(&Route<S>) -> T) -> Result<T, Refusal> {
        self.route_to(self.partition_of(key).ok_or(Refusal::NotCoordinator)?, way)
    }

    /// The route to the owner of a partition.
    fn route_to<T>(&self, index: i32, way: impl FnOnce(&Route<S>) -> T) -> Result<T, Refusal> {
        let image = self.0.metadata.image();
        let topic = image.topic_by_name(self.0.topic).ok_or(Refusal::NotCoordinator)?;
        if image.partition(topic.id, index).and_then(|partition| partition.leader) != Some(self.0.node) {
            return Err(Refusal::NotCoordinator);
        }
        // This node leads the partition, but it may still be opening, or a new owner may be about to load it.
        let owners = self.owners();
        let route = owners.running.get(&index).filter(|route| !route.requests.is_closed());
        route.map(way).ok_or(Refusal::LoadInProgress)
    }

    fn owners(&self) -> RwLockReadGuard<'_, Owners<S>> {
        self.0.owners.read()
    }
}

impl<S: Shard> Clone for Coordinator<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Shard> fmt::Debug for Coordinator<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinator").field("topic", &self.0.topic).finish_non_exhaustive()
    }
}

/// A full mailbox makes the caller wait: each connection has few requests in flight, so callers are bounded.
async fn post<Asked, Answer>(
    mailbox: mpsc::Sender<Message<Asked, Answer>>,
    asked: Asked,
) -> Result<Answer, Refusal> {
    let (reply, answer) = oneshot::channel();
    mailbox.send(Message { asked, reply }).await.map_err(|_| Refusal::NotCoordinator)?;
    // An owner exits when the last sender of its mailbox is dropped, so a waiting caller must not keep one.
    drop(mailbox);
    // A missing response means that the owner has stopped, because the partition moved or the node is
    // shutting down.
    answer.await.unwrap_or(Err(Refusal::NotCoordinator))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_hash_as_in_java() {
        // Utils.abs(name.hashCode()) % 50, printed by a JVM. "polygenelubricants" hashes to Integer.MIN_VALUE.
        let printed = [
            ("", 0),
            ("a", 47),
            ("consumer-group-1", 20),
            ("polygenelubricants", 0),
            ("grüße", 23),
            ("my-group", 12),
            ("connect-cluster", 13),
            ("😀", 49),
        ];
        for (key, partition) in printed {
            assert_eq!(partition_for(key, 50), partition, "{key}");
        }
    }
}
