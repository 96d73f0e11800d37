//! The replicated state and its queries. Changes are made by [`apply`](crate::apply) alone.

use std::sync::Arc;

use aquifer_types::{
    BrokerEpoch, ClusterId, LogIndex, NodeId, ObjectId, ProducerId, SegmentId, StoreId, StreamId, Symptom,
    TopicId,
};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::command::ConfigResource;
use crate::diff::{PartitionChange, TopicChange, partition_changes, topic_changes};
use crate::entities::{
    Broker, CommittedRange, ObjectState, Parked, Partition, Reassignment, Segment, Stream, Topic, is_default,
};
use crate::generations::Generations;
use crate::kept::Held;
use crate::manifests::Manifest;
use crate::security::Security;
use crate::table::{Entry, StreamTable};

/// Configs of one resource, by name.
pub type Configs = OrdMap<String, String>;

/// The entry at which each part of the image last changed, so that a watcher can skip unchanged parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Changed {
    /// Topics, partitions, leaders, leader epochs and topic configs.
    pub topics: LogIndex,
    /// Brokers, their endpoints, and which of them are degraded.
    pub brokers: LogIndex,
    /// Configs of brokers and groups.
    pub configs: LogIndex,
    /// Levels of features.
    #[serde(default, skip_serializing_if = "is_default")]
    pub features: LogIndex,
    /// ACLs, credentials and quotas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub security: LogIndex,
}

/// The cluster's metadata after a given entry of the metadata log. Only `apply` mutates it.
///
/// Cloning costs O(1) and shares everything; every change costs O(log n) per thing that changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    // Primary state, which snapshots contain.
    pub(crate) applied: LogIndex,
    pub(crate) cluster_id: Option<ClusterId>,
    /// The features whose level was set.
    pub(crate) features: OrdMap<String, i16>,
    pub(crate) security: Security,
    /// The cluster's object store, or `None` until a broker has reported it.
    pub(crate) store: Option<StoreId>,
    pub(crate) generations: Generations,
    pub(crate) recovery: crate::recovery::Recovery,
    pub(crate) changed: Changed,
    pub(crate) next_stream: u64,
    pub(crate) next_object: u64,
    pub(crate) next_producer: i64,
    pub(crate) brokers: OrdMap<NodeId, Arc<Broker>>,
    /// Decommissioned nodes, which cannot register until they are resumed.
    pub(crate) decommissioned: OrdSet<NodeId>,
    /// Only registered brokers have a mark.
    pub(crate) degraded: OrdMap<NodeId, Symptom>,
    pub(crate) disks: OrdMap<NodeId, crate::NodeDisks>,
    pub(crate) balancing_paused: bool,
    pub(crate) topics: OrdMap<TopicId, Arc<Topic>>,
    pub(crate) partitions: OrdMap<(TopicId, i32), Partition>,
    /// Manually assigned replicas.
    pub(crate) assigned: OrdMap<(TopicId, i32), Arc<[NodeId]>>,
    /// The reassignments in progress. Each of these partitions has assigned replicas.
    pub(crate) reassignments: OrdMap<(TopicId, i32), Reassignment>,
    /// The configs of brokers and groups. A topic's configs are stored in the topic.
    pub(crate) configs: OrdMap<ConfigResource, Configs>,
    pub(crate) links: OrdMap<Arc<str>, Arc<crate::Link>>,
    pub(crate) erasures: crate::erasure::Erasures,
    pub(crate) tables: crate::tables::Tables,
    pub(crate) streams: StreamTable,
    /// By stream and first offset.
    pub(crate) manifests: OrdMap<(StreamId, u64), Manifest>,
    pub(crate) objects: OrdMap<ObjectId, ObjectState>,
    /// The spool replicas of prepared or committed objects.
    pub(crate) parked: OrdMap<ObjectId, Arc<Parked>>,
    pub(crate) segments: OrdMap<SegmentId, Arc<Segment>>,
    // Derived indexes, which `snapshot.rs` rebuilds when it reads a snapshot.
    pub(crate) topic_names: OrdMap<Arc<str>, TopicId>,
    pub(crate) canonical_names: OrdMap<Arc<str>, TopicId>,
    pub(crate) moving: OrdMap<(TopicId, i32), NodeId>,
    pub(crate) led: OrdMap<NodeId, OrdSet<(TopicId, i32)>>,
    pub(crate) prepared: OrdSet<(i64, ObjectId)>,
    pub(crate) marked: OrdSet<(i64, ObjectId)>,
    pub(crate) held: Held,
    pub(crate) sparse: OrdSet<ObjectId>,
    pub(crate) releasable: OrdSet<StreamId>,
}

impl Image {
    /// The state before the first entry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Index of the last entry that was applied.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The cluster's id, `None` before bootstrap.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Whether `node` must use the cluster's store, because it contains objects or another live broker uses
    /// it.
    pub fn is_store_settled(&self, node: NodeId) -> bool {
        let sees = |broker: &Broker| broker.node != node && broker.is_live() && broker.store.is_some();
        self.has_had_second_store()
            || self.range_count() > 0
            || !self.manifests.is_empty()
            || self.brokers().any(sees)
    }

    /// The credentials, ACLs, quotas and delegation tokens.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// When the parts last changed.
    pub fn changed(&self) -> Changed {
        self.changed
    }

    /// A registered broker.
    pub fn broker(&self, node: NodeId) -> Option<&Broker> {
        self.brokers.get(&node).map(AsRef::as_ref)
    }

    /// The number of offline partitions, whose leader is dead, starting or missing.
    pub fn partitions_without_leader(&self) -> usize {
        let led = self.brokers().filter(|broker| broker.serves()).map(|broker| self.led_count(broker.node));
        self.partition_count().saturating_sub(led.sum())
    }

    /// All registered brokers, by node id.
    pub fn brokers(&self) -> impl DoubleEndedIterator<Item = &Broker> {
        self.brokers.values().map(AsRef::as_ref)
    }

    /// Whether the node is a registered broker that is considered alive.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.broker(node).is_some_and(Broker::is_live)
    }

    /// The present registration of a node.
    pub fn broker_epoch(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.broker(node).map(|broker| broker.epoch)
    }

    /// Whether a node was decommissioned.
    pub fn is_decommissioned(&self, node: NodeId) -> bool {
        self.decommissioned.contains(&node)
    }

    /// The decommissioned nodes.
    pub fn decommissioned(&self) -> impl Iterator<Item = NodeId> {
        self.decommissioned.iter().copied()
    }

    /// The reasons why a broker cannot be unregistered yet, one sentence each.
    pub fn left_of(&self, node: NodeId) -> Vec<String> {
        crate::apply::left_of(self, node)
    }

    /// A topic by id.
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(AsRef::as_ref)
    }

    /// A topic by name.
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.topic(*self.topic_names.get(name)?)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl DoubleEndedIterator<Item = &Topic> {
        self.topic_names.values().map(|id| &*self.topics[id])
    }

    /// Number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// A partition.
    pub fn partition(&self, topic: TopicId, index: i32) -> Option<&Partition> {
        self.partitions.get(&(topic, index))
    }

    /// A partition's manually assigned replicas, if any. One of them leads it as long as any of them is live.
    pub fn assigned_replicas(&self, topic: TopicId, index: i32) -> Option<&[NodeId]> {
        self.assigned.get(&(topic, index)).map(AsRef::as_ref)
    }

    /// A partition's reassignment in progress. It persists across broker failures.
    pub fn reassignment(&self, topic: TopicId, index: i32) -> Option<&Reassignment> {
        self.reassignments.get(&(topic, index))
    }

    /// The partitions with a reassignment in progress.
    pub fn reassignments(&self) -> impl Iterator<Item = ((TopicId, i32), &Reassignment)> {
        self.reassignments.iter().map(|(key, reassignment)| (*key, reassignment))
    }

    /// The partitions with a pending move, and their next leaders.
    pub fn moving(&self) -> impl Iterator<Item = ((TopicId, i32), NodeId)> {
        self.moving.iter().map(|(key, to)| (*key, *to))
    }

    /// The partitions that have [assigned replicas](Self::assigned_replicas).
    pub fn assigned_partitions(&self) -> impl Iterator<Item = (TopicId, i32)> {
        self.assigned.keys().copied()
    }

    /// A topic's partitions, by index.
    pub fn partitions_of(&self, topic: TopicId) -> impl DoubleEndedIterator<Item = (i32, &Partition)> {
        self.partitions
            .range((topic, 0)..=(topic, i32::MAX))
            .map(|((_, index), partition)| (*index, partition))
    }

    /// The partitions that a node leads.
    pub fn led_by(&self, node: NodeId) -> impl Iterator<Item = (TopicId, i32)> {
        self.led.get(&node).into_iter().flat_map(|led| led.iter().copied())
    }

    /// How many partitions a node leads.
    pub fn led_count(&self, node: NodeId) -> usize {
        self.led.get(&node).map_or(0, OrdSet::len)
    }

    /// The topics that differ from an older image. The cost is proportional to the changes.
    pub fn topic_changes<'a>(&'a self, older: &'a Image) -> impl Iterator<Item = TopicChange<'a>> {
        topic_changes(older, self)
    }

    /// A copy with only what [`topic_changes`](Self::topic_changes) and [`changed`](Self::changed) need. A whole image would keep all
    /// of its ranges in memory.
    #[must_use]
    pub fn only_topics(&self) -> Self {
        Self { topics: self.topics.clone(), changed: self.changed, ..Self::default() }
    }

    /// The partitions that differ from an older image. The cost is proportional to the changes.
    pub fn partition_changes<'a>(&'a self, older: &'a Image) -> impl Iterator<Item = PartitionChange<'a>> {
        partition_changes(older, self)
    }

    /// Dynamic configs of a resource; `None` if it has none, or does not exist.
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Configs> {
        match resource {
            ConfigResource::Topic(name) => self.topic_by_name(name).map(|topic| &topic.configs),
            ConfigResource::Broker(_) | ConfigResource::Group(_) => self.configs.get(resource),
        }
    }

    /// The ids of the groups that have dynamic configs, in order. Such a group need not exist.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.configs.keys().filter_map(|resource| match resource {
            ConfigResource::Group(group_id) => Some(group_id.as_str()),
            ConfigResource::Topic(_) | ConfigResource::Broker(_) => None,
        })
    }

    /// A stream.
    pub fn stream(&self, id: StreamId) -> Option<&Stream> {
        self.streams.get(id).map(Entry::stream)
    }

    /// All streams, by id.
    pub fn streams(&self) -> impl Iterator<Item = &Stream> {
        self.streams.iter().map(|(stream, _)| stream)
    }

    /// The id of the next stream. A missing stream with a lower id was deleted.
    pub fn next_stream(&self) -> StreamId {
        StreamId(self.next_stream)
    }

    /// The leader of the stream's partition, or its last leader if the topic is deleted. `None` without a
    /// leader or a stream.
    pub fn stream_leader(&self, id: StreamId) -> Option<NodeId> {
        self.streams.leader(id)
    }

    /// The stream's listed ranges that end after `from`, in offset order. [`extents`](Self::extents) also has the sealed ones.
    pub fn ranges(&self, stream: StreamId, from: u64) -> impl DoubleEndedIterator<Item = CommittedRange> {
        self.streams.ranges(stream, from)
    }

    /// The listed range that contains an offset.
    pub fn range_at(&self, stream: StreamId, offset: u64) -> Option<CommittedRange> {
        self.ranges(stream, offset).next().filter(|range| range.first <= offset)
    }

    /// The newest live range of a stream: where a meta stream's last checkpoint is.
    pub fn last_range(&self, stream: StreamId) -> Option<CommittedRange> {
        self.ranges(stream, 0).next_back()
    }

    /// An object's state.
    pub fn object(&self, id: ObjectId) -> Option<&ObjectState> {
        self.objects.get(&id)
    }

    /// All objects, by id.
    pub fn objects(&self) -> impl Iterator<Item = (ObjectId, &ObjectState)> {
        self.objects.iter().map(|(id, state)| (*id, state))
    }

    /// The objects from an id on.
    pub fn objects_from(&self, first: ObjectId) -> impl Iterator<Item = (ObjectId, &ObjectState)> {
        self.objects.range(first..).map(|(id, state)| (*id, state))
    }

    /// The live ranges that the stream's next leader replays: see [`Stream::replay_from`].
    pub fn replayed_ranges(&self, stream: &Stream) -> impl Iterator<Item = CommittedRange> + use<'_> {
        let id = stream.id;
        stream.replay_from.into_iter().flat_map(move |from| self.ranges(id, from))
    }

    /// The spool replicas of an object that is not in the store yet.
    pub fn parked(&self, id: ObjectId) -> Option<&Parked> {
        self.parked.get(&id).map(Arc::as_ref)
    }

    /// The committed objects that are not in the store yet, oldest first.
    pub fn backlog(&self) -> impl Iterator<Item = (ObjectId, &Parked)> {
        self.all_parked().filter(|(id, _)| matches!(self.object(*id), Some(ObjectState::Committed { .. })))
    }

    /// All spooled objects, including those that are only prepared.
    pub(crate) fn all_parked(&self) -> impl Iterator<Item = (ObjectId, &Parked)> {
        self.parked.iter().map(|(id, parked)| (*id, parked.as_ref()))
    }

    /// The id that the next prepared object gets: all ids below were given out.
    pub fn next_object(&self) -> ObjectId {
        ObjectId(self.next_object)
    }

    /// Objects that were marked at or before a time, oldest mark first, except the [held](Self::is_held) ones.
    pub fn marked_until(&self, at_ms: i64) -> impl Iterator<Item = ObjectId> {
        self.marked.range(..=(at_ms, ObjectId(u64::MAX))).map(|(_, id)| *id)
    }

    /// Number of objects that wait for their removal.
    pub fn marked_count(&self) -> usize {
        self.marked.len()
    }

    /// Prepared objects whose time limit ended at or before a time, earliest first.
    pub fn prepared_until(&self, now_ms: i64) -> impl Iterator<Item = ObjectId> {
        self.prepared.range(..=(now_ms, ObjectId(u64::MAX))).map(|(_, id)| *id)
    }

    /// When the first of the prepared objects reaches its time limit.
    pub fn first_deadline_ms(&self) -> Option<i64> {
        self.prepared.get_min().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// When the first of the marked objects was marked.
    pub fn first_mark_ms(&self) -> Option<i64> {
        self.marked.get_min().map(|(at_ms, _)| *at_ms)
    }

    /// The next producer id to be handed out.
    pub fn next_producer(&self) -> ProducerId {
        ProducerId(self.next_producer)
    }

    /// A WAL segment that was not released yet.
    pub fn segment(&self, id: SegmentId) -> Option<&Segment> {
        self.segments.get(&id).map(AsRef::as_ref)
    }

    /// All WAL segments that were not released yet, by id.
    pub fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.values().map(AsRef::as_ref)
    }

    /// The mirrored WAL segments of a node's dead processes, by id. A takeover closes them.
    pub fn segments_left_by(&self, owner: NodeId) -> impl Iterator<Item = &Segment> {
        crate::apply::left_by(self, owner)
    }

    /// The WAL segments that a node owns, by id.
    pub fn segments_of(&self, owner: NodeId) -> impl Iterator<Item = &Segment> {
        self.segments().filter(move |segment| segment.owner == owner)
    }
}
