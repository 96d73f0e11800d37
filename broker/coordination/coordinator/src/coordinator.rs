//! [`Coordinator`]: the way in, which routes each request to the owner of the key's partition.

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
    // As Kafka's Utils.abs: the one number without an absolute value becomes 0.
    (hash.checked_abs().unwrap_or(0) as u32 % partitions.max(1)) as i32
}

/// What every coordinator of a node stands on.
#[derive(Debug, Clone)]
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The partitions that it leads.
    pub partitions: Partitions,
    /// Who leads the others.
    pub metadata: MetadataClient,
    /// Timestamps of records.
    pub clock: Clock,
    /// New ids.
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
    /// Coordinates every partition of `topic` that the node leads, until `tasks` stops. Each begins as an `empty` shard, and its
    /// records are written with `compression`. Who answers FindCoordinator creates the topic on first use.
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

    /// Asks the owner of `key`, and waits for as long as the answer takes.
    pub async fn ask(&self, key: &str, request: S::Request) -> Result<S::Response, Refusal> {
        post(self.route(key, |route| route.requests.clone())?, request).await
    }

    /// Asks the owner of one partition, and waits for as long as the answer takes.
    pub async fn ask_partition(&self, index: i32, request: S::Request) -> Result<S::Response, Refusal> {
        post(self.route_to(index, |route| route.requests.clone())?, request).await
    }

    /// The partition that keeps `key`; `None` while there is no topic.
    pub fn partition_of(&self, key: &str) -> Option<i32> {
        let image = self.0.metadata.image();
        let topic = image.topic_by_name(self.0.topic)?;
        Some(partition_for(key, topic.partition_count.unsigned_abs()))
    }

    /// Who leads the partition that keeps `key`, as far as this node has heard.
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

    /// Looks at what the owner of `key` has.
    pub async fn look(&self, key: &str, query: S::Query) -> Result<S::View, Refusal> {
        post(self.route(key, |route| route.queries.clone())?, query).await
    }

    /// Looks at what every owner on this node has, all at the same time. Partitions that cannot be read are left out, as their
    /// errors are in the log; while others are still being read for the first time, the whole is refused.
    pub async fn look_everywhere(&self, query: impl Fn() -> S::Query) -> Result<Vec<S::View>, Refusal> {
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
        // Those that have gone elsewhere meanwhile are told of there.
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

    /// The way to the owner of `key`.
    fn route<T>(&self, key: &str, way: impl FnOnce(&Route<S>) -> T) -> Result<T, Refusal> {
        self.route_to(self.partition_of(key).ok_or(Refusal::NotCoordinator)?, way)
    }

    /// The way to the owner of a partition.
    fn route_to<T>(&self, index: i32, way: impl FnOnce(&Route<S>) -> T) -> Result<T, Refusal> {
        let image = self.0.metadata.image();
        let topic = image.topic_by_name(self.0.topic).ok_or(Refusal::NotCoordinator)?;
        if image.partition(topic.id, index).and_then(|partition| partition.leader) != Some(self.0.node) {
            return Err(Refusal::NotCoordinator);
        }
        // Ours, but perhaps the partition is still being opened, or the next owner is about to try to read it.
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
    // An owner ends with the last way to it: a caller that waits for others must not keep it from that.
    drop(mailbox);
    // Without an answer the owner stopped: the partition moved away or the node is going down.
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
